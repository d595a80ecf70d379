#include "gateway/redis/commands/server/info_keyspace.h"

#include "gateway/redis/storage/key_counts.h"

#include <inttypes.h>

enum { POSITIONS_TIMEOUT_MS = 2000 };

/* Clients expect only databases in this section, and a fixed set of fields. They skip comments. */
static void write_caveats(const struct key_counts *counts, bool is_named, struct buf *out)
{
    bool is_incomplete = (counts->readable & ~counts->known) != 0;
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        const struct key_count *count = &counts->databases[db];
        if ((counts->known >> db & 1) == 0 || !count->is_approximate) {
            continue;
        }
        if (count->keys > 0) {
            buf_printf(out, "# Approximate db%u\r\n", db);
        } else {
            is_incomplete = true;
        }
    }
    if (is_incomplete && is_named) {
        buf_printf(out, "# Incomplete\r\n");
    }
}

void info_write_keyspace(struct call *call, bool is_named, struct buf *out)
{
    struct key_counts counts;
    key_counts_poll(tx_store(call->tx), is_named ? COUNT_REQUESTED : COUNT_INCIDENTAL, &counts);
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        const struct key_count *count = &counts.databases[db];
        if ((counts.known >> db & 1) != 0 && count->keys > 0) {
            buf_printf(out, "db%u:keys=%" PRIu64 ",expires=%" PRIu64 ",avg_ttl=%.0f\r\n", db,
                       count->keys, count->expiring,
                       count->expiring > 0 ? count->ttl_sum_ms / (double)count->expiring : 0);
        }
    }
    write_caveats(&counts, is_named, out);
}

void info_write_positions(struct call *call, struct buf *out)
{
    const struct key_count_query query = {.databases = REDIS_ALL_DATABASES, .positions_only = true};
    struct key_counts counts;
    (void)key_counts_fetch(tx_store(call->tx), query, POSITIONS_TIMEOUT_MS, &counts);
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        if ((counts.known >> db & 1) != 0) {
            buf_printf(out, "db%u_position:%016" PRIx64 "\r\n", db, counts.databases[db].position);
        }
    }
}
