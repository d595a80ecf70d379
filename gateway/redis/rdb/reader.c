/* The records of a file. The decoder reads from a window, and bytes enter the checksum when they leave
 * it. While a payload is read, its bytes stay in the window, so the reader can copy or reread them. */
#include "gateway/redis/rdb/reader.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/redis/rdb/input.h"
#include "gateway/redis/rdb/signature.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    READ_BYTES = 64 * 1024,
    ERROR_BYTES = 512,
    SHOWN_KEY_BYTES = 80,
    ELEMENT_OVERHEAD_BYTES = 8,
    FIRST_VERSION_WITHOUT_ZIPMAPS = 4,
    FIRST_VERSION_WITH_CHECKSUM = 5,
    MODULE_NAME_BYTES = 9,
    /* `redis-cli --rdb -` leaves the 40 hex digits that end a transfer, and shells add line breaks. */
    IGNORED_TAIL_BYTES_MAX = 42,
};

enum { MODULE_END, MODULE_SIGNED, MODULE_UNSIGNED, MODULE_FLOAT, MODULE_DOUBLE, MODULE_STRING };
enum { ARRAY_STRING, ARRAY_INTEGER, ARRAY_DOUBLE, ARRAY_SHORT_STRING };

struct rdb_reader {
    struct rdb_input input; /* first, so that a step can find the reader */
    struct rdb_source source;
    struct buf window;
    uint64_t window_offset;
    uint64_t checksum; /* of the bytes before the window */

    struct rdb_record record;
    bool has_unread_value;
    uint8_t encoding;
    char module_name[MODULE_NAME_BYTES];

    uint64_t payload_offset; /* 0 unless a payload is being read */
    size_t payload_bytes_max;
    size_t decoded_bytes;
    struct buf payload;

    char error[ERROR_BYTES];
};

static const char too_large[] = "the value is too large for a payload";

static struct rdb_reader *owner_of(struct rdb_input *input)
{
    return (struct rdb_reader *)input;
}

uint64_t rdb_reader_offset(const struct rdb_reader *reader)
{
    return reader->window_offset + (uint64_t)(reader->input.at - reader->window.data);
}

struct bytes rdb_reader_rest(const struct rdb_reader *reader)
{
    return bytes_of(reader->input.at, (size_t)(reader->input.end - reader->input.at));
}

/* ---- errors ---- */

const char *rdb_reader_error(const struct rdb_reader *reader)
{
    return reader->error;
}

__attribute__((format(printf, 2, 3))) static _Noreturn void refuse(struct rdb_reader *reader,
                                                                   const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(reader->error, sizeof(reader->error), format, arguments);
    va_end(arguments);
    rdb__fail(&reader->input, reader->error);
}

static void describe_corruption(struct rdb_reader *reader)
{
    char place[SHOWN_KEY_BYTES + 64] = "";
    if (reader->has_unread_value) {
        char shown[SHOWN_KEY_BYTES + 1] = "";
        struct bytes key = reader->record.key;
        for (size_t i = 0; i < min_of(key.size, SHOWN_KEY_BYTES); i++) {
            shown[i] = (char)(isprint(key.data[i]) ? key.data[i] : '?');
        }
        (void)snprintf(place, sizeof(place), ", in the key '%s' of database %" PRIu32, shown,
                       reader->record.db);
    }
    (void)snprintf(reader->error, sizeof(reader->error),
                   "the RDB file is invalid at offset %" PRIu64
                   "%s: %s; copy it again in binary mode, or save a new one",
                   rdb_reader_offset(reader), place, reader->input.fault);
}

static bool run_step(struct rdb_reader *reader, void (*step)(struct rdb_input *input),
                     rdb_visit_fn visit, void *context)
{
    struct rdb_input *input = &reader->input;
    input->visit = visit;
    input->context = context;
    if (reader->error[0] == '\0' && !rdb__try(input, step) && input->fault != reader->error &&
        input->fault != too_large) {
        describe_corruption(reader);
    }
    return reader->error[0] == '\0';
}

/* ---- the window ---- */

static void slide_window(struct rdb_reader *reader)
{
    struct buf *window = &reader->window;
    uint64_t offset = rdb_reader_offset(reader);
    size_t dropped =
        (reader->payload_offset != 0 ? reader->payload_offset : offset) - reader->window_offset;
    if (dropped > 0) {
        reader->checksum = rdb_checksum(reader->checksum, bytes_of(window->data, dropped));
        reader->window_offset += dropped;
        window->size -= dropped;
        memmove(window->data, window->data + dropped, window->size);
    }
    reader->input.end = buf_reserve(window, READ_BYTES);
    reader->input.at = window->data + (offset - reader->window_offset);
}

/* False: the source has ended before `size` bytes were available. */
static bool fill_window(struct rdb_reader *reader, size_t size)
{
    struct buf *window = &reader->window;
    while (rdb_reader_rest(reader).size < size) {
        slide_window(reader);
        ssize_t count =
            reader->source.read(reader->source.context, window->data + window->size, READ_BYTES);
        if (count > 0) {
            window->size += (size_t)count;
            reader->input.end += count;
        } else if (count == 0) {
            return false;
        } else if (errno != EINTR) {
            refuse(reader, "cannot read the RDB file at offset %" PRIu64 ": %s",
                   reader->window_offset + window->size, strerror(errno));
        }
    }
    return true;
}

static void limit_payload(struct rdb_reader *reader)
{
    uint64_t encoded_bytes = rdb_reader_offset(reader) - reader->payload_offset;
    rdb__require(&reader->input,
                 max_of(encoded_bytes, reader->decoded_bytes) <= reader->payload_bytes_max,
                 too_large);
}

static void refill(struct rdb_input *input, size_t size)
{
    struct rdb_reader *reader = owner_of(input);
    if (reader->payload_offset != 0) {
        limit_payload(reader);
    }
    if (!fill_window(reader, size)) {
        refuse(reader,
               "the RDB file is truncated: it ends at offset %" PRIu64
               ", in the record at offset %" PRIu64
               "; copy it again in binary mode, or save a new one",
               reader->window_offset + reader->window.size, reader->record.offset);
    }
}

struct rdb_reader *rdb_reader_create(struct rdb_source source)
{
    struct rdb_reader *reader = mem_calloc(1, sizeof(*reader));
    const uint8_t *start = buf_reserve(&reader->window, READ_BYTES);
    reader->input = (struct rdb_input){.at = start, .end = start, .refill = refill};
    reader->source = source;
    return reader;
}

void rdb_reader_destroy(struct rdb_reader *reader)
{
    if (reader != NULL) {
        rdb__deinit(&reader->input);
        buf_deinit(&reader->window);
        buf_deinit(&reader->payload);
        free(reader);
    }
}

/* ---- values ---- */

static void read_value(struct rdb_input *input)
{
    struct rdb_reader *reader = owner_of(input);
    ASSERT(reader->has_unread_value);
    input->skips_oversized = true;
    input->has_skipped = false;
    rdb__decode_value(input, reader->encoding);
    reader->has_unread_value = false;
}

bool rdb_reader_elements(struct rdb_reader *reader, rdb_visit_fn visit, void *context)
{
    return run_step(reader, read_value, visit, context);
}

bool rdb_reader_has_skipped(const struct rdb_reader *reader)
{
    return reader->input.has_skipped;
}

const char *rdb_reader_omission(const struct rdb_reader *reader)
{
    return reader->input.omission;
}

static void measure_element(void *context, const struct rdb_element *element)
{
    struct rdb_reader *reader = context;
    reader->decoded_bytes += ELEMENT_OVERHEAD_BYTES;
    if (element->kind == RDB_ITEM) {
        reader->decoded_bytes += element->item.name.size + element->item.value.size;
    }
    for (size_t i = 0; element->kind == RDB_STREAM_ENTRY && i < element->entry.word_count; i++) {
        reader->decoded_bytes += 1 + element->entry.words[i].size;
    }
    limit_payload(reader);
}

bool rdb_reader_payload(struct rdb_reader *reader, size_t size_max, struct bytes *payload)
{
    reader->payload_offset = rdb_reader_offset(reader);
    reader->payload_bytes_max = size_max;
    reader->decoded_bytes = 0;
    bool valid = rdb_reader_elements(reader, measure_element, reader);
    const uint8_t *start = reader->window.data + (reader->payload_offset - reader->window_offset);
    reader->payload_offset = 0;
    buf_clear(&reader->payload);
    /* RESTORE would refuse these. */
    reader->has_unread_value |= reader->decoded_bytes == 0 || reader->input.has_skipped;
    if (valid && reader->has_unread_value) {
        reader->input.at = start;
    } else if (valid) {
        put_u8(&reader->payload, reader->encoding);
        buf_append(&reader->payload, start, (size_t)(reader->input.at - start));
        rdb_payload_seal(&reader->payload, reader->input.version);
    }
    *payload = buf_view(&reader->payload);
    return valid;
}

static void skip_module_fields(struct rdb_input *input)
{
    for (uint64_t tag = rdb__length(input); tag != MODULE_END; tag = rdb__length(input)) {
        if (tag == MODULE_SIGNED || tag == MODULE_UNSIGNED) {
            (void)rdb__length(input);
        } else if (tag == MODULE_FLOAT || tag == MODULE_DOUBLE) {
            (void)rdb__take(input, tag == MODULE_FLOAT ? 4 : 8);
        } else {
            rdb__require(input, tag == MODULE_STRING, "a module's data has an unknown encoding");
            (void)rdb__string(input, RDB_BUFFER_VALUE);
        }
    }
}

/* A module's data starts with its type's name, in 6 bits per letter. */
static void skip_module_data(struct rdb_reader *reader)
{
    static const char letters[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    struct rdb_input *input = &reader->input;
    input->skips_oversized = true;
    uint64_t id = rdb__length(input);
    for (size_t i = 0; i < MODULE_NAME_BYTES; i++, id <<= 6) {
        reader->module_name[i] = letters[id >> (64 - 6)];
    }
    reader->record.text = bytes_of(reader->module_name, MODULE_NAME_BYTES);
    skip_module_fields(input);
}

/* Each class of metadata has a name of four bytes, and a module's fields. */
static void skip_key_metadata(struct rdb_input *input)
{
    for (uint64_t left = rdb__length(input); left > 0; left--) {
        (void)rdb__take(input, 4);
        skip_module_fields(input);
    }
    input->omission = "it is copied without the metadata that a module has attached to it";
}

/* An array has a count, an optional insert position, and elements with an index and a tag. */
static void skip_array(struct rdb_input *input)
{
    input->skips_oversized = true;
    uint64_t count = rdb__length(input);
    rdb__skip_lengths(input, rdb__length(input) != 0);
    for (; count > 0; count--) {
        rdb__skip_lengths(input, 1);
        uint64_t tag = rdb__length(input);
        if (tag == ARRAY_INTEGER || tag == ARRAY_DOUBLE) {
            (void)rdb__take(input, 8);
        } else {
            rdb__require(input, tag == ARRAY_STRING || tag == ARRAY_SHORT_STRING,
                         "an array's element has an unknown encoding");
            (void)rdb__string(input, RDB_BUFFER_VALUE);
        }
    }
}

/* ---- records ---- */

static void read_signature(struct rdb_reader *reader)
{
    (void)fill_window(reader, RDB_SIGNATURE_BYTES);
    uint16_t version = rdb__signature_version(rdb_reader_rest(reader));
    if (version == 0) {
        refuse(reader, "not an RDB file: %s", rdb__signature_advice(rdb_reader_rest(reader)));
    }
    if (!rdb__knows_version(version)) {
        refuse(
            reader,
            "RDB version %u is not supported, only those up to %d (Redis 8.8) and %d (Valkey 9); "
            "import from a running server with --from and --scan",
            version, RDB_VERSION_REDIS_8_8, RDB_VERSION_VALKEY_9);
    }
    reader->input.version = version;
    reader->input.at += RDB_SIGNATURE_BYTES;
}

static bool has_trailing_data(struct rdb_reader *reader)
{
    bool has_data = fill_window(reader, IGNORED_TAIL_BYTES_MAX + 1);
    for (const uint8_t *at = reader->input.at; !has_data && at < reader->input.end; at++) {
        has_data = !isxdigit(*at) && !isspace(*at);
    }
    return has_data;
}

static void read_end(struct rdb_reader *reader)
{
    struct rdb_input *input = &reader->input;
    if (input->version >= FIRST_VERSION_WITH_CHECKSUM) {
        slide_window(reader);
        uint64_t stored = load_u64(rdb__take(input, sizeof(stored)));
        /* With `rdbchecksum no`, Redis stores 0. */
        rdb__require(input, stored == 0 || stored == reader->checksum, "the checksum is wrong");
    }
    if (!reader->source.continues && has_trailing_data(reader)) {
        refuse(reader, "more data follows the end of the RDB file at offset %" PRIu64 "; %s",
               rdb_reader_offset(reader),
               *input->at == '*' ? RDB_ADVICE_FOR_AOF
                                 : "use each saved file separately and unchanged");
    }
}

static void read_aux(struct rdb_reader *reader)
{
    struct rdb_record *record = &reader->record;
    record->key = rdb__string(&reader->input, RDB_BUFFER_KEY);
    record->text = rdb__string(&reader->input, RDB_BUFFER_VALUE);
    if ((argument_is(record->key, "aof-preamble") || argument_is(record->key, "aof-base")) &&
        argument_is(record->text, "1") && !reader->source.continues) {
        refuse(reader, "the RDB data is only the start of an append-only file, and lacks the later "
                       "writes; " RDB_ADVICE_FOR_AOF);
    }
}

static void read_key(struct rdb_reader *reader, uint8_t encoding)
{
    struct rdb_input *input = &reader->input;
    if (encoding == RDB_HASH_ZIPMAP && input->version < FIRST_VERSION_WITHOUT_ZIPMAPS) {
        refuse(reader, "the RDB file has a hash in the format of Redis 2.4; load the file into "
                       "Redis 6 to 7.4, and save a new one");
    }
    reader->encoding = encoding;
    reader->record.type = rdb__type(encoding, input->version);
    rdb__require(input, reader->record.type != OBJECT_NONE, "a record has an unknown type");
    reader->record.key = rdb__string(input, RDB_BUFFER_KEY);
    reader->has_unread_value = true;
}

/* A job's name, and the ranges of slots that it brings to the node. A replica learns from the cluster
 * which slots the node owns, but the reader of a file cannot. */
static void skip_slot_import(struct rdb_reader *reader)
{
    if (!reader->source.continues) {
        refuse(reader,
               "the RDB file was saved during a slot migration, so some slots are incomplete; "
               "try again after the migration");
    }
    (void)rdb__string(&reader->input, RDB_BUFFER_NAME);
    for (uint64_t left = rdb__length(&reader->input); left > 0; left--) {
        rdb__skip_lengths(&reader->input, 2);
    }
}

/* Reads what only describes the following keys. False: `tag` starts a record instead. */
static bool read_attribute(struct rdb_input *input, uint8_t tag, struct rdb_record *record)
{
    switch (tag) {
    case RDB_OP_DATABASE: {
        uint64_t db = rdb__length(input);
        rdb__require(input, db <= INT32_MAX, "a database number is out of range");
        record->db = (uint32_t)db;
        return true;
    }
    case RDB_OP_DEADLINE_MS:
        record->expire_at_ms = rdb__deadline(input);
        return true;
    case RDB_OP_DEADLINE_S:
        record->expire_at_ms = 1000 * (int64_t)max_of(load_u32(rdb__take(input, 4)), 1);
        return true;
    case RDB_OP_FREQUENCY:
        (void)rdb__byte(input);
        return true;
    case RDB_OP_IDLE_TIME:
        rdb__skip_lengths(input, 1);
        return true;
    case RDB_OP_DATABASE_SIZES:
        rdb__skip_lengths(input, 2);
        return true;
    case RDB_OP_SLOT_SIZES:
        rdb__skip_lengths(input, 3);
        return true;
    case RDB_OP_KEY_METADATA: /* and RDB_OP_SLOT_IMPORT */
        if (input->version == RDB_VERSION_VALKEY_9) {
            skip_slot_import(owner_of(input));
        } else if (input->version >= RDB_VERSION_REDIS_8_6) {
            skip_key_metadata(input);
        }
        return input->version >= RDB_VERSION_REDIS_8_6;
    default:
        return false;
    }
}

static enum rdb_record_kind read_record(struct rdb_reader *reader, uint8_t tag)
{
    if (tag == RDB_ARRAY && reader->input.version == RDB_VERSION_REDIS_8_8) {
        reader->record.key = rdb__string(&reader->input, RDB_BUFFER_KEY);
        reader->record.text = bytes_of_string("array");
        skip_array(&reader->input);
        return RDB_FOREIGN_KEY;
    }
    switch (tag) {
    case RDB_OP_END:
        read_end(reader);
        return RDB_END;
    case RDB_OP_AUX:
        read_aux(reader);
        return RDB_AUX;
    case RDB_OP_FUNCTION:
        reader->record.text = rdb__string(&reader->input, RDB_BUFFER_VALUE);
        return RDB_FUNCTION;
    case RDB_OP_MODULE_DATA:
        skip_module_data(reader);
        return RDB_MODULE_DATA;
    case RDB_MODULE:
        reader->record.key = rdb__string(&reader->input, RDB_BUFFER_KEY);
        skip_module_data(reader);
        return RDB_FOREIGN_KEY;
    default:
        read_key(reader, tag);
        return RDB_KEY;
    }
}

static void advance(struct rdb_input *input)
{
    struct rdb_reader *reader = owner_of(input);
    struct rdb_record *record = &reader->record;
    if (input->version == 0) {
        read_signature(reader);
    } else if (reader->has_unread_value) {
        read_value(input);
    } else if (record->kind == RDB_END) {
        return;
    }
    input->skips_oversized = false;
    input->omission = NULL;
    *record = (struct rdb_record){.offset = rdb_reader_offset(reader), .db = record->db};
    uint8_t tag = rdb__byte(input);
    while (read_attribute(input, tag, record)) {
        tag = rdb__byte(input);
    }
    record->kind = read_record(reader, tag);
}

bool rdb_reader_next(struct rdb_reader *reader, struct rdb_record *record)
{
    bool valid = run_step(reader, advance, NULL, NULL);
    *record = reader->record;
    return valid;
}
