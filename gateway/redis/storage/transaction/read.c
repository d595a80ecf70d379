/* Reads heads, and checks that a read-only run saw one state of the cluster.
 *
 * Gets that were current at one instant need no check. Otherwise the run reads the absent keys
 * at one instant, and then the others again. After two conflicts, or for more than 1,024 keys,
 * it uses a key snapshot. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/min_max.h"
#include "client/embedded.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/legacy/intents.h"

enum {
    READ_WINDOW = 2048,
    HEAD_BYTES = 2 * OBJECT_DATA_BYTES_MAX, /* enough for its roots and claims too */
    OPERATION_BYTES = 256,                  /* in the client library, without the key */
    SNAPSHOT_KEYS_PER_MS = 8, /* a snapshot gets time beyond the timeout, for this rate */
};

struct read_span tx__new_span(void)
{
    static uint64_t last_id; /* the library's IDs count upward */
    return (struct read_span){.batch_id = --last_id};
}

static size_t refused_bytes(const struct skv_result *results, size_t count)
{
    size_t size = 0;
    for (size_t i = 0; i < count; i++) {
        size += results[i].code == STORE_NO_MEMORY ? results[i].version : 0;
    }
    return size;
}

struct skv_result *tx__read(struct tx *tx, const struct skv_command *commands, size_t count,
                            struct read_span *spans)
{
    if (tx->frozen != NULL) {
        return tx__read_frozen(tx, commands, count);
    }
    struct skv_result *results = tx_alloc(tx, count * sizeof(*results));
    for (size_t at = 0; at < count; at += READ_WINDOW) {
        size_t size = count - at < READ_WINDOW ? count - at : READ_WINDOW;
        size_t library_bytes = 0;
        for (size_t i = at; i < at + size; i++) {
            library_bytes += OPERATION_BYTES + 2 * commands[i].key_size;
        }
        tx_charge(tx, library_bytes);
        int code = store_run_with(tx->store, commands + at, size, results + at,
                                  spans != NULL ? spans + at : NULL, tx__lock_wait(tx));
        tx_refund(tx, library_bytes);
        tx__adopt(tx, results + at, size);
        if (code == STORE_NO_MEMORY) {
            tx__out_of_memory(tx, refused_bytes(results + at, size));
        }
        if (code != SKV_OK) {
            tx_fail(tx, SKV_NOT_DONE, code);
        }
    }
    return results;
}

struct skv_result *tx__read_heads(struct tx *tx, const struct tx_list *entries, enum skv_op op,
                                  struct read_span *spans)
{
    struct skv_command *commands = tx_alloc(tx, entries->count * sizeof(*commands));
    for (size_t i = 0; i < entries->count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        commands[i] = tx__command(op, ((struct tx_entry *)entries->items[i])->row_key);
    }
    return tx__read(tx, commands, entries->count, spans);
}

struct snapshot_call {
    struct skv_client *client;
    struct skv_key *keys;
    size_t count;
    uint32_t timeout_ms;
    uint64_t divisor;
    size_t value_bytes_max;
    struct charge values;
    struct skv_result *results;
    int code;
};

/* Pool thread. Any number of calls can wait for a thread, so only a running one reserves memory. */
static void call_snapshot(void *context)
{
    struct snapshot_call *call = context;
    uint64_t available = budget_available(call->values.budget, call->values.account);
    call->value_bytes_max = min_of(available / call->divisor, TX_MEMORY_BYTES_MAX);
    charge_force(&call->values, min_of(call->value_bytes_max, call->count * HEAD_BYTES));
    call->code = client_snapshot(call->client, call->keys, call->count, call->timeout_ms,
                                 call->results, call->value_bytes_max);
}

/* The size of the values is unknown, so it reserves up to this fraction of the user's free memory. */
static void try_snapshot(struct tx *tx, struct snapshot_call *call, uint64_t divisor)
{
    size_t key_bytes = 0;
    for (size_t i = 0; i < call->count; i++) {
        key_bytes += OPERATION_BYTES + 2 * call->keys[i].size;
    }
    tx_charge(tx, key_bytes);
    call->values = accounting_charge_of(tx->store);
    call->divisor = divisor;
    fiber_offload(call_snapshot, call);
    charge_release(&call->values);
    tx_refund(tx, key_bytes);
    tx__adopt(tx, call->results, call->count);
}

/* NULL: it is too large for the cluster, and not `required`. */
static struct skv_result *read_snapshot(struct tx *tx, const struct tx_list *entries, bool required)
{
    struct snapshot_call call = {.client = store_client(tx->store),
                                 .count = entries->count,
                                 .timeout_ms = store_timeout_ms(tx->store)};
    call.timeout_ms += (uint32_t)(call.count / SNAPSHOT_KEYS_PER_MS);
    call.keys = tx_alloc(tx, call.count * sizeof(*call.keys));
    call.results = tx_alloc(tx, call.count * sizeof(*call.results));
    for (size_t i = 0; i < call.count; i++) {
        const struct tx_entry *entry = entries->items[i];
        fiber_work(FIBER_ITEM_WORK);
        call.keys[i] = (struct skv_key){entry->row_key.data, entry->row_key.size};
    }
    try_snapshot(tx, &call, 64);
    if (call.code == SKV_TOO_LARGE && call.value_bytes_max < TX_MEMORY_BYTES_MAX) {
        try_snapshot(tx, &call, 3);
    }
    if (!required && call.code == SKV_TOO_LARGE) {
        tx->retries->lacks_snapshots = true;
        return NULL;
    }
    if (call.code != SKV_OK) {
        tx_fail(tx, SKV_NOT_DONE, call.code);
    }
    return call.results;
}

/* Gets are cheaper, but a run that only reads may have to validate them. That reads many keys twice, and
 * rarely succeeds while they are being written. */
static bool prefers_snapshot(const struct tx *tx, const struct tx_list *entries)
{
    bool reads_many = entries->count > SKV_STEPS_MAX && !tx->expects_writes;
    return (tx->retries->wants_snapshot || reads_many) && !tx->retries->lacks_snapshots;
}

void tx__fetch(struct tx *tx, const struct tx_list *entries)
{
    size_t memory_bytes = tx->memory_bytes;
    const struct skv_result *results =
        prefers_snapshot(tx, entries) ? read_snapshot(tx, entries, false) : NULL;
    tx->retries->wants_snapshot = false;
    struct read_span *spans = NULL;
    if (results == NULL) {
        spans = tx_alloc(tx, entries->count * sizeof(*spans));
        results = tx__read_heads(tx, entries, SKV_GET, spans);
    }
    struct read_span snapshot_span = tx__new_span();
    tx->loaded_bytes += tx->memory_bytes - memory_bytes;
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        fiber_work(FIBER_ITEM_WORK);
        entry->loaded = true;
        entry->is_intent = false;
        entry->stored = bytes_of(results[i].value, results[i].value_size);
        entry->version = results[i].version;
        entry->span = spans != NULL ? spans[i] : snapshot_span;
        entry->read_ms = tx->started_ms;
    }
}

void tx__load(struct tx *tx, struct tx_list entries)
{
    while (entries.count > 0) {
        tx__fetch(tx, &entries);
        intents_resolve(tx, &entries);
        entries = tx__delete_overdue(tx, &entries);
    }
}

void tx__load_wanted(struct tx *tx)
{
    struct tx_list entries = tx->wanted;
    tx->wanted = (struct tx_list){0};
    if (tx->frozen != NULL) {
        tx__fetch_frozen(tx, &entries);
        return;
    }
    if (tx__load_guesses(tx, &entries)) {
        return;
    }
    if (entries.count == 1 && tx->expects_writes && tx->retries->runs == 0 &&
        head_cache_load(entries.items[0]) && !tx__is_overdue(entries.items[0])) {
        return;
    }
    tx__load(tx, entries);
}

static struct tx_entry *compare(const struct tx_list *entries, const struct skv_result *results)
{
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        fiber_work(FIBER_ITEM_WORK);
        if (entry->version != results[i].version) {
            return entry;
        }
    }
    return NULL;
}

static struct tx_entry *find_stale(struct tx *tx, const struct tx_list *entries)
{
    return compare(entries, tx__read_heads(tx, entries, SKV_GET, NULL));
}

bool tx__is_stale(struct tx_entry *entry)
{
    void *item = entry;
    return find_stale(entry->tx, &(struct tx_list){.items = &item, .count = 1}) != NULL;
}

static bool is_one_read(const struct tx_list *entries)
{
    struct read_overlap overlap = {0};
    for (size_t i = 0; i < entries->count; i++) {
        read_overlap_add(&overlap, ((const struct tx_entry *)entries->items[i])->span);
    }
    return read_overlap_exists(&overlap);
}

static bool is_unchanged_catalog(const struct tx_entry *entry)
{
    return entry->object.db == LAYOUT_FUNCTIONS && !entry->changed;
}

void tx__validate_catalogs(struct tx *tx)
{
    struct tx_list catalogs = {0};
    for (size_t i = 0; i < tx->reads.count; i++) {
        if (is_unchanged_catalog(tx->reads.items[i])) {
            tx__push(tx, &catalogs, tx->reads.items[i]);
        }
    }
    if (catalogs.count == 0) {
        return;
    }
    if (!is_one_read(&tx->reads) && find_stale(tx, &catalogs) != NULL) {
        tx_retry(tx);
    }
    size_t kept = 0;
    for (size_t i = 0; i < tx->reads.count; i++) {
        if (!is_unchanged_catalog(tx->reads.items[i])) {
            tx->reads.items[kept++] = tx->reads.items[i];
        }
    }
    tx->reads.count = kept;
}

/* A key with the same version in two reads had it all the time in between. That does not hold for an
 * absent key. So the absent keys are read at one instant, between two reads of the others.
 * Most users lack one of their function catalogs, which must not cost each call a snapshot. */
void tx__validate(struct tx *tx)
{
    if (is_one_read(&tx->reads)) {
        return;
    }
    struct tx_list absent = {0};
    struct tx_list present = {0};
    for (size_t i = 0; i < tx->reads.count; i++) {
        struct tx_entry *entry = tx->reads.items[i];
        fiber_work(FIBER_ITEM_WORK);
        tx__push(tx, entry->version == 0 && !is_unchanged_catalog(entry) ? &absent : &present,
                 entry);
    }
    struct read_span *spans = tx_alloc(tx, absent.count * sizeof(*spans));
    struct tx_entry *stale = compare(&absent, tx__read_heads(tx, &absent, SKV_GET, spans));
    for (size_t i = 0; i < absent.count; i++) {
        ((struct tx_entry *)absent.items[i])->span = spans[i];
    }
    if (stale == NULL && !is_one_read(&absent)) {
        stale = compare(&absent, read_snapshot(tx, &absent, true));
    }
    stale = stale != NULL ? stale : find_stale(tx, &present);
    if (stale != NULL && tx->retries->lacks_snapshots) {
        tx__conflict(tx, stale);
    } else if (stale != NULL) {
        head_cache_put(stale, 0);
        tx->retries->wants_snapshot = tx->retries->runs > 0;
        tx_retry(tx);
    }
}
