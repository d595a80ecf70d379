/* Reads heads, and checks that a read-only run saw one state of the cluster. */
#include "redis/storage/transaction/internal.h"

#include "redis/runtime/fiber.h"

enum { READ_WINDOW = 2048 };

uint64_t tx__new_reply_id(void)
{
    static uint64_t last_id; /* the library's IDs count upward */
    return --last_id;
}

struct skv_result *tx__read(struct tx *tx, const struct skv_command *commands, size_t count,
                            uint64_t *reply_ids)
{
    struct skv_result *results = tx_alloc(tx, count * sizeof(*results));
    for (size_t at = 0; at < count; at += READ_WINDOW) {
        size_t size = count - at < READ_WINDOW ? count - at : READ_WINDOW;
        int code = store_read(tx->store, commands + at, size, results + at,
                              reply_ids != NULL ? reply_ids + at : NULL);
        tx__adopt(tx, results + at, size);
        if (code != SKV_OK) {
            tx_fail(tx, SKV_NOT_DONE, code);
        }
    }
    return results;
}

static struct skv_result *read_heads(struct tx *tx, const struct tx_list *entries, enum skv_op op,
                                     uint64_t *reply_ids)
{
    struct skv_command *commands = tx_alloc(tx, entries->count * sizeof(*commands));
    for (size_t i = 0; i < entries->count; i++) {
        commands[i] = tx__command(op, ((struct tx_entry *)entries->items[i])->row_key);
    }
    return tx__read(tx, commands, entries->count, reply_ids);
}

struct snapshot_call {
    struct skv_client *client;
    struct skv_key *keys;
    size_t count;
    uint32_t timeout_ms;
    struct skv_result *results;
    int code;
};

static void call_snapshot(void *context)
{
    struct snapshot_call *call = context;
    call->code =
        skv_snapshot(call->client, call->keys, call->count, call->timeout_ms, call->results);
}

static struct skv_result *read_snapshot(struct tx *tx, const struct tx_list *entries)
{
    struct snapshot_call call = {.client = store_client(tx->store),
                                 .count = entries->count,
                                 .timeout_ms = store_timeout_ms(tx->store)};
    call.keys = tx_alloc(tx, call.count * sizeof(*call.keys));
    call.results = tx_alloc(tx, call.count * sizeof(*call.results));
    for (size_t i = 0; i < call.count; i++) {
        const struct tx_entry *entry = entries->items[i];
        call.keys[i] = (struct skv_key){entry->row_key.data, entry->row_key.size};
    }
    fiber_offload(call_snapshot, &call);
    tx__adopt(tx, call.results, call.count);
    if (call.code != SKV_OK) {
        tx_fail(tx, SKV_NOT_DONE, call.code);
    }
    return call.results;
}

void tx__fetch(struct tx *tx, const struct tx_list *entries)
{
    bool as_snapshot = tx->retries->wants_snapshot && entries->count <= SKV_STEPS_MAX;
    tx->retries->wants_snapshot = false;
    size_t memory_bytes = tx->memory_bytes;
    uint64_t *reply_ids = tx_alloc(tx, entries->count * sizeof(*reply_ids));
    const struct skv_result *results =
        as_snapshot ? read_snapshot(tx, entries) : read_heads(tx, entries, SKV_GET, reply_ids);
    uint64_t snapshot_id = tx__new_reply_id();
    tx->loaded_bytes += tx->memory_bytes - memory_bytes;
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        entry->loaded = true;
        entry->is_intent = false;
        entry->stored = bytes_of(results[i].value, results[i].value_size);
        entry->version = results[i].version;
        entry->reply_id = as_snapshot ? snapshot_id : reply_ids[i];
        entry->read_ms = tx->started_ms;
    }
}

void tx__load_wanted(struct tx *tx)
{
    struct tx_list entries = tx->wanted;
    tx->wanted = (struct tx_list){0};
    if (entries.count == 1 && tx->expects_writes && tx->retries->runs == 0 &&
        head_cache_load(entries.items[0]) && !tx__is_overdue(entries.items[0])) {
        return;
    }
    while (entries.count > 0) {
        tx__fetch(tx, &entries);
        tx__resolve_intents(tx, &entries);
        entries = tx__delete_overdue(tx, &entries);
    }
}

/* A plain get does not return the TTL, because that can make the leader commit its clock first. */
void tx__load_ttls(struct tx *tx)
{
    struct tx_list expiring = {0};
    for (size_t i = 0; i < tx->entries.count; i++) {
        struct tx_entry *entry = tx->entries.items[i];
        struct head head;
        if (entry->loaded && entry->stored_ttl_ms == 0 && head_decode(entry->stored, &head) &&
            head.expire_at_ms != 0) {
            /* This estimate remains if the row has changed, or its TTL is too long for a row. */
            int64_t left_ms = head.expire_at_ms - tx_now_ms(tx);
            entry->stored_ttl_ms = left_ms > 0 ? left_ms : 1;
            tx__push(tx, &expiring, entry);
        }
    }
    const struct skv_result *results = read_heads(tx, &expiring, SKV_TTL, NULL);
    for (size_t i = 0; i < expiring.count; i++) {
        struct tx_entry *entry = expiring.items[i];
        int64_t ttl_ms = skv_result_ttl_ms(&results[i]);
        if (results[i].version == entry->version && ttl_ms > 0) {
            entry->stored_ttl_ms = ttl_ms;
        }
    }
}

static struct tx_entry *compare(const struct tx_list *entries, const struct skv_result *results)
{
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        if (entry->version != results[i].version) {
            return entry;
        }
    }
    return NULL;
}

struct tx_entry *tx__find_stale(struct tx *tx, const struct tx_list *entries)
{
    return compare(entries, read_heads(tx, entries, SKV_GET, NULL));
}

bool tx__is_stale(struct tx_entry *entry)
{
    void *item = entry;
    return tx__find_stale(entry->tx, &(struct tx_list){.items = &item, .count = 1}) != NULL;
}

static bool is_one_read(const struct tx_list *entries)
{
    for (size_t i = 0; i < entries->count; i++) {
        const struct tx_entry *first = entries->items[0];
        const struct tx_entry *entry = entries->items[i];
        if (entry->reply_id == 0 || entry->reply_id != first->reply_id) {
            return false;
        }
    }
    return true;
}

/* A key with the same version in two reads had it all the time in between. That does not hold for an
 * absent key. So the absent keys are read at one instant, between two reads of the others. */
void tx__validate(struct tx *tx)
{
    if (is_one_read(&tx->reads)) {
        return;
    }
    struct tx_list absent = {0};
    struct tx_list present = {0};
    for (size_t i = 0; i < tx->reads.count; i++) {
        struct tx_entry *entry = tx->reads.items[i];
        tx__push(tx, entry->version == 0 ? &absent : &present, entry);
    }
    uint64_t *reply_ids = tx_alloc(tx, absent.count * sizeof(*reply_ids));
    struct tx_entry *stale = compare(&absent, read_heads(tx, &absent, SKV_GET, reply_ids));
    for (size_t i = 0; i < absent.count; i++) {
        ((struct tx_entry *)absent.items[i])->reply_id = reply_ids[i];
    }
    if (stale == NULL && !is_one_read(&absent)) {
        if (absent.count > SKV_STEPS_MAX) {
            tx__commit_large(tx);
            return;
        }
        stale = compare(&absent, read_snapshot(tx, &absent));
    }
    stale = stale != NULL ? stale : tx__find_stale(tx, &present);
    if (stale != NULL && tx->reads.count > SKV_STEPS_MAX) {
        tx__conflict(tx, stale);
    } else if (stale != NULL) {
        head_cache_put(stale, 0);
        tx->retries->wants_snapshot = tx->retries->runs > 0;
        tx_retry(tx);
    }
}
