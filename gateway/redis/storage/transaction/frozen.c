#include "gateway/redis/storage/frozen.h"

#include "base/assert.h"
#include "gateway/redis/storage/legacy/intents.h"
#include "gateway/redis/storage/transaction/internal.h"

struct frozen_run {
    const struct frozen_source *source;
    tx_body_fn body;
    void *context;
    bool is_complete;
};

/* All versions are 0, so no entry ever looks stale. */
struct skv_result *tx__read_frozen(struct tx *tx, const struct skv_command *gets, size_t count)
{
    struct skv_result *results = tx_alloc(tx, count * sizeof(*results));
    struct bytes *keys = tx_alloc(tx, count * sizeof(*keys));
    struct bytes *values = tx_alloc(tx, count * sizeof(*values));
    for (size_t i = 0; i < count; i++) {
        ASSERT(gets[i].op == SKV_GET);
        keys[i] = bytes_of(gets[i].key, gets[i].key_size);
    }
    tx->frozen->read(tx->frozen->context, tx, keys, count, values);
    for (size_t i = 0; i < count; i++) {
        results[i] = (struct skv_result){.value = values[i].data, .value_size = values[i].size};
    }
    return results;
}

static struct bytes read_row(struct tx *tx, struct bytes row_key)
{
    struct bytes value;
    tx->frozen->read(tx->frozen->context, tx, &row_key, 1, &value);
    return value;
}

void tx__fetch_frozen(struct tx *tx, const struct tx_list *entries)
{
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        struct bytes value = intent_resolve_frozen(tx, read_row(tx, entry->row_key));
        struct head head;
        int64_t deadline_ms = head_decode(value, &head) ? head_deadline_ms(&head) : 0;
        entry->stored = deadline_ms != 0 && deadline_ms <= tx->now_ms ? BYTES_EMPTY : value;
        entry->loaded = true;
    }
}

static void run_and_discard(struct tx *tx, void *context)
{
    struct frozen_run *run = context;
    tx->frozen = run->source;
    tx->now_ms = run->source->now_ms;
    run->body(tx, run->context);
    run->is_complete = true;
    tx_fail(tx, SKV_NOT_DONE, SKV_CANCELED);
}

bool tx_run_frozen(struct store *store, const struct frozen_source *source, tx_body_fn body,
                   void *context, char error[STORE_ERROR_BYTES])
{
    struct frozen_run run = {.source = source, .body = body, .context = context};
    struct tx_result result;
    tx_run(store, run_and_discard, &run, &result);
    if (!run.is_complete) {
        memcpy(error, result.error, STORE_ERROR_BYTES);
    }
    return run.is_complete;
}
