/* See runs.h. */
#include "mapreduce/runs.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/containers/array.h"
#include "base/containers/key_merge.h"
#include "base/crc32c.h"
#include "base/vfs/fd_read.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RUN_MAGIC = 0x31524d53,
    PART_INDEX_BYTES = 12,
    RUN_END_BYTES = 8,
    GATHERED_BYTES = 64 * 1024,
};

/* ---- writing ---- */

/* Rows are small, so they are gathered: a checksum of a few bytes costs as much as one of many. */
struct output {
    FILE *file;
    struct buf gathered;
    uint32_t sum; /* of the part */
};

static void write_gathered(struct output *output)
{
    output->sum = crc32c_extend(output->sum, output->gathered.data, output->gathered.size);
    (void)fwrite_unlocked(output->gathered.data, 1, output->gathered.size, output->file);
    buf_clear(&output->gathered);
}

static void put_sized_u32(struct output *output, uint32_t size, struct bytes bytes)
{
    uint8_t *at = buf_reserve(&output->gathered, sizeof(size) + bytes.size);
    store_u32(at, size);
    if (bytes.size > 0) {
        memcpy(at + sizeof(size), bytes.data, bytes.size);
    }
    output->gathered.size += sizeof(size) + bytes.size;
}

static void write_group(struct output *output, const struct group *group)
{
    struct groups_cursor at = {0};
    struct bytes value;
    put_sized_u32(output, (uint32_t)group->key.size, group->key);
    while (groups_next_value(group, &at, &value)) {
        put_sized_u32(output, (uint32_t)value.size + 1, value);
        if (output->gathered.size >= GATHERED_BYTES) {
            write_gathered(output);
        }
    }
    put_sized_u32(output, 0, BYTES_EMPTY);
}

static void write_index(FILE *file, struct buf *index, uint32_t parts)
{
    put_u32(index, parts);
    put_u32(index, RUN_MAGIC);
    (void)fwrite(index->data, 1, index->size, file);
    buf_deinit(index);
}

void run_write(FILE *file, const struct group *sorted, size_t count, struct run_parts parts)
{
    struct output output = {.file = file};
    struct buf index = {0};
    size_t at = 0, end = count;
    while (at < end) { /* the first of these parts */
        size_t middle = at + (end - at) / 2;
        at = sorted[middle].part < parts.first ? middle + 1 : at;
        end = sorted[middle].part < parts.first ? end : middle;
    }
    for (uint32_t part = parts.first; part < parts.first + parts.count; part++) {
        output.sum = 0;
        for (; at < count && sorted[at].part == part; at++) {
            write_group(&output, &sorted[at]);
        }
        write_gathered(&output);
        put_u64(&index, (uint64_t)ftello(file));
        put_u32(&index, output.sum);
    }
    buf_deinit(&output.gathered);
    write_index(file, &index, parts.count);
}

void run_write_end(FILE *file, const struct run_extent *part)
{
    struct buf index = {0};
    put_u64(&index, part->to - part->from);
    put_u32(&index, part->sum);
    write_index(file, &index, 1);
}

/* ---- finding a part ---- */

int run_locate(int fd, uint32_t part, struct run_extent *out)
{
    struct stat stat;
    uint8_t end[RUN_END_BYTES], entries[2 * PART_INDEX_BYTES] = {0};
    if (fstat(fd, &stat) != 0) {
        return ERR_IO;
    }
    uint64_t size = (uint64_t)stat.st_size;
    int error =
        size < sizeof(end) ? ERR_CORRUPT : fd_read_at(fd, size - sizeof(end), end, sizeof(end));
    if (error != 0) {
        return error;
    }
    uint32_t parts = load_u32(end);
    if (parts <= part || load_u32(end + 4) != RUN_MAGIC ||
        (size - RUN_END_BYTES) / PART_INDEX_BYTES < parts) {
        return ERR_CORRUPT;
    }
    uint64_t index = size - RUN_END_BYTES - (uint64_t)parts * PART_INDEX_BYTES;
    /* The entry before it says where it begins; the first one begins at 0. */
    size_t known = part > 0 ? 2 * PART_INDEX_BYTES : PART_INDEX_BYTES;
    error = fd_read_at(fd, index + (uint64_t)(part + 1) * PART_INDEX_BYTES - known,
                       entries + sizeof(entries) - known, known);
    *out = (struct run_extent){load_u64(entries), load_u64(entries + PART_INDEX_BYTES),
                               load_u32(entries + PART_INDEX_BYTES + 8)};
    return error != 0 ? error : out->from > out->to || out->to > index ? ERR_CORRUPT : 0;
}

/* ---- merging ---- */

struct run {
    struct key_cursor cursor;
    uint8_t *mapped;
    size_t mapped_size;
    struct reader reader;
    const uint8_t *summed; /* up to here the checksum has been made */
    uint32_t sum, wanted_sum;
    bool in_values; /* the key's values are not all read */
};

struct merge {
    ARRAY(struct run) runs;
    struct key_merge order;
    struct bytes key; /* the one whose values are given; in the memory of a run */
    bool started;
    uint64_t bytes;
    int error;
    size_t damaged; /* with an error: the run */
};

struct merge *merge_create(void)
{
    return mem_calloc(1, sizeof(struct merge));
}

void merge_destroy(struct merge *merge)
{
    if (merge == NULL) {
        return;
    }
    for (size_t i = 0; i < merge->runs.count; i++) {
        (void)munmap(merge->runs.items[i].mapped, merge->runs.items[i].mapped_size);
    }
    ARRAY_DEINIT(&merge->runs);
    key_merge_deinit(&merge->order);
    free(merge);
}

int merge_add(struct merge *merge, int fd, uint32_t part)
{
    ASSERT(!merge->started);
    struct run_extent extent;
    int error = run_locate(fd, part, &extent);
    if (error != 0) {
        return error;
    }
    struct run run = {.mapped_size = (size_t)extent.to + 1, .cursor.rank = merge->runs.count};
    run.mapped = mmap(NULL, run.mapped_size, PROT_READ, MAP_SHARED, fd, 0);
    if (run.mapped == MAP_FAILED) {
        return ERR_IO;
    }
    run.wanted_sum = extent.sum;
    run.reader = reader_of(bytes_of(run.mapped + extent.from, extent.to - extent.from));
    run.summed = run.reader.at;
    ARRAY_PUSH(&merge->runs, run);
    merge->bytes += reader_left(&run.reader);
    return 0;
}

uint64_t merge_bytes(const struct merge *merge)
{
    return merge->bytes;
}

uint64_t merge_bytes_read(const struct merge *merge)
{
    uint64_t left = 0;
    for (size_t i = 0; i < merge->runs.count; i++) {
        left += reader_left(&merge->runs.items[i].reader);
    }
    return merge->bytes - left;
}

int merge_error(const struct merge *merge, size_t *which)
{
    *which = merge->damaged;
    return merge->error;
}

static void note_damage(struct merge *merge, const struct run *run)
{
    merge->error = ERR_CORRUPT;
    merge->damaged = run->cursor.rank;
}

static void check_sum(struct merge *merge, struct run *run)
{
    run->sum = crc32c_extend(run->sum, run->summed, (size_t)(run->reader.at - run->summed));
    run->summed = run->reader.at;
    if (reader_left(&run->reader) == 0 && run->sum != run->wanted_sum) {
        note_damage(merge, run);
    }
}

/* False: the key has no other value in this run. */
static bool next_value(struct merge *merge, struct run *run, struct bytes *value)
{
    uint32_t size = run->in_values ? get_u32(&run->reader) : 0;
    if (size == 0) {
        run->in_values = false;
        if (run->reader.failed) {
            note_damage(merge, run);
        }
        return false;
    }
    *value = get_bytes(&run->reader, size - 1);
    if (run->reader.failed) {
        run->in_values = false;
        note_damage(merge, run);
    }
    return run->in_values;
}

/* Behind all values of its key. False: the run has no other. */
static bool next_key(struct merge *merge, struct run *run)
{
    struct bytes unused;
    while (next_value(merge, run, &unused)) {
    }
    check_sum(merge, run);
    if (merge->error != 0 || reader_left(&run->reader) == 0) {
        return false;
    }
    run->cursor.key = get_bytes(&run->reader, get_u32(&run->reader));
    run->in_values = !run->reader.failed;
    if (run->reader.failed) {
        note_damage(merge, run);
    }
    return run->in_values;
}

static void start(struct merge *merge)
{
    merge->started = true;
    key_merge_init(&merge->order);
    for (size_t i = 0; i < merge->runs.count; i++) {
        if (next_key(merge, &merge->runs.items[i])) {
            key_merge_add(&merge->order, &merge->runs.items[i].cursor);
        }
    }
}

/* The first run that is still at the current key, or NULL. */
static struct run *run_at_key(const struct merge *merge)
{
    struct run *run = key_merge_first(&merge->order);
    return merge->error == 0 && run != NULL && bytes_equal(run->cursor.key, merge->key) ? run : NULL;
}

bool merge_next_key(struct merge *merge, struct bytes *key)
{
    struct run *run;
    if (!merge->started) {
        start(merge);
    } else {
        while ((run = run_at_key(merge)) != NULL) {
            key_merge_advanced(&merge->order, next_key(merge, run));
        }
    }
    run = key_merge_first(&merge->order);
    if (merge->error != 0 || run == NULL) {
        return false;
    }
    *key = merge->key = run->cursor.key;
    return true;
}

bool merge_next_value(struct merge *merge, struct bytes *value)
{
    struct run *run;
    while ((run = run_at_key(merge)) != NULL) {
        if (next_value(merge, run, value)) {
            return true;
        }
        key_merge_advanced(&merge->order, next_key(merge, run));
    }
    return false;
}
