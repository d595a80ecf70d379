/* See journal_file.h. */
#include "backup/files/journal_file.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "base/min_max.h"
#include "proto/limits.h"
#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char magic[] = "shkvjrnl";

enum {
    MAGIC_BYTES = sizeof(magic) - 1,
    FIXED_HEAD_BYTES = MAGIC_BYTES + 4 + 4,
    BLOCK_HEADER_BYTES = 4 + 4 + 4,
    VARINT_BYTES_MAX = 10,
    HEAD_BYTES_MAX = 64 + SHARD_COUNT_MAX * 2 * VARINT_BYTES_MAX,
    ITEM_BYTES_MAX = KEY_BYTES_MAX + VALUE_BYTES_MAX + 8 * VARINT_BYTES_MAX,
};

/* The low bits of the number of a JOURNAL_WHOLE item; see journal_file.h. */
enum extension { EXTENSION_LOCKED, EXTENSION_TXN, EXTENSION_AHEAD, EXTENSION_POINT };
enum { EXTENSION_BITS = 2, EXTENSION_MASK = (1 << EXTENSION_BITS) - 1 };
enum field {
    FIELD_NONE,
    FIELD_GROUP,
    FIELD_TERM,
    FIELD_LOG_TIME,
    FIELD_EARLIEST,
    FIELD_LATEST,
    FIELD_LEADER,
    FIELD_BOOT,
};
static_assert(CHANGE_TXN_MAX <= UINT64_MAX >> EXTENSION_BITS, "an ID fits beside these bits");

void journal_head_copy(const struct journal_head *head, struct journal_head *out)
{
    *out = *head;
    out->places = mem_dup(head->places, head->shard_count * sizeof(*head->places));
}

void journal_head_grow(struct journal_head *head, uint32_t shard_count)
{
    if (shard_count > head->shard_count) {
        uint32_t added = shard_count - head->shard_count;
        head->places = mem_realloc(head->places, shard_count * sizeof(*head->places));
        memset(head->places + head->shard_count, 0, added * sizeof(*head->places));
        head->shard_count = shard_count;
        head->range_count += added;
    }
}

void journal_numbers_grow(uint64_t **numbers, uint32_t count, uint32_t new_count)
{
    if (new_count > count) {
        *numbers = mem_realloc(*numbers, new_count * sizeof(**numbers));
        memset(*numbers + count, 0, (new_count - count) * sizeof(**numbers));
    }
}

void journal_head_deinit(struct journal_head *head)
{
    free(head->places);
    *head = (struct journal_head){0};
}

void journal_file_name(uint64_t number, uint64_t chain, char out[BACKUP_PATH_BYTES_MAX])
{
    (void)snprintf(out, BACKUP_PATH_BYTES_MAX, JOURNAL_FOLDER "/%012" PRIu64 "-%08" PRIx32 ".log",
                   number % 1000000000000, (uint32_t)(chain >> 32));
}

static uint32_t block_crc(uint64_t chain, uint64_t offset, uint32_t items, struct bytes body)
{
    uint8_t place[8 + 8 + 4 + 4];
    store_u64(place, chain);
    store_u64(place + 8, offset);
    store_u32(place + 16, (uint32_t)body.size);
    store_u32(place + 20, items);
    return crc32c_extend(crc32c_extend(0, place, sizeof(place)), body.data, body.size);
}

/* ---- writing ---- */

static void fail_writer(struct journal_writer *writer, const struct place *place)
{
    if (!writer->failed) {
        writer->failed = true;
        memcpy(writer->why, place->why, sizeof(writer->why));
    }
}

static void write_bytes(struct journal_writer *writer, struct bytes bytes)
{
    if (!writer->failed && !writer->sink->place->ops->write(writer->sink, bytes)) {
        fail_writer(writer, writer->sink->place);
    }
    writer->offset += writer->failed ? 0 : bytes.size;
}

static void write_block(struct journal_writer *writer)
{
    struct buf block = {0};
    put_u32(&block, (uint32_t)writer->body.size);
    put_u32(&block, writer->items);
    put_u32(&block,
            block_crc(writer->chain, writer->offset, writer->items, buf_view(&writer->body)));
    buf_append_bytes(&block, buf_view(&writer->body));
    write_bytes(writer, buf_view(&block));
    buf_deinit(&block);
    buf_clear(&writer->body);
    buf_trim(&writer->body);
    writer->items = 0;
}

void journal_writer_open(struct journal_writer *writer, struct place *place, const char *name,
                         const struct journal_head *head)
{
    struct buf bytes = {0};
    struct buf rest = {0};
    *writer = (struct journal_writer){.sink = place->ops->write_open(place, name),
                                      .chain = head->chain,
                                      .shard_count = head->shard_count};
    if (writer->sink == NULL) {
        fail_writer(writer, place);
    }
    put_u64(&rest, head->chain);
    put_u64(&rest, head->foundation);
    put_varint(&rest, head->whole_ms);
    put_varint(&rest, head->shard_count);
    for (uint32_t i = 0; i < head->shard_count; i++) {
        put_varint(&rest, head->places[i].after);
        put_varint(&rest, head->places[i].group);
    }
    if (head->range_count > 0) {
        put_varint(&rest, journal_hash_count(head));
    }
    buf_append(&bytes, magic, MAGIC_BYTES);
    put_u32(&bytes, head->range_count > 0 ? JOURNAL_FORMAT_ORDERED : JOURNAL_FORMAT);
    put_u32(&bytes, (uint32_t)rest.size);
    buf_append_bytes(&bytes, buf_view(&rest));
    put_u32(&bytes, crc32c_extend(0, bytes.data, bytes.size));
    write_bytes(writer, buf_view(&bytes));
    buf_deinit(&bytes);
    buf_deinit(&rest);
}

static void put_item(struct journal_writer *writer, const struct journal_item *item)
{
    size_t more = item->key.size + item->value.size + (size_t)8 * VARINT_BYTES_MAX;
    if (writer->items > 0 && writer->body.size + more > JOURNAL_BLOCK_BYTES) {
        write_block(writer);
    }
    put_u8(&writer->body, (uint8_t)item->kind);
    put_varint(&writer->body, item->shard);
    put_varint(&writer->body, item->number);
    put_varint(&writer->body, item->time_ms);
    if (journal_is_change(item->kind)) {
        put_varint(&writer->body, item->ttl_ms);
        put_sized(&writer->body, item->key);
        put_sized(&writer->body, item->value);
    } else if (item->kind == JOURNAL_MARKER) {
        put_varint(&writer->body, item->previous);
    } else if (item->kind == JOURNAL_MAP) {
        put_sized(&writer->body, item->value);
    }
    writer->shard_count = (uint32_t)max_of(writer->shard_count, item->shard + 1);
    writer->items++;
}

static struct journal_item extension_item(enum extension extension, uint64_t payload)
{
    return (struct journal_item){.kind = JOURNAL_WHOLE,
                                 .number = payload << EXTENSION_BITS | (uint64_t)extension};
}

static void put_map(struct journal_writer *writer, const struct shard_map *map)
{
    struct buf changes = {0};
    shard_map_encode(map, map->version > writer->map_version ? writer->map_version : 0, &changes);
    put_item(writer, &(struct journal_item){.kind = JOURNAL_MAP, .value = buf_view(&changes)});
    writer->map_version = map->version;
    buf_deinit(&changes);
}

static void put_point(struct journal_writer *writer, const struct journal_item *point)
{
    struct journal_item item;
    if (point->map != NULL && point->map->version != writer->map_version) {
        put_map(writer, point->map);
    }
    for (uint32_t i = 0; point->ahead != NULL && i < writer->shard_count; i++) {
        if (point->ahead[i] != 0) {
            item = extension_item(EXTENSION_AHEAD, point->ahead[i]);
            item.shard = i;
            put_item(writer, &item);
        }
    }
    item = extension_item(EXTENSION_POINT, point->exact);
    item.time_ms = point->time_ms;
    put_item(writer, &item);
}

static void put_field(struct journal_writer *writer, enum field field, uint64_t value)
{
    struct journal_item item = extension_item(EXTENSION_TXN, value);
    item.time_ms = field;
    put_item(writer, &item);
    writer->txn = item.number >> EXTENSION_BITS; /* as readers take it */
}

static void put_stamp(struct journal_writer *writer, uint64_t group, struct entry_stamp stamp)
{
    if (group != writer->group) {
        put_field(writer, FIELD_GROUP, group);
    }
    if (stamp.term != writer->stamp.term) {
        put_field(writer, FIELD_TERM, stamp.term);
    }
    if (stamp.time_us != writer->stamp.time_us) {
        put_field(writer, FIELD_LOG_TIME, stamp.time_us);
    }
    writer->group = group;
    writer->stamp = stamp;
}

static void put_clock(struct journal_writer *writer, const struct clock_sample *sample)
{
    put_stamp(writer, sample->group, sample->stamp);
    put_field(writer, FIELD_EARLIEST, sample->earliest_us);
    put_field(writer, FIELD_LATEST, sample->latest_us);
    put_field(writer, FIELD_LEADER, sample->leader_us);
    put_field(writer, FIELD_BOOT, sample->boot_us);
}

void journal_writer_put(struct journal_writer *writer, const struct journal_item *item)
{
    if (item->kind == JOURNAL_CLOCK) {
        put_clock(writer, &item->clock);
        return;
    }
    if (item->kind == JOURNAL_POINT) {
        put_point(writer, item);
        return;
    }
    if (journal_is_change(item->kind)) {
        put_stamp(writer, item->group, item->stamp);
    }
    if (journal_is_change(item->kind) && item->txn != writer->txn) {
        const struct journal_item txn = extension_item(EXTENSION_TXN, item->txn);
        put_item(writer, &txn);
        writer->txn = item->txn;
    }
    if (journal_is_change(item->kind) && item->locked_ms != 0) {
        const struct journal_item locked = extension_item(EXTENSION_LOCKED, item->locked_ms);
        put_item(writer, &locked);
    }
    put_item(writer, item);
}

bool journal_writer_can_sync(const struct journal_writer *writer)
{
    return writer->sink != NULL && writer->sink->place->ops->sync != NULL;
}

bool journal_writer_sync(struct journal_writer *writer)
{
    if (writer->items > 0) {
        write_block(writer);
    }
    if (!writer->failed && !writer->sink->place->ops->sync(writer->sink)) {
        fail_writer(writer, writer->sink->place);
    }
    return !writer->failed;
}

bool journal_writer_close(struct journal_writer *writer)
{
    if (writer->sink != NULL) {
        struct place *place = writer->sink->place;
        if (writer->items > 0) {
            write_block(writer);
        }
        write_block(writer); /* the end */
        bool durable = !journal_writer_can_sync(writer) || journal_writer_sync(writer);
        if (!place->ops->write_close(writer->sink, durable && !writer->failed)) {
            fail_writer(writer, place);
        }
    }
    writer->sink = NULL;
    buf_deinit(&writer->body);
    return !writer->failed;
}

/* ---- reading ---- */

static enum journal_step cut(struct journal_reader *reader, uint64_t offset, const char *format,
                             ...) __attribute__((format(printf, 3, 4)));
static enum journal_step cut(struct journal_reader *reader, uint64_t offset, const char *format,
                             ...)
{
    char what[BACKUP_WHY_BYTES - 64];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(what, sizeof(what), format, arguments);
    va_end(arguments);
    (void)snprintf(reader->why, sizeof(reader->why), "at offset %" PRIu64 ": %s", offset, what);
    reader->items_left = 0;
    reader->fault = JOURNAL_FAULT_CORRUPT;
    return JOURNAL_CUT;
}

static enum journal_step cut_short(struct journal_reader *reader, uint64_t offset)
{
    (void)cut(reader, offset, "truncated data: the file ends at %" PRIu64,
              reader->offset);
    reader->fault = JOURNAL_FAULT_NONE;
    return JOURNAL_CUT;
}

static enum journal_fault fault_of(const struct place *place)
{
    return place->fault == PLACE_FAULT_TRUNCATED ? JOURNAL_FAULT_NONE
           : place->fault == PLACE_FAULT_CORRUPT ? JOURNAL_FAULT_MODIFIED
                                                 : JOURNAL_FAULT_UNREADABLE;
}

/* Behind reader->offset. Fewer than `size` bytes only at the file's end; below 0: said. */
static int64_t read_bytes(struct journal_reader *reader, void *out, size_t size)
{
    struct place *place = reader->source->place;
    int64_t got = place->ops->read(reader->source, out, size);
    if (got < 0 && place->fault == PLACE_FAULT_UNCLOSED) {
        return 0;
    }
    if (got < 0) {
        (void)cut(reader, reader->offset, "cannot read: %s", place->why);
        reader->fault = fault_of(place);
    }
    return got;
}

/* True when all `size` bytes are there. */
static bool take(struct journal_reader *reader, uint64_t begin, void *out, size_t size)
{
    int64_t got = read_bytes(reader, out, size);
    reader->offset += got > 0 ? (uint64_t)got : 0;
    if (got >= 0 && (size_t)got < size) {
        (void)cut_short(reader, begin);
    }
    return got == (int64_t)size;
}

static bool decode_head(struct bytes bytes, uint32_t format, struct journal_head *out)
{
    struct reader reader = reader_of(bytes);
    *out = (struct journal_head){.chain = get_u64(&reader), .foundation = get_u64(&reader)};
    out->whole_ms = get_varint(&reader);
    uint64_t shards = get_varint(&reader);
    if (reader.failed || shards == 0 || shards > SHARD_COUNT_MAX) {
        return false;
    }
    out->shard_count = (uint32_t)shards;
    out->places = mem_calloc(out->shard_count, sizeof(*out->places));
    for (uint32_t i = 0; i < out->shard_count; i++) {
        out->places[i].after = get_varint(&reader);
        out->places[i].group = get_varint(&reader);
    }
    if (format == JOURNAL_FORMAT_ORDERED) {
        uint64_t hash_count = get_varint(&reader);
        if (hash_count == 0 || hash_count >= shards) {
            return false;
        }
        out->range_count = (uint32_t)(shards - hash_count);
    }
    return reader_done(&reader);
}

static bool read_head(struct journal_reader *reader)
{
    uint8_t fixed[FIXED_HEAD_BYTES];
    if (!take(reader, 0, fixed, sizeof(fixed))) {
        return false;
    }
    uint32_t size = load_u32(fixed + MAGIC_BYTES + 4);
    if (memcmp(fixed, magic, MAGIC_BYTES) != 0) {
        (void)cut(reader, 0, "not a journal file");
        return false;
    }
    uint32_t format = load_u32(fixed + MAGIC_BYTES);
    if (format != JOURNAL_FORMAT && format != JOURNAL_FORMAT_ORDERED) {
        (void)cut(reader, 0,
                  "the file has format %" PRIu32 ", but this shardctl supports formats up to %d",
                  format, JOURNAL_FORMAT_ORDERED);
        reader->fault = JOURNAL_FAULT_UNREADABLE;
        return false;
    }
    if (size > HEAD_BYTES_MAX) {
        (void)cut(reader, 0, "the header has an invalid size");
        return false;
    }
    buf_clear(&reader->body);
    if (!take(reader, 0, buf_reserve(&reader->body, (size_t)size + 4), (size_t)size + 4)) {
        return false;
    }
    uint32_t crc = crc32c_extend(crc32c_extend(0, fixed, sizeof(fixed)), reader->body.data, size);
    if (crc != load_u32(reader->body.data + size) ||
        !decode_head(bytes_of(reader->body.data, size), format, &reader->head)) {
        (void)cut(reader, 0, "the header fails its checksum");
        return false;
    }
    reader->ahead = mem_calloc(SHARD_COUNT_MAX, sizeof(*reader->ahead));
    return true;
}

bool journal_reader_open(struct journal_reader *reader, struct place *place, const char *name)
{
    *reader = (struct journal_reader){.source = place->ops->read_open(place, name)};
    if (reader->source == NULL) {
        memcpy(reader->why, place->why, sizeof(reader->why));
        reader->fault = fault_of(place);
        return false;
    }
    return read_head(reader);
}

/* JOURNAL_ITEM: there are items in reader->body. */
static enum journal_step next_block(struct journal_reader *reader)
{
    uint8_t header[BLOCK_HEADER_BYTES];
    uint64_t offset = reader->offset;
    int64_t got = read_bytes(reader, header, sizeof(header));
    if (got <= 0) {
        return JOURNAL_CUT; /* 0: it was not closed */
    }
    reader->offset += (uint64_t)got;
    if ((size_t)got < sizeof(header)) {
        return cut_short(reader, offset);
    }
    uint32_t size = load_u32(header);
    uint32_t items = load_u32(header + 4);
    /* Before its checksum is known, its size need not be true. */
    if (size > JOURNAL_BLOCK_BYTES && (size > ITEM_BYTES_MAX || items != 1)) {
        return cut(reader, offset, "the block has an invalid size");
    }
    buf_clear(&reader->body);
    if (!take(reader, offset, buf_reserve(&reader->body, size), size)) {
        return JOURNAL_CUT;
    }
    reader->body.size = size;
    if (block_crc(reader->head.chain, offset, items, buf_view(&reader->body)) !=
        load_u32(header + 8)) {
        return cut(reader, offset, "the block fails its checksum");
    }
    reader->at = 0;
    reader->items_left = items;
    /* Reading on authenticates the last chunk of an encrypted file. */
    if (items == 0 && read_bytes(reader, header, 1) < 0) {
        return JOURNAL_CUT;
    }
    return items > 0 ? JOURNAL_ITEM : JOURNAL_END;
}

static bool take_item(struct reader *body, const struct journal_head *head,
                      struct journal_item *out)
{
    *out = (struct journal_item){.kind = (enum journal_kind)get_u8(body)};
    uint64_t shard = get_varint(body);
    out->shard = (uint32_t)shard;
    out->number = get_varint(body);
    out->time_ms = get_varint(body);
    bool change = journal_is_change(out->kind);
    if (change) {
        out->ttl_ms = get_varint(body);
        out->key = get_sized(body, KEY_BYTES_MAX);
        out->value = get_sized(body, VALUE_BYTES_MAX);
    }
    bool ordered = head->range_count > 0;
    bool valid = change || out->kind == JOURNAL_WHOLE || out->kind == JOURNAL_GROUP;
    if (out->kind == JOURNAL_MARKER) {
        out->previous = get_varint(body);
        valid = ordered && out->previous < out->number;
    } else if (out->kind == JOURNAL_MAP) {
        out->value = get_sized(body, VALUE_BYTES_MAX);
        valid = ordered;
    }
    return valid && !body->failed && shard < (ordered ? SHARD_COUNT_MAX : head->shard_count);
}

static bool take_map(struct journal_reader *reader, struct bytes changes)
{
    const struct shard_map *map = NULL;
    if (shard_map_decode(reader->map, changes, &map) != 0) {
        return false;
    }
    shard_map_unref(reader->map);
    reader->map = map;
    return map->hash_count == journal_hash_count(&reader->head) &&
           map->shard_count <= SHARD_COUNT_MAX;
}

static enum journal_step next_stored(struct journal_reader *reader, struct journal_item *item)
{
    if (reader->items_left == 0) {
        enum journal_step step = reader->why[0] != '\0' ? JOURNAL_CUT : next_block(reader);
        if (step != JOURNAL_ITEM) {
            return step;
        }
    }
    struct reader body =
        reader_of(bytes_of(reader->body.data + reader->at, reader->body.size - reader->at));
    reader->items_left--;
    if (!take_item(&body, &reader->head, item) ||
        (item->kind == JOURNAL_MAP && !take_map(reader, item->value)) ||
        (reader->items_left == 0) != (reader_left(&body) == 0)) {
        return cut(reader, reader->offset, "the previous block contains invalid records");
    }
    reader->at = reader->body.size - reader_left(&body);
    return JOURNAL_ITEM;
}

/* Returns true, and replaces *item, if the field completes a sample. */
static bool decode_field(struct clock_sample *fields, struct journal_item *item, uint64_t value)
{
    uint64_t *const targets[] = {[FIELD_GROUP] = &fields->group,
                                 [FIELD_TERM] = &fields->stamp.term,
                                 [FIELD_LOG_TIME] = &fields->stamp.time_us,
                                 [FIELD_EARLIEST] = &fields->earliest_us,
                                 [FIELD_LATEST] = &fields->latest_us,
                                 [FIELD_LEADER] = &fields->leader_us,
                                 [FIELD_BOOT] = &fields->boot_us};
    if (item->time_ms != FIELD_NONE && item->time_ms <= FIELD_BOOT) {
        *targets[item->time_ms] = value;
    }
    if (item->time_ms != FIELD_BOOT) {
        return false;
    }
    *item = (struct journal_item){.kind = JOURNAL_CLOCK, .clock = *fields};
    return true;
}

/* Returns false if the item only describes later ones. */
static bool decode_extension(struct journal_reader *reader, struct journal_item *item)
{
    uint64_t payload = item->number >> EXTENSION_BITS;
    switch ((enum extension)(item->number & EXTENSION_MASK)) {
    case EXTENSION_TXN:
        reader->txn = payload;
        return decode_field(&reader->fields, item, payload);
    case EXTENSION_AHEAD:
        reader->ahead[item->shard] = payload;
        reader->ahead_count = (uint32_t)max_of(reader->ahead_count, item->shard + 1);
        return false;
    case EXTENSION_POINT:
        *item = (struct journal_item){.kind = JOURNAL_POINT,
                                      .time_ms = item->time_ms,
                                      .ahead = reader->ahead,
                                      .map = reader->map,
                                      .exact = payload == 1};
        reader->ahead_used = true;
        break;
    case EXTENSION_LOCKED:
        reader->locked_ms = (uint32_t)payload;
        return payload == 0; /* a plain JOURNAL_WHOLE */
    }
    return true;
}

enum journal_step journal_reader_next(struct journal_reader *reader, struct journal_item *item)
{
    if (reader->ahead_used) {
        memset(reader->ahead, 0, reader->ahead_count * sizeof(*reader->ahead));
        reader->ahead_used = false;
    }
    enum journal_step step;
    do {
        step = next_stored(reader, item);
    } while (step == JOURNAL_ITEM &&
             (item->kind == JOURNAL_MAP ||
              (item->kind == JOURNAL_WHOLE && !decode_extension(reader, item))));
    if (step == JOURNAL_ITEM && journal_is_change(item->kind)) {
        item->txn = reader->txn;
        item->group = reader->fields.group;
        item->stamp = reader->fields.stamp;
        item->locked_ms = reader->locked_ms;
        reader->locked_ms = 0;
    }
    return step;
}

void journal_reader_close(struct journal_reader *reader)
{
    if (reader->source != NULL) {
        reader->source->place->ops->read_close(reader->source);
        reader->source = NULL;
    }
    journal_head_deinit(&reader->head);
    buf_deinit(&reader->body);
    shard_map_unref(reader->map);
    reader->map = NULL;
    free(reader->ahead);
    reader->ahead = NULL;
    reader->ahead_used = false;
}
