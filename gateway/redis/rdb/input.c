#include "gateway/redis/rdb/input.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/strings/value.h"
#include "proto/counter.h"

#include <lzf.h>
#include <string.h>
#include <xxhash.h>

enum {
    LZF_RATIO_MAX = 88, /* a reference of 3 bytes repeats at most 264 */
    OFFLOADED_BYTES_MIN = 512 * 1024,
    FINGERPRINT_SLOTS_MIN = 64,
    FILE_FINGERPRINTS_MAX = 1000 * 1000,
};

bool rdb__try(struct rdb_input *input, void (*step)(struct rdb_input *input))
{
    jmp_buf catcher;
    input->fault = NULL;
    input->catcher = &catcher;
    if (setjmp(catcher) == 0) {
        step(input);
    }
    input->catcher = NULL;
    return input->fault == NULL;
}

void rdb__fail(struct rdb_input *input, const char *fault)
{
    input->fault = fault;
    longjmp(*input->catcher, 1);
}

void rdb__work(const struct rdb_input *input, size_t amount)
{
    if (input->tx != NULL) {
        fiber_work(amount);
    }
}

void rdb__emit(struct rdb_input *input, const struct rdb_element *element)
{
    rdb__work(input, FIBER_ITEM_WORK);
    if (input->visit != NULL && !input->has_skipped) {
        input->visit(input->context, element);
    }
}

/* ---- memory ---- */

static void release(const struct rdb_input *input, struct buf *buffer)
{
    if (input->tx == NULL) {
        buf_deinit(buffer);
    }
}

void rdb__deinit(struct rdb_input *input)
{
    for (size_t i = 0; i < RDB_BUFFER_COUNT; i++) {
        release(input, &input->buffers[i]);
    }
}

void *rdb__extend(struct rdb_input *input, struct buf *buffer, size_t size)
{
    if (input->tx == NULL) {
        (void)buf_reserve(buffer, size);
    } else if (buffer->data == NULL || size > buffer->capacity - buffer->size) {
        buffer->capacity = max_of(buffer->size + size, 2 * buffer->capacity);
        uint8_t *data = tx_scratch(input->tx, buffer->capacity, 1);
        buffer->data = buffer->data != NULL ? memcpy(data, buffer->data, buffer->size) : data;
    }
    buffer->size += size;
    return buffer->data + buffer->size - size;
}

struct buf *rdb__empty_buffer(struct rdb_input *input, enum rdb_buffer name)
{
    input->buffers[name].size = 0;
    return &input->buffers[name];
}

/* ---- numbers ---- */

const uint8_t *rdb__take(struct rdb_input *input, size_t size)
{
    if (size > (size_t)(input->end - input->at)) {
        rdb__require(input, input->refill != NULL, "the value is incomplete");
        input->refill(input, size);
    }
    input->at += size;
    return input->at - size;
}

uint8_t rdb__byte(struct rdb_input *input)
{
    return *rdb__take(input, 1);
}

static uint64_t finish_length(struct rdb_input *input, uint8_t first)
{
    if (first < RDB_LENGTH_14) {
        return first;
    }
    if (first < RDB_LENGTH_32) {
        return (uint64_t)(first - RDB_LENGTH_14) << 8 | rdb__byte(input);
    }
    rdb__require(input, first <= RDB_LENGTH_64, "a length has an unknown encoding");
    return first == RDB_LENGTH_32 ? load_u32_be(rdb__take(input, 4))
                                  : load_u64_be(rdb__take(input, 8));
}

uint64_t rdb__length(struct rdb_input *input)
{
    return finish_length(input, rdb__byte(input));
}

int64_t rdb__signed(const uint8_t *at, size_t size)
{
    uint64_t bits = at[size - 1] > INT8_MAX ? UINT64_MAX : 0;
    while (size > 0) {
        bits = bits << 8 | at[--size];
    }
    return (int64_t)bits;
}

void rdb__skip_lengths(struct rdb_input *input, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        (void)rdb__length(input);
    }
}

int64_t rdb__time(struct rdb_input *input)
{
    return (int64_t)load_u64(rdb__take(input, 8));
}

int64_t rdb__deadline(struct rdb_input *input)
{
    int64_t time_ms = rdb__time(input);
    if (time_ms == -1) {
        return 0;
    }
    return time_ms > 0 ? time_ms : 1;
}

/* ---- strings ---- */

static struct bytes skip_oversized(struct rdb_input *input, uint64_t stored_size)
{
    rdb__require(input, input->skips_oversized, "a string exceeds the limit of 512 MiB");
    input->has_skipped = true;
    while (stored_size > 0) {
        size_t part = min_of(stored_size, max_of((size_t)(input->end - input->at), 1));
        (void)rdb__take(input, part);
        stored_size -= part;
    }
    return bytes_of("", 0);
}

static struct bytes plain_string(struct rdb_input *input, uint64_t size, enum rdb_buffer name)
{
    if (size > STRING_BYTES_MAX) {
        return skip_oversized(input, size);
    }
    if (input->refill == NULL || size == 0) {
        return bytes_of(size > 0 ? rdb__take(input, size) : (const uint8_t *)"", size);
    }
    struct buf *copy = rdb__empty_buffer(input, name);
    while (copy->size < size) {
        size_t part = min_of(size - copy->size, max_of((size_t)(input->end - input->at), 1));
        const uint8_t *from = rdb__take(input, part);
        memcpy(rdb__extend(input, copy, part), from, part);
    }
    return buf_view(copy);
}

struct decompression {
    struct bytes from;
    uint8_t *to;
    unsigned size; /* the expected one, and then the actual one */
};

static void decompress(void *context)
{
    struct decompression *job = context;
    job->size = lzf_decompress(job->from.data, (unsigned)job->from.size, job->to, job->size);
}

static struct bytes compressed_string(struct rdb_input *input, enum rdb_buffer name)
{
    static const char fault[] = "a compressed string is invalid";
    uint64_t stored_size = rdb__length(input);
    uint64_t size = rdb__length(input);
    if (max_of(size, stored_size) > STRING_BYTES_MAX) {
        rdb__require(input, size / LZF_RATIO_MAX <= stored_size, fault);
        return skip_oversized(input, stored_size);
    }
    struct decompression job = {.from = plain_string(input, stored_size, RDB_BUFFER_COMPRESSED),
                                .size = (unsigned)size};
    rdb__require(input, size > 0 && size <= stored_size * LZF_RATIO_MAX, fault);
    job.to = rdb__extend(input, rdb__empty_buffer(input, name), size);
    if (input->tx != NULL && size >= OFFLOADED_BYTES_MIN && fiber_current() != NULL) {
        fiber_offload(decompress, &job);
    } else {
        decompress(&job);
    }
    rdb__work(input, size);
    rdb__require(input, job.size == size, fault);
    return bytes_of(job.to, size);
}

struct bytes rdb__string(struct rdb_input *input, enum rdb_buffer name)
{
    uint8_t first = rdb__byte(input);
    if (first == RDB_STRING_LZF) {
        return compressed_string(input, name);
    }
    if (first < RDB_STRING_INT_8 || first > RDB_STRING_INT_32) {
        return plain_string(input, finish_length(input, first), name);
    }
    size_t size = (size_t)1 << (first - RDB_STRING_INT_8);
    int64_t number = rdb__signed(rdb__take(input, size), size);
    return counter_format(number,
                          rdb__extend(input, rdb__empty_buffer(input, name), COUNTER_BYTES_MAX));
}

/* ---- duplicates: an open-addressing table of the names' 128-bit hashes ---- */

/* Returns the fingerprint's slot, or the free one where it belongs. `high64` is odd, or 0 if free. */
static XXH128_hash_t *find_slot(const struct buf *table, XXH128_hash_t fingerprint)
{
    XXH128_hash_t *slots = (void *)table->data;
    size_t mask = table->size / sizeof(*slots) - 1;
    size_t index = fingerprint.low64 & mask;
    while (slots[index].high64 != 0 &&
           (slots[index].high64 != fingerprint.high64 || slots[index].low64 != fingerprint.low64)) {
        index = (index + fingerprint.high64) & mask;
    }
    return &slots[index];
}

static void clear_table(struct rdb_input *input, struct buf *table, size_t size)
{
    table->size = 0;
    void *slots = rdb__extend(input, table, size);
    if (input->tx != NULL) {
        fiber_fill(slots, 0, size);
    } else {
        memset(slots, 0, size);
    }
}

static void grow_table(struct rdb_input *input, struct buf *table)
{
    struct buf larger = {0};
    clear_table(input, &larger, 2 * table->size);
    const XXH128_hash_t *slots = (void *)table->data;
    for (size_t i = 0; i < table->size / sizeof(*slots); i++) {
        if (slots[i].high64 != 0) {
            rdb__work(input, FIBER_ITEM_WORK);
            *find_slot(&larger, slots[i]) = slots[i];
        }
    }
    release(input, table);
    *table = larger;
}

bool rdb__is_new_name(struct rdb_input *input, struct bytes name, uint64_t scope)
{
    if (input->skips_duplicate_check || input->has_skipped) {
        return true;
    }
    rdb__work(input, name.size);
    XXH128_hash_t fingerprint = XXH3_128bits(name.data, name.size);
    fingerprint.low64 += scope;
    fingerprint.high64 |= 1;
    struct buf *table = &input->buffers[RDB_BUFFER_FINGERPRINTS];
    if (input->fingerprint_count == 0) {
        clear_table(input, table, FINGERPRINT_SLOTS_MIN * sizeof(fingerprint));
    } else if (2 * input->fingerprint_count * sizeof(fingerprint) > table->size) {
        grow_table(input, table);
    }
    XXH128_hash_t *slot = find_slot(table, fingerprint);
    bool is_new = slot->high64 == 0;
    if (is_new && (input->refill == NULL || input->fingerprint_count < FILE_FINGERPRINTS_MAX)) {
        *slot = fingerprint;
        input->fingerprint_count++;
    }
    return is_new;
}
