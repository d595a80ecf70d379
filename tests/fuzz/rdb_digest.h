/* For tests of the RDB reader: a file in memory, and digests that do not depend on the encoding. */
#ifndef TESTS_FUZZ_RDB_DIGEST_H
#define TESTS_FUZZ_RDB_DIGEST_H

#include "base/min_max.h"
#include "gateway/redis/rdb/payload.h"

#include <string.h>
#include <sys/types.h>

struct rdb_pieces {
    struct bytes rest;
    size_t piece_bytes;
};

static inline ssize_t rdb_read_piece(void *context, uint8_t *data, size_t size)
{
    struct rdb_pieces *file = context;
    size = min_of(size, min_of(file->rest.size, file->piece_bytes));
    if (size > 0) {
        memcpy(data, file->rest.data, size);
        file->rest = bytes_of(file->rest.data + size, file->rest.size - size);
    }
    return (ssize_t)size;
}

struct rdb_digest {
    enum object_type type;
    uint64_t contents;
    uint64_t counters; /* of a stream: what depends on the server's clock or version */
};

#define RDB_MIX(hash, field) rdb_checksum(hash, bytes_of(&(field), sizeof(field)))

static inline void rdb_digest_add(void *context, const struct rdb_element *element)
{
    struct rdb_digest *digest = context;
    uint64_t hash = 1 + (digest->type == OBJECT_LIST ? digest->contents : element->kind);
    switch (element->kind) {
    case RDB_ITEM: {
        double score = element->item.score == 0 ? 0 : element->item.score; /* -0 becomes 0 */
        hash = RDB_MIX(rdb_checksum(hash, element->item.name), score);
        hash = RDB_MIX(rdb_checksum(hash, element->item.value), element->item.expire_at_ms);
        break;
    }
    case RDB_STREAM_ENTRY:
        for (size_t i = 0; i < element->entry.word_count; i++) {
            hash = RDB_MIX(rdb_checksum(hash, element->entry.words[i]), element->entry.id);
        }
        break;
    case RDB_STREAM_INFO:
        hash = RDB_MIX(hash, element->info.last_id);
        digest->counters += RDB_MIX(hash, element->info);
        break;
    case RDB_STREAM_GROUP:
        hash = RDB_MIX(rdb_checksum(hash, element->group.name), element->group.last_id);
        digest->counters += RDB_MIX(hash, element->group.read_count);
        break;
    case RDB_STREAM_CONSUMER:
        hash = rdb_checksum(rdb_checksum(hash, element->consumer.group), element->consumer.name);
        digest->counters += RDB_MIX(hash, element->consumer.seen_at_ms);
        break;
    case RDB_STREAM_PENDING:
        hash = RDB_MIX(rdb_checksum(hash, element->pending.group), element->pending.id);
        hash =
            RDB_MIX(rdb_checksum(hash, element->pending.consumer), element->pending.delivery_count);
        digest->counters += RDB_MIX(hash, element->pending.delivered_at_ms);
        break;
    }
    digest->contents += hash;
}

#endif
