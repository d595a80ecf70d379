/* The keys that a transaction uses, and its buffered writes. */
#include "client/interactive/internal.h"

#include "proto/counter.h"
#include "proto/keys/lock_key.h"

enum { KEY_OVERHEAD_BYTES = sizeof(struct tx_key) + 96, STEP_OVERHEAD_BYTES = 80 };
static_assert(SKV_TX_BYTES_MAX / STEP_OVERHEAD_BYTES + SHARD_COUNT_MAX < TXN_LARGE_STEPS_MAX,
              "the commit is one transaction");

static bool has_name(const void *item, const void *name)
{
    return bytes_equal(((const struct tx_key *)item)->name, *(const struct bytes *)name);
}

int tx__key(struct skv_tx *tx, struct bytes name, struct tx_key **out)
{
    if (name.data == NULL || name.size == 0 || name.size > SKV_KEY_BYTES_MAX) {
        return name.size > SKV_KEY_BYTES_MAX ? SKV_TOO_LARGE : SKV_INVALID;
    }
    uint64_t hash = tx__hash(name);
    *out = hash_table_find(&tx->keys, hash, has_name, &name);
    if (*out != NULL) {
        return SKV_OK;
    }
    int code = tx__charge(tx, TX_MEMORY_KEYS, KEY_OVERHEAD_BYTES + 2 * name.size);
    if (code == SKV_OK) {
        struct tx_key *key = mem_calloc(1, sizeof(*key) + name.size);
        key->name = bytes_of(memcpy(key + 1, name.data, name.size), name.size);
        hash_table_add(&tx->keys, hash, key);
        *out = key;
    }
    return code;
}

void tx__mark_read(struct skv_tx *tx, struct tx_key *key, uint64_t version)
{
    if (!key->is_read) {
        key->is_read = true;
        key->version = version;
        ARRAY_PUSH(&tx->reads, key);
    }
}

static int increment(const struct txn_step *step, bool exists, struct buf *value)
{
    const struct bytes before = buf_view(value);
    uint8_t text[COUNTER_BYTES_MAX];
    int64_t delta = 0;
    int64_t sum = 0;
    int error = counter_parse(step->value, &delta);
    error = error != 0 ? error : counter_add(exists ? &before : NULL, delta, &sum);
    buf_clear(value);
    buf_append_bytes(value, counter_format(sum, text));
    return client_code(error);
}

int tx__apply_writes(const struct skv_tx *tx, const struct tx_key *key, const struct bytes *stored,
                     struct buf *value)
{
    bool exists = stored != NULL && !key->is_replaced;
    if (exists && value != NULL) {
        buf_append_bytes(value, *stored);
    }
    for (size_t i = 0; i < key->writes.count; i++) {
        const struct txn_step *step = &tx->steps.items[key->writes.items[i]];
        int code = SKV_OK;
        if (value != NULL && txn_step_increments(step)) {
            code = increment(step, exists, value);
        } else if (value != NULL) { /* a put or delete can only be the first */
            buf_append_bytes(value, step->value);
            code = value->size > SKV_VALUE_BYTES_MAX ? SKV_TOO_LARGE : SKV_OK;
        }
        if (code != SKV_OK) {
            return code;
        }
        exists = step->kind != TXN_DELETE;
    }
    return exists ? SKV_OK : SKV_NOT_FOUND;
}

static void note_ttl(struct tx_key *key, const struct txn_step *step)
{
    uint64_t ttl_ms = step->kind >= TXN_PUT_TTL ? step->ttl_ms : 0;
    bool keeps = step->kind == TXN_APPEND || step->kind == TXN_PUT_KEEP_TTL ||
                 step->kind == TXN_INCR_KEEP_TTL || (step->kind == TXN_INCR && ttl_ms == 0);
    key->keeps_ttl = keeps && (key->keeps_ttl || key->writes.count == 0);
    key->ttl_ms = keeps && key->ttl_ms != 0 ? key->ttl_ms : ttl_ms;
}

static int add_step(struct skv_tx *tx, struct txn_step step)
{
    struct tx_key *key = NULL;
    int code = tx__key(tx, step.key, &key);
    if (code == SKV_OK) {
        code = tx__charge(tx, TX_MEMORY_ATTEMPT,
                          STEP_OVERHEAD_BYTES + step.key.size + step.value.size);
    }
    if (code != SKV_OK) {
        return code;
    }
    if (txn_step_writes(&step)) {
        note_ttl(key, &step);
        if (step.kind != TXN_APPEND && !txn_step_increments(&step)) {
            key->is_replaced = true;
            key->writes.count = 0;
        }
        ARRAY_PUSH(&key->writes, tx->steps.count);
        tx__want_key(tx, key, SPAN_EXCLUSIVE);
    } else if (!is_lock_key(key->name)) { /* a reserved guard would delay the lock's renewal */
        tx__want_key(tx, key, SPAN_READ);
    }
    step.key = key->name;
    step.value.data = step.value.size > 0 ? mem_dup(step.value.data, step.value.size) : NULL;
    ARRAY_PUSH(&tx->steps, step);
    return SKV_OK;
}

int skv_tx_step(struct skv_tx *tx, const struct skv_step *step, size_t step_size)
{
    int code = tx__check(tx);
    if (code != SKV_OK) {
        return code;
    }
    struct txn_step taken;
    code = step != NULL ? client_code(client__take_steps(step, 1, step_size, &taken)) : SKV_INVALID;
    return tx__note(tx, code != SKV_OK ? code : add_step(tx, taken));
}

int skv_tx_put(struct skv_tx *tx, const void *key, size_t key_size, const void *value,
               size_t value_size)
{
    const struct skv_step step = {SKV_THEN_PUT, key, key_size, value, value_size, 0};
    return skv_tx_step(tx, &step, sizeof(step));
}

int skv_tx_delete(struct skv_tx *tx, const void *key, size_t key_size)
{
    const struct skv_step step = {.kind = SKV_THEN_DELETE, .key = key, .key_size = key_size};
    return skv_tx_step(tx, &step, sizeof(step));
}

int skv_tx_incr(struct skv_tx *tx, const void *key, size_t key_size, int64_t delta)
{
    uint8_t text[COUNTER_BYTES_MAX];
    const struct skv_step step = {
        SKV_THEN_INCR, key, key_size, text, counter_format(delta, text).size, 0};
    return skv_tx_step(tx, &step, sizeof(step));
}
