/* See shard_file.h; the format is described in backup.h. */
#include "backup/files/shard_file.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "base/mutant.h"
#include "proto/limits.h"
#include "proto/row_sum.h"
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static const char magic[] = "shkvrows";

enum {
    MAGIC_BYTES = sizeof(magic) - 1,
    HEADER_BYTES = MAGIC_BYTES + 4 + 4 + 8 + 4,
    BLOCK_HEADER_BYTES = 4 + 4 + 4,
    VARINT_BYTES_MAX = 10,
    ROW_BYTES_MAX = KEY_BYTES_MAX + VALUE_BYTES_MAX + 4 * VARINT_BYTES_MAX,
};

void shard_file_name(uint32_t shard, char out[BACKUP_NAME_BYTES_MAX])
{
    (void)snprintf(out, BACKUP_NAME_BYTES_MAX, "shard-%05" PRIu32 ".rows", shard);
}

struct backup_sums shard_row_sums(const struct shard_row *row)
{
    uint64_t sum = row_sum(row->key, row->version, row->value);
    sum += row->ttl_ms != 0 ? row_sum(row->key, row->ttl_ms, BYTES_EMPTY) : 0;
    return (struct backup_sums){1, row->key.size + row->value.size, sum};
}

void backup_sums_add(struct backup_sums *sums, const struct backup_sums *more)
{
    sums->rows += more->rows;
    sums->bytes += more->bytes;
    sums->sum += more->sum;
}

static void put_header(const struct shard_file_id *id, struct buf *out)
{
    buf_append(out, magic, MAGIC_BYTES);
    put_u32(out, id->changes ? BACKUP_FORMAT_CHANGES : BACKUP_FORMAT);
    put_u32(out, id->shard);
    put_u64(out, id->backup);
    put_u32(out, crc32c_extend(0, out->data, out->size));
}

static uint32_t block_crc(const struct shard_file_id *id, uint64_t offset, uint32_t rows,
                          struct bytes body)
{
    uint8_t place[8 + 4 + 8 + 4 + 4];
    store_u64(place, id->backup);
    store_u32(place + 8, id->shard);
    store_u64(place + 12, MUTANT(backup_blocks_reordered) ? 0 : offset);
    store_u32(place + 20, (uint32_t)body.size);
    store_u32(place + 24, rows);
    return crc32c_extend(crc32c_extend(0, place, sizeof(place)), body.data, body.size);
}

/* ---- writing ---- */

static void fail_writer(struct shard_writer *writer, const struct place *place)
{
    if (!writer->failed) {
        writer->failed = true;
        memcpy(writer->why, place->why, sizeof(writer->why));
    }
}

static void write_bytes(struct shard_writer *writer, struct bytes bytes)
{
    if (!writer->failed && !writer->sink->place->ops->write(writer->sink, bytes)) {
        fail_writer(writer, writer->sink->place);
    }
    writer->offset += writer->failed ? 0 : bytes.size;
}

static void write_block(struct shard_writer *writer)
{
    struct buf header = {0};
    put_u32(&header, (uint32_t)writer->body.size);
    put_u32(&header, writer->body_rows);
    put_u32(&header,
            block_crc(&writer->id, writer->offset, writer->body_rows, buf_view(&writer->body)));
    write_bytes(writer, buf_view(&header));
    write_bytes(writer, buf_view(&writer->body));
    buf_deinit(&header);
    buf_clear(&writer->body);
    writer->body_rows = 0;
}

void shard_writer_open(struct shard_writer *writer, struct place *place, const char *folder,
                       struct shard_file_id id)
{
    char name[BACKUP_NAME_BYTES_MAX];
    char path[BACKUP_PATH_BYTES_MAX];
    struct buf header = {0};
    shard_file_name(id.shard, name);
    place_name(folder, name, path);
    *writer = (struct shard_writer){.sink = place->ops->write_open(place, path), .id = id};
    if (writer->sink == NULL) {
        fail_writer(writer, place);
    }
    put_header(&id, &header);
    write_bytes(writer, buf_view(&header));
    buf_deinit(&header);
}

struct backup_sums shard_writer_put(struct shard_writer *writer, const struct shard_row *row)
{
    const struct backup_sums sums = shard_row_sums(row);
    size_t more = row->key.size + row->value.size + (size_t)4 * VARINT_BYTES_MAX;
    if (writer->body_rows > 0 && writer->body.size + more > BACKUP_BLOCK_BYTES) {
        write_block(writer);
    }
    put_sized(&writer->body, row->key);
    put_varint(&writer->body, row->version);
    put_varint(&writer->body, row->ttl_ms);
    put_sized(&writer->body, row->value);
    writer->body_rows++;
    backup_sums_add(&writer->sums, &sums);
    return sums;
}

bool shard_writer_close(struct shard_writer *writer, bool complete)
{
    if (complete) {
        if (writer->body_rows > 0) {
            write_block(writer);
        }
        put_varint(&writer->body, writer->sums.rows);
        put_varint(&writer->body, writer->sums.bytes);
        put_u64(&writer->body, writer->sums.sum);
        write_block(writer);
    }
    if (writer->sink != NULL) {
        struct place *place = writer->sink->place;
        bool whole = complete && !writer->failed;
        bool good = whole && place->ops->write_leave != NULL
                        ? place->ops->write_leave(writer->sink)
                        : place->ops->write_close(writer->sink, whole);
        if (!good) {
            fail_writer(writer, place);
        }
    }
    writer->sink = NULL;
    buf_deinit(&writer->body);
    return !writer->failed;
}

/* ---- reading ---- */

/* What is wrong in the block, or the header, that begins at `offset`. */
static enum shard_step broken(struct shard_reader *reader, uint64_t offset, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
static enum shard_step broken(struct shard_reader *reader, uint64_t offset, const char *format, ...)
{
    char what[BACKUP_WHY_BYTES - 64];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(what, sizeof(what), format, arguments);
    va_end(arguments);
    (void)snprintf(reader->why, sizeof(reader->why), "at offset %" PRIu64 ": %s", offset, what);
    shard_reader_close(reader);
    return SHARD_FILE_BROKEN;
}

/* Reads `size` bytes behind reader->offset, and says how many there were; below 0: why is in the place. */
static int64_t read_bytes(struct shard_reader *reader, void *out, size_t size)
{
    int64_t got = reader->source->place->ops->read(reader->source, out, size);
    reader->offset += got > 0 ? (uint64_t)got : 0;
    return got;
}

/* True when all `size` bytes are there. */
static bool take(struct shard_reader *reader, uint64_t offset, void *out, size_t size)
{
    int64_t got = read_bytes(reader, out, size);
    if (got < 0) {
        (void)broken(reader, offset, "cannot read: %s", reader->source->place->why);
    } else if ((size_t)got < size) {
        (void)broken(reader, offset, "truncated data: the file ends at %" PRIu64,
                     reader->offset);
    }
    return reader->source != NULL;
}

static bool check_header(struct shard_reader *reader)
{
    uint8_t header[HEADER_BYTES];
    struct buf expected = {0};
    if (!take(reader, 0, header, sizeof(header))) {
        return false;
    }
    put_header(&reader->id, &expected);
    bool equal = bytes_equal(bytes_of(header, sizeof(header)), buf_view(&expected));
    buf_deinit(&expected);
    if (equal) {
        return true;
    }
    uint32_t format = load_u32(header + MAGIC_BYTES);
    uint32_t shard = load_u32(header + MAGIC_BYTES + 4);
    if (memcmp(header, magic, MAGIC_BYTES) != 0) {
        (void)broken(reader, 0, "not a backup shard file");
    } else if (crc32c_extend(0, header, HEADER_BYTES - 4) != load_u32(header + HEADER_BYTES - 4)) {
        (void)broken(reader, 0, "the header fails its checksum");
    } else if (format != BACKUP_FORMAT && format != BACKUP_FORMAT_CHANGES) {
        (void)broken(reader, 0,
                     "the file has format %" PRIu32 ", but this shardctl supports formats up to "
                     "%d",
                     format, BACKUP_FORMAT_CHANGES);
    } else if (shard != reader->id.shard) {
        (void)broken(reader, 0, "the file belongs to shard %" PRIu32, shard);
    } else if (load_u64(header + MAGIC_BYTES + 8) != reader->id.backup) {
        (void)broken(reader, 0, "the file belongs to another backup");
    } else {
        (void)broken(reader, 0, "the file contains %s, but the manifest says %s",
                     reader->id.changes ? "all rows" : "changes",
                     reader->id.changes ? "changes" : "all rows");
    }
    return false;
}

bool shard_reader_open(struct shard_reader *reader, struct place *place, const char *folder,
                       struct shard_file_id id)
{
    char name[BACKUP_NAME_BYTES_MAX];
    char path[BACKUP_PATH_BYTES_MAX];
    shard_file_name(id.shard, name);
    place_name(folder, name, path);
    *reader = (struct shard_reader){.source = place->ops->read_open(place, path), .id = id};
    if (reader->source == NULL) {
        memcpy(reader->why, place->why, sizeof(reader->why));
        return false;
    }
    return check_header(reader);
}

static enum shard_step end_file(struct shard_reader *reader, uint64_t offset)
{
    struct reader body = reader_of(buf_view(&reader->body));
    struct backup_sums sums = {0};
    sums.rows = get_varint(&body);
    sums.bytes = get_varint(&body);
    sums.sum = get_u64(&body);
    if (!reader_done(&body) ||
        (!backup_sums_equal(&sums, &reader->sums) && !MUTANT(backup_blocks_reordered))) {
        return broken(reader, offset, "the rows do not match the file's row count or checksum");
    }
    uint8_t more;
    uint64_t end = reader->offset;
    int64_t got = read_bytes(reader, &more, 1);
    if (got < 0) {
        return broken(reader, end, "cannot read: %s", reader->source->place->why);
    }
    if (got > 0) {
        return broken(reader, end, "unexpected data after the end marker");
    }
    shard_reader_close(reader);
    return SHARD_FILE_END;
}

/* The next block into reader->body; SHARD_FILE_ROW when it has rows. */
static enum shard_step next_block(struct shard_reader *reader)
{
    uint8_t header[BLOCK_HEADER_BYTES];
    uint64_t offset = reader->offset;
    if (!take(reader, offset, header, sizeof(header))) {
        return SHARD_FILE_BROKEN;
    }
    uint32_t size = load_u32(header);
    uint32_t rows = load_u32(header + 4);
    /* Before its checksum is known, its size need not be true. */
    if (size > BACKUP_BLOCK_BYTES && (size > ROW_BYTES_MAX || rows != 1)) {
        return broken(reader, offset, "the block has an invalid size");
    }
    buf_clear(&reader->body);
    if (!take(reader, offset, buf_reserve(&reader->body, size), size)) {
        return SHARD_FILE_BROKEN;
    }
    reader->body.size = size;
    if (block_crc(&reader->id, offset, rows, buf_view(&reader->body)) != load_u32(header + 8)) {
        return broken(reader, offset, "the block fails its checksum");
    }
    reader->at = 0;
    reader->rows_left = rows;
    return rows == 0 ? end_file(reader, offset) : SHARD_FILE_ROW;
}

enum shard_step shard_reader_next(struct shard_reader *reader, struct shard_row *row)
{
    if (reader->source == NULL) {
        return reader->why[0] != '\0' ? SHARD_FILE_BROKEN : SHARD_FILE_END;
    }
    if (reader->rows_left == 0) {
        enum shard_step step = next_block(reader);
        if (step != SHARD_FILE_ROW) {
            return step;
        }
    }
    struct reader body =
        reader_of(bytes_of(reader->body.data + reader->at, reader->body.size - reader->at));
    row->key = get_sized(&body, KEY_BYTES_MAX);
    row->version = get_varint(&body);
    row->ttl_ms = get_varint(&body);
    row->value = get_sized(&body, VALUE_BYTES_MAX);
    reader->rows_left--;
    reader->at = reader->body.size - reader_left(&body);
    if (body.failed || row->key.size == 0 || (reader->rows_left == 0 && reader_left(&body) > 0)) {
        return broken(reader, reader->offset - reader->body.size - BLOCK_HEADER_BYTES,
                      "the block's rows cannot be read");
    }
    reader->last = shard_row_sums(row);
    backup_sums_add(&reader->sums, &reader->last);
    return SHARD_FILE_ROW;
}

void shard_reader_close(struct shard_reader *reader)
{
    if (reader->source != NULL) {
        reader->source->place->ops->read_close(reader->source);
    }
    reader->source = NULL;
    buf_deinit(&reader->body);
}
