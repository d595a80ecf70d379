/* Reads heads that a run may never use. Such a head must not fail the run, so anything unusual is left
 * to tx_get: a refusal, an outage, an intent or a passed deadline. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"

enum { TIMEOUT_DIVISOR = 4, WAIT_MS_MAX = 1000 };

/* How long the run may still wait for keys that do not arrive. */
static uint32_t spare_ms(const struct tx *tx)
{
    return store_timeout_ms(tx->store) / TIMEOUT_DIVISOR - tx->read_ahead_lost_ms;
}

size_t tx_read_ahead_limit(const struct tx *tx)
{
    uint64_t available = budget_available(tx->charge.budget, tx->charge.account);
    uint64_t bytes_max = min_of(available, TX_MEMORY_BYTES_MAX) / 2;
    if (spare_ms(tx) == 0 || tx->unused_bytes >= bytes_max) {
        return 0;
    }
    return min_of((bytes_max - tx->unused_bytes) / OBJECT_DATA_BYTES_MAX,
                  store_combine_limit(tx->store));
}

static void accept_head(struct tx_entry *entry, const struct skv_result *result,
                        struct read_span span)
{
    struct head head;
    entry->stored = bytes_of(result->value, result->value_size);
    entry->unused_bytes = sizeof(*entry) + 2 * entry->row_key.size + entry->stored.size;
    entry->tx->unused_bytes += entry->unused_bytes;
    if (result->outcome != SKV_DONE || !head_decode(entry->stored, &head) ||
        tx__is_overdue(entry)) {
        entry->stored = BYTES_EMPTY;
        return;
    }
    entry->loaded = true;
    entry->version = result->version;
    entry->span = span;
    entry->read_ms = entry->tx->started_ms;
}

void tx_read_ahead(struct tx *tx, uint32_t db, const struct bytes *keys, size_t count)
{
    struct tx_entry **entries = (struct tx_entry **)tx_scratch(tx, count, sizeof(void *));
    struct skv_command *gets = tx_scratch(tx, count, sizeof(*gets));
    struct skv_result *results = tx_scratch(tx, count, sizeof(*results));
    struct read_span *spans = tx_scratch(tx, count, sizeof(*spans));
    uint32_t timeout_ms = (uint32_t)min_of(spare_ms(tx), WAIT_MS_MAX);
    size_t get_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (layout_key_fits(keys[i]) && !tx_knows_key(tx, db, keys[i])) {
            entries[get_count] = tx__entry_of(tx, db, keys[i]);
            gets[get_count] = tx__command(SKV_GET, entries[get_count]->row_key);
            gets[get_count++].timeout_ms = timeout_ms;
        }
    }
    int code = store_run_with(tx->store, gets, get_count, results, spans, tx__lock_wait(tx));
    if (code != SKV_OK) { /* an outage may be a mere failover, but a refusal lasts */
        tx->read_ahead_lost_ms += store_is_outage(code) ? timeout_ms : spare_ms(tx);
    }
    tx__adopt(tx, results, get_count);
    for (size_t i = 0; i < get_count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        accept_head(entries[i], &results[i], spans[i]);
    }
}
