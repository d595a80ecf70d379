/* A HyperLogLog sketch in Redis's byte format, which clients can read and write as a string.
 *
 *   header  "HYLL"; u8 1 if it is sparse; 3 unused bytes; u64 cached count, stale if bit 63 is set
 *   dense   the registers, 6 bits each, lowest bits first
 *   sparse  runs of equal registers; each length L and value V is stored minus 1:
 *             00LLLLLL            up to 64 zeros
 *             01LLLLLL LLLLLLLL   any number of zeros
 *             1VVVVVLL            up to 4 registers with a value up to 32
 *
 * The same registers have many sparse forms. An import compares bytes, so each change must
 * produce the form that Redis produces. Long computations call fiber_work. */
#ifndef REDIS_COMMANDS_HYPERLOGLOG_SKETCH_H
#define REDIS_COMMANDS_HYPERLOGLOG_SKETCH_H

#include "base/bytes.h"

enum {
    SKETCH_REGISTERS = 16384,
    SKETCH_HEADER_BYTES = 16,
    SKETCH_BYTES_MAX = SKETCH_HEADER_BYTES + 2 * SKETCH_REGISTERS,
};

struct sketch_run {
    size_t offset; /* of its encoding, which has `size` bytes */
    size_t size;
    uint32_t first; /* register */
    uint32_t length;
    uint8_t value;
};

struct sketch {
    size_t sparse_bytes_max; /* it becomes dense instead of growing beyond this size */
    size_t size;
    uint8_t data[SKETCH_BYTES_MAX + 1]; /* a value that was cut to fit is thus corrupt */
};

struct sketch_registers {
    uint8_t values[SKETCH_REGISTERS];
};

void sketch_clear(struct sketch *sketch);
/* Any bytes are safe. */
bool sketch_has_header(const struct sketch *sketch);

/* ---- for a sketch with a header ---- */

bool sketch_is_sparse(const struct sketch *sketch);
bool sketch_is_intact(const struct sketch *sketch);
/* `run` starts zeroed. False: the sparse sketch has no further complete run. */
bool sketch_next_run(const struct sketch *sketch, struct sketch_run *run);
int64_t sketch_cached_count(const struct sketch *sketch); /* negative: it is stale */
void sketch_cache_count(struct sketch *sketch, int64_t count);

/* ---- for an intact sketch ---- */

bool sketch_add(struct sketch *sketch, struct bytes element); /* true: it has changed */
/* These two raise each register of `to` to its value in `from`. */
void sketch_collect(struct sketch_registers *to, const struct sketch *from);
void sketch_merge(struct sketch *to, const struct sketch_registers *from);
void sketch_make_dense(struct sketch *sketch);

/* ---- estimator.c ---- */

struct sketch_update {
    uint32_t index;
    uint8_t value;
};
struct sketch_update sketch_update_of(struct bytes element);
int64_t sketch_estimate(const struct sketch_registers *registers);

#endif
