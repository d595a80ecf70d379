/* Removes the expired fields of hashes that no client writes.
 *
 * The sweeper purges up to 512 fields of a hash every 50 ms, and each write purges more fields
 * than it can add. If the gateway that wrote the hash has exited, the next --sweep-interval pass
 * finds it by its pages, or by a row TTL of 90 years. A small hash that expires as a whole has
 * neither, so its expired fields then stay until it is used or expires. A gateway with
 * subscribers or BCAST clients purges all of these on time. */
#include "gateway/redis/storage/sweeper/internal.h"

#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/hold.h"

enum { TOLERATED_LAG_MS = 1000 };

static sweeper_purge_fn purge_hash;

struct purge {
    uint32_t db;
    struct buf key;
    int64_t found_ms; /* the earliest deadline before the latest run, */
    int64_t first_ms; /* and after it */
};

void sweeper_purge_with(sweeper_purge_fn purge)
{
    purge_hash = purge;
}

static void run_purge(struct tx *tx, void *context)
{
    struct purge *purge = context;
    struct object *hash = tx_get(tx, purge->db, buf_view(&purge->key));
    if (object_is_held(hash)) {
        purge->first_ms = 0;
        return;
    }
    /* After a conflict with writers that purge fast enough, a claim would only delay them. */
    bool is_needless = purge->found_ms != 0 && hash->fields.first_ms > purge->found_ms &&
                       hash->fields.first_ms > hash->fields.cutoff_ms - TOLERATED_LAG_MS;
    purge->found_ms = hash->fields.first_ms;
    if (hash->type == OBJECT_HASH && !is_needless) {
        purge_hash(tx, hash);
    }
    purge->first_ms = hash->fields.first_ms;
}

int sweeper__purge(struct store *store, struct bytes head)
{
    struct row_name name;
    if (purge_hash == NULL || !cluster_time_is_synchronized() || !layout_parse(head, &name)) {
        return SKV_OK;
    }
    struct purge purge = {.db = name.db};
    struct tx_result result;
    layout_key_of_head(&purge.key, head);
    tx_run(store, run_purge, &purge, &result);
    buf_deinit(&purge.key);
    if (sweeper__check(&result) == SKV_OK && purge.first_ms != 0) {
        sweeper_track_fields(store, head, purge.first_ms);
    }
    return result.code;
}

/* A pass does not leave due work to the table of tracked keys, which may be full. */
void sweeper__found_fields(const struct sweep *sweep, struct bytes head, int64_t first_ms)
{
    if (sweep->throttled && first_ms <= cluster_time_ms()) {
        (void)sweeper__purge(sweep->store, head);
    } else {
        sweeper_track_fields(sweep->store, head, first_ms);
    }
}
