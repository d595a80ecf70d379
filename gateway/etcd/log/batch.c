/* A revocation whose deletes would store more than 16 KiB writes two small rows instead, so it
 * needs no large transaction and little overdraft. Each gateway derives these *implied deletes*
 * from the lease's puts. They have positions, but no rows of their own. The sweep removes each
 * put together with its implied delete. */
#include "gateway/etcd/log/batch.h"

#include "base/min_max.h"

enum {
    CHUNK_BYTES = 16 * 1024,
    TAG_BITS = 50, /* a record's TTL, whose field it shares, is limited */
    /* A revocation whose deletes would store more uses implied deletes. */
    REVOCATION_BYTES_MAX = 16 * 1024,
    DELETE_OVERHEAD_BYTES = 64,
};

/* Moves the contents of `scratch` to memory that lives as long as the batch. */
static struct bytes keep(struct etcd_batch *batch)
{
    size_t size = batch->scratch.size;
    struct buf *chunk =
        batch->chunks.count > 0 ? &batch->chunks.items[batch->chunks.count - 1] : NULL;
    if (chunk == NULL || chunk->capacity - chunk->size <= size) {
        ARRAY_PUSH(&batch->chunks, (struct buf){0});
        chunk = &batch->chunks.items[batch->chunks.count - 1];
        (void)buf_reserve(chunk, max_of(size, CHUNK_BYTES));
        charge_force(&batch->memory, batch->bytes + batch->steps.count * sizeof(struct txn_step));
    }
    buf_append_bytes(chunk, buf_view(&batch->scratch));
    buf_clear(&batch->scratch);
    return bytes_of(chunk->data + chunk->size - size, size);
}

struct txn_step *etcd_batch__step(struct etcd_batch *batch, enum txn_step_kind step,
                                  enum etcd_row_kind kind, uint64_t number, struct bytes value)
{
    etcd_row_key(batch->keyspace->cluster.name, kind, number, &batch->scratch);
    struct bytes key = keep(batch);
    ARRAY_PUSH(&batch->steps, (struct txn_step){.kind = step, .key = key, .value = value});
    batch->bytes += key.size + value.size;
    return &batch->steps.items[batch->steps.count - 1];
}

void etcd_batch__init(struct etcd_batch *batch, struct etcd_keyspace *keyspace)
{
    *batch =
        (struct etcd_batch){.keyspace = keyspace,
                            .head = keyspace->head,
                            .memory = {budget_client_memory(), keyspace->index_memory.account, 0}};
    keyspace->batch = batch;
    etcd_batch__step(batch, TXN_IF_VERSION, ETCD_ROW_HEAD, 0, BYTES_EMPTY)->version =
        keyspace->version;
}

struct etcd_batch_mark etcd_batch__begin_write(struct etcd_batch *batch)
{
    batch->has_revision = false;
    batch->error = ETCD_OK;
    return (struct etcd_batch_mark){batch->head,         batch->steps.count, batch->values.count,
                                    batch->wanted.count, batch->bytes,       batch->growth_count};
}

void etcd_batch__undo(struct etcd_batch *batch, const struct etcd_batch_mark *mark)
{
    etcd_log__roll_back(batch->keyspace->index, mark->head.position, batch->head.position);
    while (batch->values.count > mark->value_count) {
        blob_unref(batch->values.items[--batch->values.count].blob);
    }
    batch->head = mark->head;
    batch->steps.count = mark->step_count;
    batch->wanted.count = mark->wanted_count;
    batch->bytes = mark->bytes;
    batch->growth_count = mark->growth_count;
}

void etcd_batch__deinit(struct etcd_batch *batch)
{
    etcd_batch__undo(batch, &(struct etcd_batch_mark){.head = batch->keyspace->head});
    batch->keyspace->batch = NULL;
    for (size_t i = 0; i < batch->chunks.count; i++) {
        buf_deinit(&batch->chunks.items[i]);
    }
    ARRAY_DEINIT(&batch->chunks);
    ARRAY_DEINIT(&batch->wanted);
    ARRAY_DEINIT(&batch->values);
    ARRAY_DEINIT(&batch->steps);
    buf_deinit(&batch->scratch);
    charge_release(&batch->memory);
}

bool etcd_batch__has_changes(const struct etcd_batch *batch)
{
    const struct etcd_head *old = &batch->keyspace->head;
    return batch->is_fence || batch->steps.count > 1 || batch->head.revision != old->revision ||
           batch->head.compacted != old->compacted || batch->head.is_full != old->is_full ||
           batch->head.importing_from != old->importing_from;
}

void etcd_batch__seal(struct etcd_batch *batch)
{
    batch->head.commit = batch->keyspace->own_commit = etcd_log__random();
    batch->head.is_full &= batch->growth_count == 0;
    etcd_head_encode(&batch->head, &batch->scratch);
    etcd_batch__step(batch, TXN_PUT, ETCD_ROW_HEAD, 0, keep(batch));
}

void etcd_batch__publish(struct etcd_batch *batch, uint64_t version)
{
    struct etcd_keyspace *keyspace = batch->keyspace;
    for (size_t i = 0; i < batch->values.count; i++) {
        const struct etcd_value *value = &batch->values.items[i];
        etcd_cache_put(etcd_log__cache_key(keyspace, ETCD_ROW_VALUE, value->position), 0,
                       blob_ref(value->blob));
        /* The watch may have been faster than the reply. */
        etcd_cache_remove(etcd_log__cache_key(keyspace, ETCD_ROW_RECORD, value->position));
    }
    etcd_log__hint_head(keyspace, &(struct etcd_head_row){batch->head, version, ETCD_OK});
    etcd_log__publish(keyspace, &batch->head, version);
}

/* ---- values ---- */

static int compare_position(const void *position, const void *value)
{
    uint64_t a = *(const uint64_t *)position;
    uint64_t b = ((const struct etcd_value *)value)->position;
    return (a > b) - (a < b);
}

struct blob *etcd_batch__value(const struct etcd_batch *batch, uint64_t position)
{
    if (batch->values.count == 0) {
        return NULL;
    }
    const struct etcd_value *value = bsearch(&position, batch->values.items, batch->values.count,
                                             sizeof(*value), compare_position);
    return value != NULL ? value->blob : NULL;
}

void etcd_batch_want_values(struct etcd_batch *batch, struct etcd_value *values, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!etcd_values_find(batch->keyspace, &values[i], 1)) {
            ARRAY_PUSH(&batch->wanted, &values[i]);
        }
        fiber_work(FIBER_ITEM_WORK);
    }
}

enum etcd_error etcd_batch__load_wanted(struct etcd_batch *batch)
{
    enum etcd_error error = ETCD_OK;
    for (size_t at = 0; at < batch->wanted.count && error == ETCD_OK; at += ETCD_GETS_MAX) {
        struct etcd_value values[ETCD_GETS_MAX];
        size_t count = min_of(batch->wanted.count - at, ETCD_GETS_MAX);
        for (size_t i = 0; i < count; i++) {
            values[i] = *batch->wanted.items[at + i];
        }
        error = etcd_values_load(batch->keyspace, values, count);
        for (size_t i = 0; i < count; i++) {
            *batch->wanted.items[at + i] = values[i];
        }
    }
    return error;
}

/* ---- changes ---- */

int64_t etcd_batch_revision(const struct etcd_batch *batch)
{
    return batch->head.revision;
}

int64_t etcd_batch_compacted(const struct etcd_batch *batch)
{
    return batch->head.compacted;
}

void etcd_batch_raise(struct etcd_batch *batch, int64_t revision)
{
    if (revision >= batch->head.revision) {
        batch->head.revision = revision;
        batch->has_revision = true;
    }
}

static void take_revision(struct etcd_batch *batch)
{
    if (!batch->has_revision) {
        etcd_batch_raise(batch, batch->head.revision + 1);
    }
}

static void add_record(struct etcd_batch *batch, struct etcd_record record, struct bytes value)
{
    record.position = batch->head.position++;
    record.revision = batch->head.revision;
    record.value_size = (uint32_t)value.size;
    etcd_record_encode(&record, &batch->scratch);
    if (max_of(batch->scratch.size, value.size) > (size_t)SKV_VALUE_BYTES_MAX) {
        batch->error = ETCD_REQUEST_TOO_LARGE;
    }
    etcd_batch__step(batch, TXN_PUT, ETCD_ROW_RECORD, record.position, keep(batch));
    if (value.size > 0) {
        struct blob *blob = blob_copy(value);
        ARRAY_PUSH(&batch->values, (struct etcd_value){record.position, record.value_size, blob});
        etcd_batch__step(batch, TXN_PUT, ETCD_ROW_VALUE, record.position, blob_view(blob));
    }
    batch->growth_count += record.kind == ETCD_RECORD_PUT || record.kind == ETCD_RECORD_GRANT;
    etcd_index_append(batch->keyspace->index, &record);
}

static void put(struct etcd_batch *batch, struct bytes key, struct bytes value, int64_t lease,
                int64_t tag)
{
    take_revision(batch);
    struct etcd_record old;
    bool exists = etcd_index_get(batch->keyspace->index, key, batch->head.revision, &old);
    const struct etcd_record record = {.kind = ETCD_RECORD_PUT,
                                       .key = key,
                                       .create_revision =
                                           exists ? old.create_revision : batch->head.revision,
                                       .version = exists ? old.version + 1 : 1,
                                       .lease = lease,
                                       .tag = tag};
    add_record(batch, record, value);
}

void etcd_batch_put(struct etcd_batch *batch, struct bytes key, struct bytes value, int64_t lease)
{
    put(batch, key, value, lease, 0);
}

int64_t etcd_batch_put_tagged(struct etcd_batch *batch, struct bytes key, struct bytes value,
                              int64_t lease)
{
    int64_t tag = (int64_t)(etcd_log__random() % (UINT64_C(1) << TAG_BITS));
    put(batch, key, value, lease, tag);
    return tag;
}

enum etcd_error etcd_batch_read_tag(struct etcd_batch *batch, uint64_t position, int64_t *tag)
{
    struct etcd_keyspace *keyspace = batch->keyspace;
    *tag = 0;
    if (position >= keyspace->head.position) {
        return ETCD_OK;
    }
    struct etcd_row row = {.number = position};
    struct etcd_record record;
    enum etcd_error error = etcd_log__fetch(keyspace, ETCD_ROW_RECORD, &row, 1, keyspace->version);
    if (error == ETCD_OK && etcd_record_decode(blob_view(row.blob), &record)) {
        *tag = record.tag;
    }
    blob_unref(row.blob);
    return error;
}

void etcd_batch_fence(struct etcd_batch *batch)
{
    batch->is_fence = true;
}

void etcd_batch_delete(struct etcd_batch *batch, struct bytes key)
{
    take_revision(batch);
    add_record(batch, (struct etcd_record){.kind = ETCD_RECORD_DELETE, .key = key}, BYTES_EMPTY);
}

void etcd_batch_import(struct etcd_batch *batch, const struct etcd_record *record,
                       struct bytes value)
{
    etcd_batch_raise(batch, record->revision);
    take_revision(batch);
    add_record(batch, *record, value);
}

void etcd_batch_set_importing(struct etcd_batch *batch, uint64_t source_id)
{
    batch->head.importing_from = source_id;
}

void etcd_batch_compact(struct etcd_batch *batch, int64_t revision)
{
    batch->head.compacted = revision;
}

void etcd_batch_grant(struct etcd_batch *batch, int64_t id, int64_t ttl_s)
{
    add_record(batch, (struct etcd_record){.kind = ETCD_RECORD_GRANT, .lease = id, .ttl_s = ttl_s},
               BYTES_EMPTY);
    uint64_t ttl_ms = min_of((uint64_t)ttl_s, SKV_TTL_MS_MAX / 1000) * 1000;
    etcd_batch__step(batch, TXN_PUT_TTL, ETCD_ROW_LEASE, (uint64_t)id, BYTES_EMPTY)->ttl_ms =
        max_of(ttl_ms, 1);
}

static bool take_key(void *key, const struct etcd_record *record)
{
    *(struct bytes *)key = record->key;
    return false;
}

static bool add_delete_bytes(void *context, const struct etcd_record *record)
{
    size_t *bytes = context;
    *bytes += record->key.size + DELETE_OVERHEAD_BYTES;
    return *bytes <= REVOCATION_BYTES_MAX;
}

static void revoke_with_rows(struct etcd_batch *batch, int64_t id)
{
    const struct etcd_index *index = batch->keyspace->index;
    for (uint64_t left = etcd_index_lease_key_count(index, id); left > 0; left--) {
        struct bytes key = BYTES_EMPTY;
        etcd_index_lease_keys(index, ETCD_TENTATIVE, id, take_key, &key);
        struct blob *copy = blob_copy(key);
        etcd_batch_delete(batch, blob_view(copy));
        blob_unref(copy);
    }
    add_record(batch, (struct etcd_record){.kind = ETCD_RECORD_REVOKE, .lease = id}, BYTES_EMPTY);
}

/* Writes two small rows for any number of keys, so no lease outgrows a transaction or the overdraft. */
static void revoke_with_implied_deletes(struct etcd_batch *batch, int64_t id)
{
    struct etcd_index *index = batch->keyspace->index;
    int64_t count = (int64_t)etcd_index_lease_key_count(index, id);
    take_revision(batch);
    add_record(batch,
               (struct etcd_record){.kind = ETCD_RECORD_REVOKE, .lease = id, .version = count - 1},
               BYTES_EMPTY);
    struct etcd_record record = {
        .kind = ETCD_RECORD_DELETE_ATTACHED, .lease = id, .revision = batch->head.revision};
    for (int64_t i = 0; i < count; i++) {
        record.position = batch->head.position++;
        etcd_index_append_implied(index, &record);
        fiber_yield_if_due();
    }
    etcd_record_encode(&record, &batch->scratch);
    etcd_batch__step(batch, TXN_PUT, ETCD_ROW_RECORD, record.position, keep(batch));
}

void etcd_batch_revoke(struct etcd_batch *batch, int64_t id, bool if_expired)
{
    const struct etcd_index *index = batch->keyspace->index;
    if (if_expired) {
        /* The condition cannot see a row that this batch writes. */
        struct etcd_record grant;
        if (etcd_index_lease(index, ETCD_TENTATIVE, id, &grant) &&
            grant.position >= batch->keyspace->head.position) {
            batch->error = ETCD_LEASE_EXISTS;
            return;
        }
        etcd_batch__step(batch, TXN_IF_VERSION, ETCD_ROW_LEASE, (uint64_t)id, BYTES_EMPTY);
    }
    size_t bytes = 0;
    etcd_index_lease_keys(index, ETCD_TENTATIVE, id, add_delete_bytes, &bytes);
    if (bytes > REVOCATION_BYTES_MAX) {
        revoke_with_implied_deletes(batch, id);
    } else {
        revoke_with_rows(batch, id);
    }
    etcd_batch__step(batch, TXN_DELETE, ETCD_ROW_LEASE, (uint64_t)id, BYTES_EMPTY);
}
