/* See pieces.h. Members in random order would make each commit rewrite most of the tree, so long runs
 * of them are sorted first. */
#include "gateway/redis/import/replica/pieces.h"

#include "base/min_max.h"
#include "gateway/redis/commands/collections/members.h"
#include "gateway/redis/rdb/payload.h"

#include <math.h>

enum { UNIT_BYTES = 16 * 1024, MIB = 1024 * 1024, RUN_BYTES_MAX = 64 * MIB };

#define ID(id) stream_id_text(id, (char[STREAM_ID_TEXT_BYTES]){0})
#define PUT(pieces, ...)                                                                           \
    BATCH_PUT(&(pieces)->writer->batch.commands, (pieces)->record.db, __VA_ARGS__)

static bool has_failed(const struct value_pieces *pieces)
{
    pieces->writer->import->db = pieces->record.db;
    return pieces->writer->import->loss_count > 0 &&
           import__is_uncopyable(pieces->writer->import, pieces->record.key);
}

static void end_command(struct value_pieces *pieces)
{
    struct import_writer *writer = pieces->writer;
    if (writer->batch.commands.size - pieces->unit_start >= UNIT_BYTES) {
        if (writer_end_unit(writer)) {
            writer_commit(writer);
        }
        pieces->unit_start = writer->batch.commands.size;
    }
}

static struct rdb_item item_at(const struct value_pieces *pieces, size_t index)
{
    size_t offset = pieces->items.items[index].offset;
    struct reader reader =
        reader_of(bytes_of(pieces->run.data + offset, pieces->run.size - offset));
    struct rdb_item item = {.name = get_sized(&reader, SIZE_MAX)};
    item.value = get_sized(&reader, SIZE_MAX);
    item.expire_at_ms = (int64_t)get_varint(&reader);
    return item;
}

/* Writes one command's items from `first` on, and returns the index after them. */
static size_t put_items(struct value_pieces *pieces, size_t first)
{
    static const char *const names[] = {[OBJECT_LIST] = "RPUSH",
                                        [OBJECT_SET] = "SADD",
                                        [OBJECT_ZSET] = "ZADD",
                                        [OBJECT_HASH] = "HSET"};
    const struct rdb_record *record = &pieces->record;
    struct buf *out = &pieces->writer->batch.commands;
    bool has_pairs = record->type == OBJECT_ZSET || record->type == OBJECT_HASH;
    size_t end = first;
    for (size_t size = 0; end < pieces->items.count && size < UNIT_BYTES; end++) {
        struct rdb_item item = item_at(pieces, end);
        size += 1 + item.name.size + item.value.size;
    }
    batch_begin(out, record->db, 2 + (end - first) * (has_pairs ? 2 : 1));
    put_sized(out, bytes_of_string(names[record->type]));
    put_sized(out, record->key);
    for (size_t i = first; i < end; i++) {
        struct rdb_item item = item_at(pieces, i);
        put_sized(out, record->type == OBJECT_ZSET ? item.value : item.name);
        if (has_pairs) {
            put_sized(out, record->type == OBJECT_ZSET ? item.name : item.value);
        }
    }
    for (size_t i = first; i < end; i++) {
        struct rdb_item item = item_at(pieces, i);
        if (item.expire_at_ms != 0) {
            PUT(pieces, WORD("HPEXPIREAT"), record->key, NUMBER(item.expire_at_ms), WORD("FIELDS"),
                WORD("1"), item.name);
        }
    }
    return end;
}

static int compare_items(const void *one, const void *other)
{
    uint64_t a = ((const struct buffered_item *)one)->position;
    uint64_t b = ((const struct buffered_item *)other)->position;
    return (a > b) - (a < b);
}

static void write_run(struct value_pieces *pieces)
{
    if (pieces->record.type != OBJECT_LIST && pieces->items.count > 0) {
        qsort(pieces->items.items, pieces->items.count, sizeof(struct buffered_item),
              compare_items);
    }
    for (size_t i = 0; i < pieces->items.count && !has_failed(pieces);) {
        i = put_items(pieces, i);
        end_command(pieces);
    }
    pieces->written_bytes += pieces->run.size;
    pieces->run.size = 0;
    pieces->items.count = 0;
}

/* A sorted set arrives in the order of its second tree, which a longer run scatters more. The square
 * root balances the pages that a commit rewrites in the two trees. */
static size_t run_bytes_max(const struct value_pieces *pieces)
{
    if (pieces->record.type == OBJECT_ZSET) {
        return min_of(RUN_BYTES_MAX, MIB + (size_t)sqrt(2.0 * MIB * (double)pieces->written_bytes));
    }
    return pieces->record.type == OBJECT_LIST ? MIB : RUN_BYTES_MAX;
}

static void add_item(struct value_pieces *pieces, struct rdb_item item)
{
    char score[32];
    if (pieces->record.type == OBJECT_ZSET) {
        item.value = bytes_of(score, (size_t)snprintf(score, sizeof(score), "%.17g", item.score));
    }
    ARRAY_PUSH(&pieces->items,
               (struct buffered_item){member_position(item.name), pieces->run.size});
    put_sized(&pieces->run, item.name);
    put_sized(&pieces->run, item.value);
    put_varint(&pieces->run, (uint64_t)item.expire_at_ms);
    if (pieces->run.size + pieces->items.count * sizeof(struct buffered_item) >=
        run_bytes_max(pieces)) {
        write_run(pieces);
    }
}

static void add_string(struct value_pieces *pieces, struct bytes text)
{
    PUT(pieces, WORD("APPEND"), pieces->record.key, WORD("")); /* creates it */
    for (size_t at = 0; at < text.size && !has_failed(pieces); at += MIB) {
        PUT(pieces, WORD("APPEND"), pieces->record.key,
            bytes_of(text.data + at, min_of(MIB, text.size - at)));
        end_command(pieces);
    }
}

static void add_entry(struct value_pieces *pieces, const struct rdb_stream_entry *entry)
{
    struct buf *out = &pieces->writer->batch.commands;
    batch_begin(out, pieces->record.db, 3 + entry->word_count);
    put_sized(out, WORD("XADD"));
    put_sized(out, pieces->record.key);
    put_sized(out, ID(entry->id));
    for (size_t i = 0; i < entry->word_count; i++) {
        put_sized(out, entry->words[i]);
    }
    pieces->has_entries = true;
}

void pieces_add(void *context, const struct rdb_element *element)
{
    struct value_pieces *pieces = context;
    const struct bytes key = pieces->record.key;
    pieces->has_elements = true;
    if (has_failed(pieces)) {
        return;
    }
    switch (element->kind) {
    case RDB_ITEM:
        if (pieces->record.type == OBJECT_STRING) {
            add_string(pieces, element->item.name);
        } else {
            add_item(pieces, element->item);
        }
        break;
    case RDB_STREAM_ENTRY:
        add_entry(pieces, &element->entry);
        break;
    case RDB_STREAM_INFO:
        if (!pieces->has_entries) { /* creates an empty stream */
            PUT(pieces, WORD("XADD"), key, WORD("MAXLEN"), WORD("0"), WORD("1"), WORD(""),
                WORD(""));
        }
        PUT(pieces, WORD("XSETID"), key, ID(element->info.last_id), WORD("ENTRIESADDED"),
            NUMBER((int64_t)element->info.added_count), WORD("MAXDELETEDID"),
            ID(element->info.max_deleted_id));
        break;
    case RDB_STREAM_GROUP:
        PUT(pieces, WORD("XGROUP"), WORD("CREATE"), key, element->group.name,
            ID(element->group.last_id), WORD("ENTRIESREAD"), NUMBER(element->group.read_count));
        break;
    case RDB_STREAM_CONSUMER:
        PUT(pieces, WORD("XGROUP"), WORD("CREATECONSUMER"), key, element->consumer.group,
            element->consumer.name);
        break;
    case RDB_STREAM_PENDING:
        PUT(pieces, WORD("IMPORT"), WORD("PENDING"), key, element->pending.group,
            element->pending.consumer, ID(element->pending.id),
            NUMBER(element->pending.delivered_at_ms),
            NUMBER((int64_t)element->pending.delivery_count));
        break;
    }
    end_command(pieces);
}

void pieces_begin(struct value_pieces *pieces, struct import_writer *writer,
                  struct rdb_record record)
{
    *pieces = (struct value_pieces){.writer = writer, .record = record};
    PUT(pieces, WORD("SET"), WORD(IMPORT_INCOMPLETE_KEY), record.key);
    PUT(pieces, WORD("DEL"), record.key);
}

void pieces_end(struct value_pieces *pieces)
{
    write_run(pieces);
    writer_commit(pieces->writer);
    if (has_failed(pieces)) {
        PUT(pieces, WORD("DEL"), pieces->record.key);
    } else if (pieces->record.expire_at_ms != 0) {
        PUT(pieces, WORD("PEXPIREAT"), pieces->record.key, NUMBER(pieces->record.expire_at_ms));
    }
    PUT(pieces, WORD("DEL"), WORD(IMPORT_INCOMPLETE_KEY));
    writer_commit(pieces->writer);
    pieces_deinit(pieces);
}

void pieces_write_payload(struct value_pieces *pieces, struct import_writer *writer,
                          struct rdb_record record, struct bytes dump)
{
    struct rdb_payload payload;
    bool is_open = rdb_payload_open(NULL, dump, &payload);
    record.type = is_open ? rdb_payload_type(payload) : OBJECT_NONE;
    pieces_begin(pieces, writer, record);
    if (record.type == OBJECT_NONE || !rdb_payload_elements(NULL, payload, pieces_add, pieces)) {
        writer->import->db = record.db;
        import__report_loss(writer->import, record.key, IMPORT_LOSS_TOTAL,
                            is_open && record.type == OBJECT_NONE ? IMPORT_FOREIGN_TYPE
                                                                  : "its value cannot be decoded");
    }
    pieces_end(pieces);
}

void pieces_deinit(struct value_pieces *pieces)
{
    buf_deinit(&pieces->run);
    ARRAY_DEINIT(&pieces->items);
}
