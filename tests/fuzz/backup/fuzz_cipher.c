/* Encrypted backup files. Random bytes would never pass authentication, so the input describes how a
 * file is written, and then how it is edited. The reader returns only a prefix of what was written.
 * It reaches the end exactly if the file is unchanged, and never reports truncation as corruption.
 *
 *   input   flags, size of each read, number of writes, the writes, the edits */
#include "fuzz/fuzz.h"

#include "backup/storage/file_cipher.h"
#include "base/crc32c.h"
#include "fuzz/backup/memory_place.h"

#include <string.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

const size_t fuzz_input_bytes_max = 256;

enum { FLAG_RENAMED = 1, FLAG_WRONG_KEY = 2, FLAG_NO_KEY = 4, FLAG_REPAIR_CRC = 8 };
enum { WRITE_SYNCED = 1, WRITE_LARGE = 2 }; /* a large write is about one full chunk */
enum edit { EDIT_FLIP, EDIT_TRUNCATE, EDIT_DELETE, EDIT_REPEAT, EDIT_INSERT, EDIT_KINDS };
enum { WRITES_MAX = 4, EDITS_MAX = 4, MARKS_MAX = WRITES_MAX + 3 };

struct file {
    struct buf content;
    struct buf stored;
    size_t marks[MARKS_MAX]; /* offsets in `stored` at which the header or a chunk begins or ends */
    uint32_t mark_count;
};

/* The key is the first letter of its file's name, repeated. */
bool __wrap_backup_key_read(const char *path, struct backup_key *out, char *why, size_t why_size);
bool __wrap_backup_key_read(const char *path, struct backup_key *out, char *why, size_t why_size)
{
    (void)why;
    (void)why_size;
    memset(out->bytes, path[0], sizeof(out->bytes));
    return true;
}

int __wrap_RAND_bytes(unsigned char *out, int size);
int __wrap_RAND_bytes(unsigned char *out, int size)
{
    memset(out, 7, (size_t)size);
    return 1;
}

static void write_file(struct reader *input, struct file *file)
{
    struct memory_place memory = memory_place_of(BYTES_EMPTY, &file->stored);
    struct place *place = place_cipher_open(&memory.place, "key", NULL, 0);
    struct place_sink *sink = place->ops->write_open(place, "full/rows");
    file->marks[file->mark_count++] = 0;
    file->marks[file->mark_count++] = CIPHER_HEADER_BYTES;
    for (uint32_t left = fuzz_choice(input, WRITES_MAX + 1); left > 0; left--) {
        uint32_t flags = get_u8(input);
        size_t size = 1U + get_u8(input);
        size += (flags & WRITE_LARGE) != 0 ? CIPHER_CHUNK_BYTES - 128 : 0;
        uint8_t *data = buf_reserve(&file->content, size);
        memset(data, (int)left, size);
        file->content.size += size;
        bool good = place->ops->write(sink, bytes_of(data, size)) &&
                    ((flags & WRITE_SYNCED) == 0 || place->ops->sync(sink));
        ASSERT(good);
        file->marks[file->mark_count++] = file->stored.size;
    }
    bool closed = place->ops->write_close(sink, true);
    ASSERT(closed);
    file->marks[file->mark_count++] = file->stored.size;
    place_close(place);
}

/* A mark plus a signed distance, limited to 0 .. size. */
static size_t take_offset(struct reader *input, const struct file *file, size_t size)
{
    int64_t offset = (int64_t)file->marks[fuzz_choice(input, file->mark_count)];
    offset += (int8_t)get_u8(input);
    return offset < 0 ? 0 : (size_t)offset < size ? (size_t)offset : size;
}

static void edit_file(struct reader *input, const struct file *file, struct buf *edited)
{
    uint32_t kind = fuzz_choice(input, EDIT_KINDS);
    size_t from = take_offset(input, file, edited->size);
    size_t to = take_offset(input, file, edited->size);
    to = to > from ? to : from;
    struct buf next = {0};
    buf_append(&next, edited->data, kind == EDIT_REPEAT ? to : from);
    if (kind == EDIT_INSERT) {
        buf_append_bytes(&next, fuzz_take(input, get_u8(input)));
    }
    size_t rest = kind == EDIT_TRUNCATE ? edited->size : kind == EDIT_DELETE ? to : from;
    if (rest < edited->size) {
        buf_append(&next, edited->data + rest, edited->size - rest);
    }
    if (kind == EDIT_FLIP && from < next.size) {
        next.data[from] ^= get_u8(input);
    }
    buf_deinit(edited);
    *edited = next;
}

/* Returns whether it reached the end. Unlike place_read_all, it keeps what it got before a failure. */
static bool read_file(struct place *place, const char *name, size_t read_bytes, struct buf *out)
{
    struct place_source *source = place->ops->read_open(place, name);
    if (source == NULL) {
        return false;
    }
    int64_t got = 0;
    do {
        got = place->ops->read(source, buf_reserve(out, read_bytes), read_bytes);
        out->size += got > 0 ? (size_t)got : 0;
    } while (got == (int64_t)read_bytes);
    ASSERT(got < 0 || out->size <= source->size);
    place->ops->read_close(source);
    return got >= 0;
}

static void check_file(const struct file *file, struct bytes edited, uint32_t flags,
                       size_t read_bytes)
{
    const char *key = (flags & FLAG_NO_KEY) != 0      ? NULL
                      : (flags & FLAG_WRONG_KEY) != 0 ? "wrong"
                                                      : "key";
    bool is_own = (flags & (FLAG_RENAMED | FLAG_WRONG_KEY)) == 0;
    struct memory_place memory = memory_place_of(edited, NULL);
    struct place *place = place_cipher_open(&memory.place, key, NULL, 0);
    struct buf content = {0};
    const char *name = (flags & FLAG_RENAMED) != 0 ? "full/other" : "copy/rows";
    bool is_complete = read_file(place, name, read_bytes, &content);
    ASSERT(is_complete == (place->why[0] == '\0'));
    if (key == NULL) {
        ASSERT(is_complete != bytes_has_prefix(edited, bytes_of_string(CIPHER_MAGIC)));
        ASSERT(is_complete ? bytes_equal(buf_view(&content), edited)
                           : place->fault == PLACE_FAULT_KEY);
    } else {
        ASSERT(is_complete == (is_own && bytes_equal(edited, buf_view(&file->stored))));
        ASSERT(bytes_has_prefix(buf_view(&file->content), buf_view(&content)));
        ASSERT(!is_complete || content.size == file->content.size);
        ASSERT(is_own || content.size == 0);
        if (is_own && !is_complete && bytes_has_prefix(buf_view(&file->stored), edited)) {
            ASSERT(place->fault == PLACE_FAULT_TRUNCATED || place->fault == PLACE_FAULT_UNCLOSED);
        }
    }
    buf_deinit(&content);
    place_close(place);
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    uint32_t flags = get_u8(&reader);
    size_t read_bytes = ((size_t)16 << fuzz_choice(&reader, 14)) - 1;
    struct file file = {0};
    struct buf edited = {0};
    write_file(&reader, &file);
    buf_append_bytes(&edited, buf_view(&file.stored));
    for (uint32_t i = 0; i < EDITS_MAX && reader_left(&reader) > 0; i++) {
        edit_file(&reader, &file, &edited);
    }
    if ((flags & FLAG_REPAIR_CRC) != 0 && edited.size >= CIPHER_HEADER_BYTES) {
        size_t covered = CIPHER_HEADER_BYTES - sizeof(uint32_t);
        store_u32(edited.data + covered, crc32c_extend(0, edited.data, covered));
    }
    check_file(&file, buf_view(&edited), flags, read_bytes);
    buf_deinit(&edited);
    buf_deinit(&file.stored);
    buf_deinit(&file.content);
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    /* An edit is its kind, two offsets (a mark and a distance each), and its data. */
    static const struct {
        uint8_t flags;
        uint8_t first_write;
        uint8_t edit_size;
        uint8_t edit[8];
    } seeds[] = {
        {0},
        {.first_write = WRITE_LARGE},
        {.flags = FLAG_RENAMED},
        {.flags = FLAG_WRONG_KEY},
        {.flags = FLAG_NO_KEY},
        {FLAG_REPAIR_CRC, WRITE_SYNCED, 6, {EDIT_FLIP, 0, CIPHER_MAGIC_BYTES, 0, 0, 3}},
        {0, WRITE_SYNCED, 6, {EDIT_FLIP, 2, CIPHER_PREFIX_BYTES, 0, 0, 1}},
        {0, WRITE_SYNCED, 5, {EDIT_TRUNCATE, 3}},
        {0, WRITE_SYNCED, 5, {EDIT_TRUNCATE, 2, 10}},
        {0, WRITE_SYNCED, 5, {EDIT_DELETE, 2, 0, 3}},
        {0, WRITE_SYNCED, 5, {EDIT_REPEAT, 1, 0, 2}},
        {0, WRITE_SYNCED, 7, {EDIT_INSERT, 4, 0, 0, 0, 1, 'x'}},
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    const uint8_t head[] = {seeds[index].flags, 1, 2, seeds[index].first_write, 127,
                            WRITE_SYNCED,       40};
    buf_append(out, head, sizeof(head));
    buf_append(out, seeds[index].edit, seeds[index].edit_size);
    return true;
}

/* NOLINTEND(bugprone-reserved-identifier) */
