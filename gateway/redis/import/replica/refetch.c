/* Copies the values of stale keys (stale_keys.h) from the source.
 *
 * A large value is read in chunks, which does not block the source, but a write meanwhile voids the copy.
 * All other values, and the large ones in later rounds, are read with DUMP in one pipeline. That usually
 * runs at a single offset, so even a key that changes constantly has a known state. DUMP blocks the
 * source, so its size is limited, and the next one must wait. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"
#include "base/min_max.h"

#include <stdlib.h>

#define REST_NS_MAX (10 * NS_PER_S)

enum {
    CHUNKED_BYTES_MIN = 16 * 1024 * 1024,
    DUMPED_BYTES_MAX = 512 * 1024 * 1024,
    STALE_KEYS_MAX = 10 * 1000,
    ROUNDS_MAX = 10,
    REST_FACTOR = 10,
};

static void free_values(struct refetch *refetch)
{
    for (size_t i = 0; i < refetch->values.count; i++) {
        freeReplyObject(refetch->values.items[i].dump);
    }
    ARRAY_DEINIT(&refetch->values);
}

void refetch_deinit(struct refetch *refetch)
{
    free_values(refetch);
    pieces_deinit(&refetch->pieces);
    key_set_clear(&refetch->stale.set);
}

/* A source that refuses MEMORY leaves the sizes at 0. */
static void list_values(void *context)
{
    struct upstream *upstream = context;
    struct refetch *refetch = &upstream->refetch;
    struct remote *remote = upstream->source->remote;
    free_values(refetch);
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        const struct hash_table *keys = &refetch->stale.set.tables[db];
        const size_t first = refetch->values.count;
        if (hash_table_count(keys) > 0) {
            remote_require_db(remote, db);
        }
        for (size_t i = 0; i < hash_table_count(keys); i++) {
            struct key_entry *entry = hash_table_at(keys, i);
            ARRAY_PUSH(&refetch->values, (struct fetched_value){.db = db, .entry = entry});
            remote_send(remote, "MEMORY USAGE %b", BINARY(entry->key));
        }
        for (size_t i = first; i < refetch->values.count; i++) {
            refetch->values.items[i].size = (uint64_t)remote_read(remote)->integer;
        }
    }
}

static void request_header(const struct upstream *upstream, struct fetched_value *value)
{
    value->header = (struct value_reader){.remote = upstream->source->remote,
                                          .key = value->entry->key,
                                          .uses_pttl = upstream->predates_redis_7};
    value_request_header(&value->header);
}

static struct rdb_record record_of(const struct fetched_value *value)
{
    static const enum object_type types[VALUE_MODULE + 1] = {[VALUE_STRING] = OBJECT_STRING,
                                                             [VALUE_LIST] = OBJECT_LIST,
                                                             [VALUE_SET] = OBJECT_SET,
                                                             [VALUE_ZSET] = OBJECT_ZSET,
                                                             [VALUE_HASH] = OBJECT_HASH};
    return (struct rdb_record){.db = value->db,
                               .key = value->entry->key,
                               .type = types[value->header.kind],
                               .expire_at_ms = value->header.expire_at_ms};
}

static uint64_t read_offset(const struct upstream *upstream)
{
    const char *info = remote_read_as(upstream->source->remote, REDIS_REPLY_STRING)->str;
    upstream_check_history(upstream, info);
    return info_number(info, "\nmaster_repl_offset:");
}

static void add_chunk(struct value_pieces *pieces, const struct value_reader *reader,
                      struct value_chunk chunk)
{
    struct rdb_element element = {.kind = RDB_ITEM};
    if (chunk.data != NULL && reader->kind == VALUE_STRING) {
        element.item.name = bytes_of(chunk.data->str, chunk.count);
        pieces_add(pieces, &element);
        return;
    }
    for (size_t i = 0; i < chunk.count;) {
        element.item.name = remote_string_at(reader->remote, chunk.data, i++);
        if (reader->kind == VALUE_HASH) {
            element.item.value = remote_string_at(reader->remote, chunk.data, i++);
        } else if (reader->kind == VALUE_ZSET) {
            struct bytes score = remote_string_at(reader->remote, chunk.data, i++);
            element.item.score = strtod((const char *)score.data, NULL);
        }
        pieces_add(pieces, &element);
    }
}

/* False: chunks would not show all of this value. */
static bool copy_in_chunks(struct upstream *upstream, struct fetched_value *value)
{
    struct value_pieces *pieces = &upstream->refetch.pieces;
    struct value_reader *reader = &value->header;
    upstream_refresh(upstream);
    value->entry->offset = upstream->status.offset;
    remote_require_db(upstream->source->remote, value->db);
    request_header(upstream, value);
    value_receive_header(reader);
    if (record_of(value).type == OBJECT_NONE ||
        (reader->kind == VALUE_HASH && upstream->status.has_field_ttls[value->db])) {
        return false;
    }
    pieces_begin(pieces, &upstream->follower->writer, record_of(value));
    while (!reader->is_done) {
        value_request_chunk(reader);
        add_chunk(pieces, reader, value_receive_chunk(reader));
    }
    pieces_end(pieces);
    return true;
}

/* Removes the values that it copies from the list. */
static void copy_large_values(struct upstream *upstream)
{
    struct refetch *refetch = &upstream->refetch;
    uint64_t size = 0;
    for (size_t i = 0; i < refetch->values.count; i++) {
        size += refetch->values.items[i].size;
    }
    const bool prefers_chunks = refetch->round_count == 1 || size > DUMPED_BYTES_MAX;
    for (size_t i = refetch->values.count; i > 0 && prefers_chunks; i--) {
        struct fetched_value *value = &refetch->values.items[i - 1];
        if (value->size >= CHUNKED_BYTES_MIN && copy_in_chunks(upstream, value)) {
            size -= value->size;
            ARRAY_REMOVE(&refetch->values, i - 1);
        }
    }
    if (size > DUMPED_BYTES_MAX) {
        upstream_need_snapshot(upstream, "the keys of a skipped command are too large for DUMP");
    }
}

static void dump_values(void *context)
{
    struct upstream *upstream = context;
    struct refetch *refetch = &upstream->refetch;
    struct remote *remote = upstream->source->remote;
    uint32_t db = 0;
    if (refetch->values.count > 0) { /* the pipeline ends in the database in which it starts */
        db = refetch->values.items[refetch->values.count - 1].db;
        remote_require_db(remote, db);
    }
    remote_send(remote, "INFO replication");
    for (size_t i = 0; i < refetch->values.count; i++) {
        struct fetched_value *value = &refetch->values.items[i];
        if (value->db != db) {
            db = value->db;
            remote_send(remote, "SELECT %u", db);
        }
        request_header(upstream, value);
        remote_send(remote, "DUMP %b", BINARY(value->entry->key));
    }
    remote_send(remote, "INFO replication");
    const uint64_t first_offset = read_offset(upstream);
    for (size_t i = 0; i < refetch->values.count; i++) {
        struct fetched_value *value = &refetch->values.items[i];
        if (value->db != db) {
            db = value->db;
            remote_read_as(remote, REDIS_REPLY_STATUS);
        }
        value_receive_header(&value->header);
        redisReply *dump = remote_take(remote);
        freeReplyObject(value->dump); /* from a failed try */
        value->dump = dump;
        value->entry->offset = first_offset;
        if (dump->type != REDIS_REPLY_NIL) {
            remote_expect(remote, dump, REDIS_REPLY_STRING);
        }
    }
    refetch->stale.last_offset = read_offset(upstream);
}

static void write_value(struct upstream *upstream, const struct fetched_value *value)
{
    struct import_writer *writer = &upstream->follower->writer;
    struct rdb_record record = record_of(value);
    writer->import->db = record.db;
    if (!import__admit_key(writer->import, record.key)) {
        return;
    }
    if (value->dump->type == REDIS_REPLY_NIL) {
        BATCH_PUT(&writer->batch.commands, record.db, WORD("DEL"), record.key);
        writer_commit(writer);
    } else {
        pieces_write_payload(&upstream->refetch.pieces, writer, record,
                             bytes_of(value->dump->str, value->dump->len));
    }
}

static void copy_values(struct upstream *upstream)
{
    struct refetch *refetch = &upstream->refetch;
    if (++refetch->round_count > ROUNDS_MAX) {
        upstream_need_snapshot(upstream, "the keys of a skipped command keep changing");
    }
    upstream_query(upstream, list_values);
    copy_large_values(upstream);
    uint64_t started_ns = clock_now_ns(clock_system());
    upstream_query(upstream, dump_values);
    uint64_t now_ns = clock_now_ns(clock_system());
    refetch->next_ns = now_ns + min_of(REST_FACTOR * (now_ns - started_ns), REST_NS_MAX);
    for (size_t i = 0; i < refetch->values.count; i++) {
        write_value(upstream, &refetch->values.items[i]);
    }
    free_values(refetch);
    refetch->stale.is_copied = true;
}

void upstream_refetch(struct upstream *upstream)
{
    struct refetch *refetch = &upstream->refetch;
    struct stale_keys *stale = &refetch->stale;
    const uint64_t offset = upstream->progress->position.offset;
    if (stale->set.count == 0) {
        return;
    }
    if (stale->needs_snapshot || stale->set.count > STALE_KEYS_MAX) {
        upstream_need_snapshot(upstream, "a skipped command has affected too many keys");
    }
    /* The less the replay lags, the fewer commands can make further keys stale. */
    if (!stale->is_copied && offset >= upstream->status.offset &&
        (clock_now_ns(clock_system()) >= refetch->next_ns || import__wants_cut_over())) {
        copy_values(upstream);
    }
    if (stale->is_copied && offset >= stale->last_offset) {
        key_set_clear(&stale->set);
        stale->is_copied = false;
        refetch->round_count = 0;
        upstream->progress->has_stale_keys = false;
        writer_commit(&upstream->follower->writer);
    }
}
