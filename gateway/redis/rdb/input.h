/* The decoder's state, and the primitives of format.h. Invalid input does not return: it jumps back to
 * rdb__try. No length or count is trusted with memory before the bytes that it announces have arrived. */
#ifndef REDIS_RDB_INPUT_H
#define REDIS_RDB_INPUT_H

#include "gateway/redis/rdb/format.h"
#include "gateway/redis/rdb/payload.h"

#include <setjmp.h>

/* Each buffer keeps its contents until it is used again. */
enum rdb_buffer {
    RDB_BUFFER_KEY,
    RDB_BUFFER_NAME,
    RDB_BUFFER_VALUE,
    RDB_BUFFER_COMPRESSED,
    RDB_BUFFER_FINGERPRINTS,
    RDB_BUFFER_SHARED_FIELDS,
    RDB_BUFFER_WORDS,
    RDB_BUFFER_PENDING,
    RDB_BUFFER_COUNT,
};

struct rdb_input {
    const uint8_t *at;
    const uint8_t *end;
    /* Makes `size` bytes available, and may move them. NULL: there are no more. */
    void (*refill)(struct rdb_input *input, size_t size);
    struct tx *tx; /* provides scratch memory; NULL: the heap does */
    uint16_t version;
    bool skips_duplicate_check;
    /* A string above the limit then reads as empty, and the rest of its value is not visited. */
    bool skips_oversized;
    bool has_skipped;
    const char *omission; /* as rdb_reader_omission returns it */
    rdb_visit_fn visit;   /* or NULL */
    void *context;

    size_t fingerprint_count;
    const char *fault;
    jmp_buf *catcher;
    struct buf buffers[RDB_BUFFER_COUNT];
};

/* ---- input.c ---- */

/* False: `fault` says why the step failed. */
bool rdb__try(struct rdb_input *input, void (*step)(struct rdb_input *input));
_Noreturn void rdb__fail(struct rdb_input *input, const char *fault);
void rdb__deinit(struct rdb_input *input);

static inline void rdb__require(struct rdb_input *input, bool condition, const char *fault)
{
    if (!condition) {
        rdb__fail(input, fault);
    }
}

void rdb__work(const struct rdb_input *input, size_t amount); /* fiber_work in a transaction */
/* Appends `size` undefined bytes, and returns them. */
void *rdb__extend(struct rdb_input *input, struct buf *buffer, size_t size);
struct buf *rdb__empty_buffer(struct rdb_input *input, enum rdb_buffer name);

/* For a few bytes, which are valid until the next read. */
const uint8_t *rdb__take(struct rdb_input *input, size_t size);
uint8_t rdb__byte(struct rdb_input *input);
uint64_t rdb__length(struct rdb_input *input);
void rdb__skip_lengths(struct rdb_input *input, size_t count);
int64_t rdb__time(struct rdb_input *input);
int64_t
rdb__deadline(struct rdb_input *input); /* a time in which -1 means none; returns 0 for that */
struct bytes rdb__string(struct rdb_input *input, enum rdb_buffer name);
int64_t rdb__signed(const uint8_t *at, size_t size); /* little-endian, 1 to 8 bytes */

/* False: the current value already has this name in this scope. */
bool rdb__is_new_name(struct rdb_input *input, struct bytes name, uint64_t scope);
void rdb__emit(struct rdb_input *input, const struct rdb_element *element);

/* ---- value_decoder.c and stream_decoder.c ---- */

bool rdb__knows_version(uint16_t version);
enum object_type rdb__type(uint8_t encoding, uint16_t version); /* OBJECT_NONE: unknown */
void rdb__decode_value(struct rdb_input *input, uint8_t encoding);
void rdb__decode_stream(struct rdb_input *input, uint8_t encoding);

#endif
