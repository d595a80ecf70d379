/* Writes a stream in the layout that stream_decoder.c describes. Each stage writes a bounded amount, and
 * returns the next stage. */
#include "gateway/redis/rdb/output.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/streams/group.h"
#include "gateway/redis/rdb/packed.h"

enum {
    /* The number of nodes precedes them, so it cannot depend on the sizes of the entries. */
    NODE_ENTRIES_MAX = 32,
    PART_PENDING_ENTRIES = 4096,
};

enum stage {
    STAGE_NODES,
    STAGE_INFO,
    STAGE_GROUP,
    STAGE_DELIVERIES,
    STAGE_CONSUMER,
    STAGE_DONE,
};

struct stream_writer {
    struct buf *out;
    struct rdb_cursor *cursor;
    struct redis_stream stream;
};

struct words {
    const struct bytes *items;
    size_t count;
};

uint8_t rdb__stream_encoding(struct tx *tx, struct object *object)
{
    struct redis_stream stream = redis_stream_open(tx, object);
    bool has_counters = stream.added_count > redis_stream_length(&stream) ||
                        stream_id_less(STREAM_ID_MIN, stream.max_deleted_id) ||
                        stream_group_count(&stream) > 0;
    return has_counters ? RDB_STREAM_7_0 : RDB_STREAM_5_0;
}

static void put_id(struct buf *out, struct stream_id id)
{
    rdb__put_length(out, id.ms);
    rdb__put_length(out, id.sequence);
}

static void put_raw_id(struct buf *out, struct stream_id id)
{
    uint8_t encoded[STREAM_ID_BYTES];
    buf_append_bytes(out, stream_id_encode(id, encoded));
}

/* ---- entries ---- */

/* In scratch memory. */
static struct words words_at(const struct redis_stream *stream, uint64_t rank)
{
    size_t count = 0;
    struct reader stored = reader_of(redis_stream_words_at(stream, rank, &count));
    struct bytes *items = tx_scratch(stream->tx, count, sizeof(*items));
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        items[i] = get_sized(&stored, TREE_ENTRY_BYTES_MAX);
    }
    return (struct words){items, count};
}

static bool has_same_fields(struct words a, struct words b)
{
    bool same = a.count == b.count;
    for (size_t i = 0; same && i < a.count; i += 2) {
        same = bytes_equal(a.items[i], b.items[i]);
    }
    return same;
}

static void put_words(struct listpack_writer *node, struct words words, size_t first, size_t step)
{
    for (size_t i = first; i < words.count; i += step) {
        fiber_work(FIBER_ITEM_WORK + words.items[i].size);
        listpack_put_text(node, words.items[i]);
    }
}

static void put_entry(struct listpack_writer *node, struct stream_id distance, struct words words,
                      struct words shared)
{
    uint64_t start = node->count;
    bool shares = has_same_fields(words, shared);
    listpack_put_integer(node, shares ? RDB_ENTRY_SHARES_FIELDS : 0);
    listpack_put_integer(node, distance.ms);
    listpack_put_integer(node, distance.sequence);
    if (shares) {
        put_words(node, words, 1, 2);
    } else {
        listpack_put_integer(node, words.count / 2);
        put_words(node, words, 0, 1);
    }
    listpack_put_integer(node, node->count - start);
}

static void put_node(const struct stream_writer *writer, struct rank_range range)
{
    struct buf *out = writer->out;
    const struct redis_stream *stream = &writer->stream;
    struct stream_id base = redis_stream_id_at(stream, range.first);
    struct words shared = words_at(stream, range.first);
    rdb__put_length(out, STREAM_ID_BYTES);
    put_raw_id(out, base);
    struct listpack_writer node = listpack_begin(out, writer->cursor->dialect != RDB_VALKEY_9);
    listpack_put_integer(&node, range.count);
    listpack_put_integer(&node, 0);
    listpack_put_integer(&node, shared.count / 2);
    put_words(&node, shared, 0, 2);
    listpack_put_integer(&node, 0);
    size_t start = out->size;
    for (uint64_t rank = range.first; rank < range.first + range.count; rank++) {
        size_t mark = tx_scratch_mark(stream->tx);
        size_t entry_start = out->size;
        struct stream_id id = redis_stream_id_at(stream, rank);
        put_entry(&node, (struct stream_id){id.ms - base.ms, id.sequence - base.sequence},
                  words_at(stream, rank), shared);
        tx_scratch_release(stream->tx, mark);
        tx_charge(stream->tx, out->size - entry_start);
    }
    tx_refund(stream->tx, out->size - start);
    listpack_end(&node);
    writer->cursor->is_unportable |= node.padding_matters;
}

/* The number of nodes comes first, so samples must predict how many entries fit into a part. */
static uint8_t choose_node_entries(struct tree *entries)
{
    uint64_t length = tree_count(entries);
    size_t size = RDB_PART_BYTES / NODE_ENTRIES_MAX;
    for (uint64_t half = 0; length > 0 && half <= 2; half++) {
        size = max_of(size, tree_at(entries, (length - 1) * half / 2).value.size);
    }
    return (uint8_t)max_of(RDB_PART_BYTES / size, 1);
}

static enum stage put_nodes(struct stream_writer *writer)
{
    struct rdb_cursor *cursor = writer->cursor;
    struct tree *entries = object_tree(writer->stream.object);
    uint64_t length = tree_count(entries);
    if (cursor->rank == 0) {
        cursor->node_entries = choose_node_entries(entries);
        rdb__put_length(writer->out, (length + cursor->node_entries - 1) / cursor->node_entries);
    }
    uint64_t node_count = tree_span(entries, cursor->rank, RDB_PART_LEAVES) / cursor->node_entries;
    uint64_t end = min_of(length, cursor->rank + max_of(node_count, 1) * cursor->node_entries);
    tree_prefetch_range(entries, cursor->rank, end - cursor->rank);
    for (; cursor->rank < end; cursor->rank += cursor->node_entries) {
        struct rank_range range = {cursor->rank, min_of(end - cursor->rank, cursor->node_entries)};
        put_node(writer, range);
    }
    return end < length ? STAGE_NODES : STAGE_INFO;
}

static enum stage put_info(struct stream_writer *writer)
{
    const struct redis_stream *stream = &writer->stream;
    uint64_t length = redis_stream_length(stream);
    rdb__put_length(writer->out, length);
    put_id(writer->out, stream->last_id);
    if (writer->cursor->encoding == RDB_STREAM_7_0) {
        put_id(writer->out, length > 0 ? redis_stream_id_at(stream, 0) : STREAM_ID_MIN);
        put_id(writer->out, stream->max_deleted_id);
        rdb__put_length(writer->out, max_of(stream->added_count, length)); /* it can wrap */
    }
    rdb__put_length(writer->out, stream_group_count(stream));
    writer->cursor->rank = 0;
    return STAGE_GROUP;
}

/* ---- groups ---- */

/* Writes a part of the group's or a consumer's list. True: it is complete, and the rank is 0 again. */
static bool put_pending(const struct stream_writer *writer, const struct stream_group *group,
                        uint64_t owner)
{
    struct rdb_cursor *cursor = writer->cursor;
    struct pending_cursor pending = pending_all(group, owner);
    uint64_t count = pending.left.count;
    if (cursor->rank == 0) {
        rdb__put_length(writer->out, count);
    }
    pending.left.first += cursor->rank;
    pending.left.count = min_of(count - cursor->rank, PART_PENDING_ENTRIES);
    for (struct pending_entry entry; pending_next(&pending, &entry); cursor->rank++) {
        put_raw_id(writer->out, entry.id);
        if (owner == NO_CONSUMER) {
            put_u64(writer->out, (uint64_t)entry.delivered_ms);
            rdb__put_length(writer->out, entry.delivery_count);
        }
    }
    cursor->rank = cursor->rank < count ? cursor->rank : 0;
    return cursor->rank == 0;
}

static enum stage put_group(struct stream_writer *writer)
{
    if (writer->cursor->group_rank == stream_group_count(&writer->stream)) {
        return STAGE_DONE;
    }
    struct stream_group group = stream_group_at(&writer->stream, writer->cursor->group_rank);
    rdb__put_string(writer->out, group.name);
    put_id(writer->out, group.last_id);
    rdb__put_length(writer->out, (uint64_t)group.read_count);
    return STAGE_DELIVERIES;
}

static enum stage put_deliveries(struct stream_writer *writer)
{
    struct stream_group group = stream_group_at(&writer->stream, writer->cursor->group_rank);
    if (!put_pending(writer, &group, NO_CONSUMER)) {
        return STAGE_DELIVERIES;
    }
    struct rank_range consumers = stream_consumers(&group);
    rdb__put_length(writer->out, consumers.count);
    writer->cursor->consumer_rank = consumers.first;
    writer->cursor->left_count = consumers.count;
    return STAGE_CONSUMER;
}

static enum stage put_consumer(struct stream_writer *writer)
{
    struct rdb_cursor *cursor = writer->cursor;
    if (cursor->left_count == 0) {
        cursor->group_rank++;
        return STAGE_GROUP;
    }
    struct stream_group group = stream_group_at(&writer->stream, cursor->group_rank);
    struct stream_consumer consumer = stream_consumer_at(&group, cursor->consumer_rank);
    if (cursor->rank == 0) {
        rdb__put_string(writer->out, consumer.name);
        put_u64(writer->out, (uint64_t)consumer.seen_ms);
    }
    if (put_pending(writer, &group, consumer.number)) {
        cursor->consumer_rank++;
        cursor->left_count--;
    }
    return STAGE_CONSUMER;
}

bool rdb__put_stream(struct buf *out, struct tx *tx, struct object *object,
                     struct rdb_cursor *cursor)
{
    static enum stage (*const stages[])(struct stream_writer *) = {
        [STAGE_NODES] = put_nodes,       [STAGE_INFO] = put_info,
        [STAGE_GROUP] = put_group,       [STAGE_DELIVERIES] = put_deliveries,
        [STAGE_CONSUMER] = put_consumer,
    };
    struct stream_writer writer = {out, cursor, redis_stream_open(tx, object)};
    cursor->stage = (uint8_t)stages[cursor->stage](&writer);
    return cursor->stage == STAGE_DONE;
}
