/* See value_reader.h. The digest is the sum of the elements' hashes, each seeded with its position
 * if the type has an order. A scan that overlaps a resize may return an element twice, which only
 * makes the import copy that key again. */
#include "gateway/redis/import/value_reader.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

enum {
    FIRST_CHUNK_ELEMENTS = 32,
    FIRST_CHUNK_BYTES = 64 * 1024,
    CHUNK_ELEMENTS_MAX = 2048,
    CHUNK_BYTES = 1024 * 1024,
    HYPERLOGLOG_HEADER_BYTES = 16,
};

static const struct {
    const char *name;
    const char *length_command;
    const char *chunk_command;
} kinds[] = {
    [VALUE_ABSENT] = {"none", NULL, NULL},
    [VALUE_STRING] = {"string", "STRLEN %b", "GETRANGE %b %llu %llu"},
    [VALUE_LIST] = {"list", "LLEN %b", "LRANGE %b %llu %llu"},
    [VALUE_SET] = {"set", "SCARD %b", "SSCAN %b %llu COUNT %llu"},
    [VALUE_ZSET] = {"zset", "ZCARD %b", "ZRANGE %b %llu %llu WITHSCORES"},
    [VALUE_HASH] = {"hash", "HLEN %b", "HSCAN %b %llu COUNT %llu"},
    [VALUE_STREAM] = {"stream", "XINFO STREAM %b", "XRANGE %b %llu-%llu + COUNT %llu"},
};

void value_request_header(const struct value_reader *reader)
{
    if (reader->uses_pttl) {
        remote_send(reader->remote, "TIME");
    }
    /* In this order, a key that expires between the two commands is absent, not persistent. */
    remote_send(reader->remote, reader->uses_pttl ? "PTTL %b" : "PEXPIRETIME %b",
                BINARY(reader->key));
    remote_send(reader->remote, "TYPE %b", BINARY(reader->key));
}

void value_receive_header(struct value_reader *reader)
{
    int64_t base_ms = reader->uses_pttl ? remote_read_time_ms(reader->remote) : 0;
    int64_t expiry_ms = remote_read_as(reader->remote, REDIS_REPLY_INTEGER)->integer;
    if (expiry_ms >= 0) {
        reader->expire_at_ms = expiry_ms > INT64_MAX - base_ms ? INT64_MAX : base_ms + expiry_ms;
    }
    const char *name = remote_read_as(reader->remote, REDIS_REPLY_STATUS)->str;
    while (reader->kind < VALUE_MODULE && strcmp(kinds[reader->kind].name, name) != 0) {
        reader->kind++;
    }
    reader->is_done = reader->kind == VALUE_ABSENT || reader->kind == VALUE_MODULE;
}

static bool is_scanned(const struct value_reader *reader)
{
    return reader->kind == VALUE_SET || reader->kind == VALUE_HASH;
}

static uint64_t requested_length(const struct value_reader *reader)
{
    if (reader->chunk_length > 0) {
        return reader->chunk_length;
    }
    return reader->kind == VALUE_STRING ? FIRST_CHUNK_BYTES : FIRST_CHUNK_ELEMENTS;
}

void value_request_chunk(const struct value_reader *reader)
{
    const char *command = kinds[reader->kind].chunk_command;
    unsigned long long position = reader->position;
    unsigned long long length = requested_length(reader);
    if (reader->chunk_length == 0) {
        remote_send(reader->remote, kinds[reader->kind].length_command, BINARY(reader->key));
    }
    if (reader->kind == VALUE_STREAM) {
        remote_send(reader->remote, command, BINARY(reader->key), reader->next_id.ms,
                    reader->next_id.sequence, length);
    } else {
        remote_send(reader->remote, command, BINARY(reader->key), position,
                    is_scanned(reader) ? length : position + length - 1);
    }
}

static bool is_unread_collection(const struct value_reader *reader)
{
    return reader->is_done &&
           (reader->kind == VALUE_LIST || reader->kind == VALUE_ZSET || is_scanned(reader));
}

void value_drop_empty(struct value_reader *readers, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (is_unread_collection(&readers[i])) {
            remote_send(readers[i].remote, kinds[readers[i].kind].length_command,
                        BINARY(readers[i].key));
        }
    }
    for (size_t i = 0; i < count; i++) {
        const redisReply *length =
            is_unread_collection(&readers[i]) ? remote_read(readers[i].remote) : NULL;
        if (length != NULL && length->type == REDIS_REPLY_INTEGER && length->integer == 0) {
            readers[i].kind = VALUE_ABSENT;
        }
    }
}

/* ---- streams ---- */

static struct entry_id entry_id_at(const struct remote *remote, const redisReply *array,
                                   size_t index)
{
    char *end = NULL;
    const char *text = remote_element(remote, array, index, REDIS_REPLY_STRING)->str;
    unsigned long long ms = strtoull(text, &end, 10);
    if (*end != '-') {
        remote_fail(remote, "a reply has an invalid stream ID");
    }
    return (struct entry_id){ms, strtoull(end + 1, NULL, 10)};
}

static bool is_before(struct entry_id a, struct entry_id b)
{
    return a.ms != b.ms ? a.ms < b.ms : a.sequence < b.sequence;
}

static void parse_stream_info(struct value_reader *reader, const redisReply *info)
{
    const struct remote *remote = reader->remote;
    for (size_t i = 1; i < remote_expect(remote, info, REDIS_REPLY_ARRAY)->elements; i += 2) {
        const char *name = info->element[i - 1]->str != NULL ? info->element[i - 1]->str : "";
        long long number = info->element[i]->integer;
        if (strcmp(name, "length") == 0) {
            reader->length = (uint64_t)number;
        } else if (strcmp(name, "groups") == 0) {
            reader->stream.has_groups = number > 0;
        } else if (strcmp(name, "iids-tracked") == 0) {
            reader->stream.has_producers = number > 0;
        } else if (strcmp(name, "entries-added") == 0) {
            reader->stream.entries_added = number;
        } else if (strcmp(name, "last-generated-id") == 0) {
            reader->stream.last_id = entry_id_at(remote, info, i);
        } else if (strcmp(name, "max-deleted-entry-id") == 0) {
            reader->stream.max_deleted_id = entry_id_at(remote, info, i);
        }
    }
    reader->digest = XXH3_64bits(&reader->stream.last_id, sizeof(reader->stream.last_id));
}

/* ---- chunks: each `consume` returns the number of bytes ---- */

static uint64_t chain(uint64_t hash, struct bytes bytes)
{
    return XXH64(bytes.data, bytes.size, hash);
}

/* It stops at the last ID that XINFO reported, so a producer cannot keep it reading forever. */
static size_t consume_entries(struct value_reader *reader, struct value_chunk *chunk)
{
    const struct remote *remote = reader->remote;
    size_t available = remote_expect(remote, chunk->data, REDIS_REPLY_ARRAY)->elements;
    size_t size = 0;
    for (; chunk->count < available && !reader->is_done; chunk->count++) {
        const redisReply *entry = chunk->data->element[chunk->count];
        const redisReply *fields = remote_element(remote, entry, 1, REDIS_REPLY_ARRAY);
        struct entry_id id = entry_id_at(remote, entry, 0);
        reader->is_done = !is_before(id, reader->stream.last_id);
        if (is_before(reader->stream.last_id, id)) {
            reader->has_changed = true;
            break;
        }
        uint64_t hash = chain(0, remote_string_at(remote, entry, 0));
        for (size_t i = 0; i < fields->elements; i++) {
            hash = chain(hash, remote_string_at(remote, fields, i));
            size += fields->element[i]->len;
        }
        reader->digest += hash;
        reader->next_id = (struct entry_id){id.ms + (id.sequence + 1 == 0), id.sequence + 1};
    }
    reader->is_done |= available < requested_length(reader);
    return size;
}

static size_t consume_string(struct value_reader *reader, struct value_chunk *chunk)
{
    const redisReply *text = remote_expect(reader->remote, chunk->data, REDIS_REPLY_STRING);
    /* After the magic come the encoding, 0 or 1, and three zero bytes. */
    bool has_header =
        reader->position == 0 && text->len >= HYPERLOGLOG_HEADER_BYTES &&
        (memcmp(text->str, "HYLL\0\0\0\0", 8) == 0 || memcmp(text->str, "HYLL\1\0\0\0", 8) == 0);
    /* The rest of the header caches the count, which a read can change. */
    size_t skipped = has_header ? HYPERLOGLOG_HEADER_BYTES : 0;
    reader->digest = chain(reader->digest, bytes_of(text->str + skipped, text->len - skipped));
    reader->position += text->len;
    reader->is_done = text->len == 0 || reader->position >= reader->length;
    chunk->count = text->len;
    return text->len;
}

/* Versions of Redis format a score differently, and some encodings store -0 as 0. */
static uint64_t chain_score(uint64_t hash, struct bytes text)
{
    double score = strtod((const char *)text.data, NULL) + 0.0;
    return chain(hash, bytes_of(&score, sizeof(score)));
}

static size_t consume_elements(struct value_reader *reader, struct value_chunk *chunk)
{
    const struct remote *remote = reader->remote;
    if (is_scanned(reader)) {
        reader->position = remote_decimal_at(remote, chunk->data, 0);
        chunk->data = remote_element(remote, chunk->data, 1, REDIS_REPLY_ARRAY);
    }
    chunk->count = remote_expect(remote, chunk->data, REDIS_REPLY_ARRAY)->elements;
    size_t size = 0;
    for (size_t i = 0; i < chunk->count;) {
        struct bytes element = remote_string_at(remote, chunk->data, i++);
        uint64_t hash = chain(is_scanned(reader) ? 0 : reader->position++, element);
        size += element.size;
        if (reader->kind == VALUE_HASH || reader->kind == VALUE_ZSET) {
            struct bytes second = remote_string_at(remote, chunk->data, i++);
            hash = reader->kind == VALUE_ZSET ? chain_score(hash, second) : chain(hash, second);
            size += second.size;
        }
        reader->digest += hash;
    }
    reader->is_done = is_scanned(reader) ? reader->position == 0
                                         : chunk->count == 0 || reader->position >= reader->length;
    return size;
}

/* Aims at CHUNK_BYTES. A string is cut at the same offsets on both servers, as its digest needs. */
static uint64_t next_chunk_length(const struct value_reader *reader, size_t last_bytes)
{
    if (reader->kind == VALUE_STRING) {
        return CHUNK_BYTES;
    }
    uint64_t last = requested_length(reader);
    uint64_t length = last_bytes < CHUNK_BYTES / 4 ? 4 * last : last * CHUNK_BYTES / last_bytes + 1;
    return length < CHUNK_ELEMENTS_MAX ? length : CHUNK_ELEMENTS_MAX;
}

/* NULL: the key no longer has the type that its header had. */
static const redisReply *read_unless_changed(struct value_reader *reader)
{
    const redisReply *reply = remote_read(reader->remote);
    if (remote_is_error(reply, "WRONGTYPE") || remote_is_error(reply, "ERR no such key")) {
        reader->has_changed = true;
        reader->is_done = true;
    }
    return reader->has_changed ? NULL : reply;
}

struct value_chunk value_receive_chunk(struct value_reader *reader)
{
    const redisReply *info = reader->chunk_length == 0 ? read_unless_changed(reader) : NULL;
    if (info != NULL && reader->kind == VALUE_STREAM) {
        parse_stream_info(reader, info);
    } else if (info != NULL) {
        reader->length =
            (uint64_t)remote_expect(reader->remote, info, REDIS_REPLY_INTEGER)->integer;
    }
    struct value_chunk chunk = {.data = read_unless_changed(reader)};
    if (chunk.data != NULL) {
        chunk.size = reader->kind == VALUE_STRING   ? consume_string(reader, &chunk)
                     : reader->kind == VALUE_STREAM ? consume_entries(reader, &chunk)
                                                    : consume_elements(reader, &chunk);
        reader->chunk_length = next_chunk_length(reader, chunk.size);
    }
    return chunk;
}
