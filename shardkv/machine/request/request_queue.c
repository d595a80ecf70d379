/* Storage, expiry and migration of request records. See kv_requests.h.
 *
 * Records are rows of the store, outside the key space of the data. They use the store's buffers
 * and caches, and no other memory. Raft snapshots and scrubs include them. Scans, watches,
 * quotas and backups do not. About once a minute, the leader removes the expired ones, up to
 * 4,096 per log command.
 *
 * A busy shard has millions of records, too many to copy while it is frozen. Records never
 * change, so the destination copies the queue in order before the handover, and fetches only the
 * remainder afterward. The source keeps expiring records during the copy, so they are not part
 * of the totals that a second replica confirms. Only the checksums of RocksDB and of each chunk
 * protect them. A shard with records moves only to a group whose upgrade to 0.3 is finalized. */
#include "shardkv/machine/request/kv_requests.h"

#include "base/codec.h"
#include "base/mutant.h"
#include "shardkv/machine/migration/move_rows.h"
#include "shardkv/machine/ranges/kv_ranges.h"

enum {
    STEP_RECORDS_MAX = 4096,     /* per expiry command or migration chunk */
    STEP_LOOKUPS_MAX = 512,      /* the same if each removal must read the index */
    EXPIRY_DELAY_MS = 60 * 1000, /* lets one command remove many records */
};

static void encode(const struct request_record *record, struct buf *out)
{
    buf_clear(out);
    put_u64(out, record->id.part[0]);
    put_u64(out, record->id.part[1]);
    put_u64(out, record->fingerprint);
    put_varint(out, err_to_wire(record->error));
    put_varint(out, record->version);
    put_varint(out, record->expiry_ms);
}

static int decode(struct bytes bytes, struct request_record *out)
{
    struct reader reader = reader_of(bytes);
    out->id.part[0] = get_u64(&reader);
    out->id.part[1] = get_u64(&reader);
    out->fingerprint = get_u64(&reader);
    uint64_t code = get_varint(&reader);
    out->error = code == 0 ? 0 : err_from_wire((unsigned)code);
    out->version = get_varint(&reader);
    out->expiry_ms = get_varint(&reader);
    return reader_done(&reader) ? 0 : ERR_CORRUPT;
}

static int decode_stored(struct store_row row, uint64_t *number, struct request_record *out)
{
    return key_parse_request(row.key, number) ? decode(row.value, out) : ERR_CORRUPT;
}

/* ---- lookup and insertion ---- */

static int find_number(const struct store *store, uint32_t shard, struct request_id id,
                       uint64_t *number)
{
    struct store_key key;
    struct store_value value;
    key_of_request_id(shard, id.part, &key);
    int error = store->ops->get(store->store, NULL, store_key_view(&key), &value);
    if (error != 0) {
        return error;
    }
    struct reader reader = reader_of(value.bytes);
    *number = get_varint(&reader);
    error = reader_done(&reader) ? 0 : ERR_CORRUPT;
    store->ops->value_release(store->store, &value);
    return error;
}

static int find_own(struct kv_machine *machine, uint32_t shard, struct request_id id,
                    struct request_record *out)
{
    if (!shard_record_has_requests(&machine->shards[shard])) {
        return ERR_NOT_FOUND;
    }
    const struct request_tag tag = request_tag_of(id, 0);
    const struct overlay_row *unwritten =
        overlay_find(&machine->requests, shard, bytes_of(tag.bytes, REQUEST_ID_BYTES));
    if (unwritten != NULL && !MUTANT(request_repeated_within_batch)) {
        return decode(buf_view(&unwritten->owned), out);
    }
    const struct store *store = &machine->store;
    uint64_t number = 0;
    int error = find_number(store, shard, id, &number);
    if (error != 0) {
        return error;
    }
    struct store_key key;
    struct store_value value;
    key_of_request(shard, number, &key);
    error = store->ops->get(store->store, NULL, store_key_view(&key), &value);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? ERR_CORRUPT : error;
    }
    error = decode(value.bytes, out);
    store->ops->value_release(store->store, &value);
    return error;
}

/* `error`: of the search for `own`. */
static bool supersedes(const struct request_record *inherited, int error,
                       const struct request_record *own)
{
    if (error != 0) {
        return error == ERR_NOT_FOUND;
    }
    bool is_copy = inherited->fingerprint == own->fingerprint && inherited->error == own->error &&
                   inherited->version == own->version;
    /* A migration postpones the expiry of a copy slightly. */
    return inherited->expiry_ms >= own->expiry_ms + (is_copy ? EXPIRY_DELAY_MS : 0);
}

int kv__request_find(struct kv_machine *machine, uint32_t shard, struct request_id id,
                     struct request_record *out)
{
    int error = find_own(machine, shard, id, out);
    uint32_t donor = kv__donor(machine, shard, INHERIT_REQUESTS);
    if (donor == 0) {
        return error;
    }
    struct request_record inherited;
    int donor_error = find_own(machine, donor, id, &inherited);
    if (donor_error == 0 && supersedes(&inherited, error, out)) {
        *out = inherited;
        return 0;
    }
    return donor_error == 0 || donor_error == ERR_NOT_FOUND ? error : donor_error;
}

/* Leaves the encoded record in machine->scratch. */
static void append(struct kv_machine *machine, uint32_t shard, const struct request_record *record,
                   uint64_t number)
{
    struct request_queue *queue = &machine->shards[shard].requests;
    ASSERT_CMP(number, >, queue->last);
    if (queue->expired == queue->last) {
        queue->expired = number - 1;
        queue->due_ms = record->expiry_ms + EXPIRY_DELAY_MS;
        machine->table_dirty = true;
    }
    queue->last = number;
    kv__shard_touch(machine, shard);

    const struct store_ops *ops = machine->store.ops;
    struct store_key key;
    key_of_request_id(shard, record->id.part, &key);
    buf_clear(&machine->scratch);
    put_varint(&machine->scratch, number);
    ops->batch_put(machine->batch, store_key_view(&key), buf_view(&machine->scratch));
    key_of_request(shard, number, &key);
    encode(record, &machine->scratch);
    ops->batch_put(machine->batch, store_key_view(&key), buf_view(&machine->scratch));
    machine->batch_meta = true;
}

void kv__request_add(struct kv_machine *machine, uint32_t shard,
                     const struct request_record *record, bool may_exist)
{
    struct request_queue *queue = &machine->shards[shard].requests;
    if (may_exist) {
        queue->replaced = queue->last;
    }
    append(machine, shard, record, queue->last + 1);
    struct overlay_row *row = overlay_row_of(&machine->requests, shard,
                                             bytes_of(machine->scratch.data, REQUEST_ID_BYTES));
    buf_clear(&row->owned);
    buf_append_bytes(&row->owned, buf_view(&machine->scratch));
    row->key.data = row->owned.data; /* the overlay borrows its keys */
}

int kv__request_inherit(struct kv_machine *machine, uint32_t shard, struct bytes stored)
{
    struct request_record record;
    int error = decode(stored, &record);
    if (error != 0 || record.expiry_ms <= machine->time_ms || MUTANT(requests_not_inherited)) {
        return error;
    }
    struct request_record own = {0};
    error = find_own(machine, shard, record.id, &own);
    if (supersedes(&record, error, &own)) {
        kv__request_add(machine, shard, &record, error == 0);
        return 0;
    }
    return error;
}

/* ---- expiry ---- */

/* Iterates over one step of the records in (after, last]. The step ends with number *until. */
static struct store_iterator *open_step(const struct store *store, uint32_t shard, uint64_t after,
                                        const struct request_queue *queue, uint64_t *until)
{
    struct store_key from;
    struct store_key to;
    uint64_t count = after < queue->replaced ? STEP_LOOKUPS_MAX : STEP_RECORDS_MAX;
    *until = queue->last - after > count ? after + count : queue->last;
    key_of_request(shard, after + 1, &from);
    key_of_request(shard, *until + 1, &to);
    return store->ops->iterator_create(store->store, NULL, store_key_view(&from),
                                       store_key_view(&to));
}

static struct store_row row_at(const struct store_ops *ops, const struct store_iterator *iterator)
{
    return (struct store_row){.key = ops->iterator_key(iterator),
                              .value = ops->iterator_value(iterator)};
}

static int remove_record(struct kv_machine *machine, uint32_t shard, struct request_id id,
                         uint64_t number)
{
    uint64_t indexed = number;
    if (number <= machine->shards[shard].requests.replaced &&
        !MUTANT(request_expires_with_older_record)) {
        int error = find_number(&machine->store, shard, id, &indexed);
        if (error != 0 && error != ERR_NOT_FOUND) {
            return error;
        }
    }
    struct store_key key;
    if (indexed == number) {
        key_of_request_id(shard, id.part, &key);
        machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
    }
    key_of_request(shard, number, &key);
    machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
    machine->batch_rows = true;
    return 0;
}

int kv__apply_expire_requests(struct kv_machine *machine, const struct kv_command *command,
                              uint64_t time_ms)
{
    struct shard_record *shard = kv__shard(machine, command->shard);
    if (shard == NULL || shard->state != SHARD_SERVING || !shard_record_has_requests(shard)) {
        return 0;
    }
    const struct store_ops *ops = machine->store.ops;
    struct request_queue *queue = &shard->requests;
    uint64_t until = 0;
    struct store_iterator *iterator =
        open_step(&machine->store, command->shard, queue->expired, queue, &until);
    int error = 0;
    for (; error == 0 && ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
        struct request_record record;
        uint64_t number = 0;
        error = decode_stored(row_at(ops, iterator), &number, &record);
        if (error == 0 && record.expiry_ms > time_ms) {
            until = number - 1;
            queue->due_ms = record.expiry_ms + EXPIRY_DELAY_MS;
            break;
        }
        error = error != 0 ? error : remove_record(machine, command->shard, record.id, number);
    }
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    queue->expired = until;
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    return error;
}

/* ---- migration ---- */

int kv__request_export(struct store_row stored, uint64_t time_ms, struct store_key *key,
                       struct buf *value)
{
    struct request_record record;
    uint64_t number = 0;
    int error = decode_stored(stored, &number, &record);
    if (error != 0) {
        return error;
    }
    uint64_t left_ms = record.expiry_ms > time_ms ? record.expiry_ms - time_ms : 0;
    record.expiry_ms = left_ms < REQUEST_WINDOW_MS ? left_ms : REQUEST_WINDOW_MS;
    encode(&record, value);
    key->size = request_row_key(number, key->data).size;
    return 0;
}

bool kv__request_row_is_valid(struct bytes value)
{
    struct request_record record;
    return decode(value, &record) == 0 && record.expiry_ms <= REQUEST_WINDOW_MS;
}

void kv__request_import(struct kv_machine *machine, uint32_t shard, struct store_row row,
                        uint64_t time_ms)
{
    struct request_record record;
    int error = decode(row.value, &record);
    ASSERT(error == 0); /* validated with its chunk */
    record.expiry_ms += time_ms;
    /* During the copy, an ID can expire at the source and be used again. */
    struct request_queue *queue = &machine->shards[shard].requests;
    queue->replaced = queue->last;
    if (!MUTANT(requests_not_migrated)) {
        append(machine, shard, &record, request_row_number(row.key));
    }
}

/* Records never change, so this needs no view. */
int kv__requests_read(struct kv_machine *machine, uint32_t shard, struct bytes after_row,
                      size_t bytes_max, struct kv_move_rows *out)
{
    kv__apply_lock(machine);
    const struct request_queue queue = machine->shards[shard].requests;
    uint64_t time_ms = machine->time_ms;
    kv__apply_unlock(machine);

    const struct store_ops *ops = machine->store.ops;
    uint64_t after = request_row_number(after_row);
    after = after > queue.expired ? after : queue.expired;
    struct store_key key = {.size = 0};
    struct buf value = {0};
    int error = 0;
    while (error == 0 && out->rows.size == 0 && after < queue.last) {
        struct store_iterator *iterator = open_step(&machine->store, shard, after, &queue, &after);
        while (error == 0 && out->rows.size <= bytes_max && ops->iterator_valid(iterator)) {
            error = kv__request_export(row_at(ops, iterator), time_ms, &key, &value);
            move_row_put(&out->rows, store_key_view(&key), buf_view(&value));
            ops->iterator_next(iterator);
        }
        error = error != 0 ? error : ops->iterator_error(iterator);
        ops->iterator_destroy(iterator);
    }
    buf_deinit(&value);
    buf_append_bytes(&out->last_row, key.size > 0 ? store_key_view(&key) : after_row);
    out->end = key.size == 0 || request_row_number(store_key_view(&key)) == queue.last;
    return error;
}
