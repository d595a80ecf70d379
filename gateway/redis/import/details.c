/* Reads the parts of a value that its elements do not show: field TTLs and consumer groups.
 *
 * The digest omits what Redis does not replicate reliably: the times and counts of deliveries,
 * entries-read, and consumers without pending entries. */
#include "gateway/redis/import/internal.h"

#include "base/min_max.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/streams/stream.h"

#include <xxhash.h>

enum { FIRST_PAGE_FIELDS = 32, PAGE_ITEMS = 512 };

static uint64_t chain(uint64_t hash, struct bytes bytes)
{
    return XXH64(bytes.data, bytes.size, hash);
}

/* Gives an array, or NULL if the key has changed its type or lost the group. */
static redisReply *take_array(struct value_reader *value)
{
    redisReply *reply = remote_take(value->remote);
    if (remote_is_error(reply, "WRONGTYPE") || remote_is_error(reply, "NOGROUP") ||
        remote_is_error(reply, "ERR no such key")) {
        value->has_changed = true;
        freeReplyObject(reply);
        return NULL;
    }
    remote_expect(value->remote, reply, REDIS_REPLY_ARRAY);
    return reply;
}

/* ---- field TTLs ---- */

static void request_fields(const struct value_reader *hash, int count)
{
    remote_send(hash->remote, "HSCAN %b %llu COUNT %d", BINARY(hash->key),
                (unsigned long long)hash->position, count);
}

/* Gives the page of fields, or NULL if it has requested nothing. */
static redisReply *request_deadlines(struct value_reader *hash)
{
    struct remote *remote = hash->remote;
    redisReply *page = take_array(hash);
    hash->position = page != NULL ? remote_decimal_at(remote, page, 0) : 0;
    size_t count =
        page != NULL ? remote_element(remote, page, 1, REDIS_REPLY_ARRAY)->elements / 2 : 0;
    if (count == 0) {
        freeReplyObject(page);
        return NULL;
    }
    remote_begin(remote, "HPEXPIRETIME", hash->key, 2 + count);
    remote_add(remote, WORD("FIELDS"));
    remote_add(remote, NUMBER((int64_t)count));
    for (size_t i = 0; i < count; i++) {
        remote_add(remote, remote_string_at(remote, page->element[1], 2 * i));
    }
    return page;
}

/* Takes `page`. */
static void receive_deadlines(struct value_reader *hash, redisReply *page, struct copier *copier)
{
    redisReply *deadlines = page != NULL ? take_array(hash) : NULL;
    for (size_t i = 0; deadlines != NULL && i < deadlines->elements; i++) {
        long long deadline_ms = deadlines->element[i]->integer;
        struct bytes field = remote_string_at(hash->remote, page->element[1], 2 * i);
        if (deadline_ms > 0) {
            /* Valkey also allows deadlines after the year 10889, which the gateway lowers. */
            hash->digest += chain(min_of((uint64_t)deadline_ms, HASH_DEADLINE_MS_MAX), field);
            import__copy_detail(copier, hash->key, "HPEXPIREAT %b %lld FIELDS 1 %b",
                                BINARY(hash->key), deadline_ms, BINARY(field));
        }
    }
    freeReplyObject(deadlines);
    freeReplyObject(page);
}

void import__read_field_ttls(struct value_reader *values, size_t count, struct copier *copier)
{
    struct value_reader *hashes[IMPORT_BATCH_KEYS];
    redisReply *pages[IMPORT_BATCH_KEYS];
    size_t hash_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (values[i].kind == VALUE_HASH && values[i].length > 0 && !values[i].is_partial) {
            hashes[hash_count++] = &values[i];
            values[i].position = 0;
            request_fields(&values[i], FIRST_PAGE_FIELDS);
        }
    }
    for (size_t i = 0; i < hash_count; i++) {
        pages[i] = request_deadlines(hashes[i]);
    }
    for (size_t i = 0; i < hash_count; i++) {
        receive_deadlines(hashes[i], pages[i], copier);
    }
    for (size_t i = 0; i < hash_count; i++) {
        while (hashes[i]->position != 0) {
            request_fields(hashes[i], PAGE_ITEMS);
            receive_deadlines(hashes[i], request_deadlines(hashes[i]), copier);
        }
    }
}

/* ---- consumer groups ---- */

static void read_pending(struct value_reader *stream, struct bytes group, struct copier *copier)
{
    struct remote *remote = stream->remote;
    struct stream_id next = STREAM_ID_MIN;
    for (bool has_more = true; has_more;) {
        int64_t now_ms = copier != NULL ? remote_now_ms(remote) : 0;
        remote_send(remote, "XPENDING %b %b %llu-%llu + %d", BINARY(stream->key), BINARY(group),
                    (unsigned long long)next.ms, (unsigned long long)next.sequence, PAGE_ITEMS);
        redisReply *page = take_array(stream);
        has_more = page != NULL && page->elements == PAGE_ITEMS;
        for (size_t i = 0; page != NULL && i < page->elements; i++) {
            const redisReply *entry = page->element[i];
            long long deliveries = remote_element(remote, entry, 3, REDIS_REPLY_INTEGER)->integer;
            struct bytes id = remote_string_at(remote, entry, 0);
            struct bytes owner = remote_string_at(remote, entry, 1);
            stream->digest += chain(chain(chain(0, group), id), owner);
            import__copy_detail(copier, stream->key, "IMPORT PENDING %b %b %b %b %lld %lld",
                                BINARY(stream->key), BINARY(group), BINARY(owner), BINARY(id),
                                now_ms - entry->element[2]->integer, deliveries);
            has_more &= stream_id_parse(id, 0, &next) && stream_id_increment(&next);
        }
        freeReplyObject(page);
    }
}

static void copy_consumers(struct value_reader *stream, struct bytes group, struct copier *copier)
{
    remote_send(stream->remote, "XINFO CONSUMERS %b %b", BINARY(stream->key), BINARY(group));
    redisReply *consumers = take_array(stream);
    for (size_t i = 0; consumers != NULL && i < consumers->elements; i++) {
        struct bytes name = remote_text_of(consumers->element[i], "name");
        import__copy_detail(copier, stream->key, "XGROUP CREATECONSUMER %b %b %b",
                            BINARY(stream->key), BINARY(group), BINARY(name));
    }
    freeReplyObject(consumers);
}

void import__read_groups(struct value_reader *stream, struct copier *copier)
{
    if (!stream->stream.has_groups || stream->is_partial) {
        return;
    }
    remote_send(stream->remote, "XINFO GROUPS %b", BINARY(stream->key));
    redisReply *groups = take_array(stream);
    for (size_t i = 0; groups != NULL && i < groups->elements; i++) {
        struct bytes name = remote_text_of(groups->element[i], "name");
        struct bytes last_id = remote_text_of(groups->element[i], "last-delivered-id");
        const redisReply *read = remote_field(groups->element[i], "entries-read");
        stream->digest += chain(chain(1, name), last_id);
        if (copier != NULL) {
            bool is_known = read != NULL && read->type == REDIS_REPLY_INTEGER;
            import__copy_detail(copier, stream->key, "XGROUP CREATE %b %b %b ENTRIESREAD %lld",
                                BINARY(stream->key), BINARY(name), BINARY(last_id),
                                is_known ? read->integer : -1);
            copy_consumers(stream, name, copier);
        }
        read_pending(stream, name, copier);
    }
    freeReplyObject(groups);
}
