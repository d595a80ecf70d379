#include "gateway/redis/commands/hyperloglog/sketch.h"

#include "base/assert.h"
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"

#include <string.h>

enum {
    ENCODING_AT = 4,
    COUNT_AT = 8,
    REGISTER_BITS = 6,
    DENSE_BYTES = SKETCH_HEADER_BYTES + SKETCH_REGISTERS * REGISTER_BITS / 8,
    TAG_VALUE = 0x80,
    TAG_LONG = 0x40,
    SHORT_ZEROS_MAX = 64,
    RUN_VALUE_MAX = 32,
    RUN_LENGTH_MAX = 4,
    JOIN_ATTEMPTS = 5, /* after each change; another number would give other bytes than Redis's */
};

static const uint8_t empty[] = {'H',  'Y', 'L', 'L', 1, [SKETCH_HEADER_BYTES - 1] = 0x80,
                                0x7f, 0xff};

void sketch_clear(struct sketch *sketch)
{
    memcpy(sketch->data, empty, sizeof(empty));
    sketch->size = sizeof(empty);
}

bool sketch_is_sparse(const struct sketch *sketch)
{
    return sketch->data[ENCODING_AT] == 1;
}

bool sketch_has_header(const struct sketch *sketch)
{
    return sketch->size >= SKETCH_HEADER_BYTES && memcmp(sketch->data, empty, ENCODING_AT) == 0 &&
           (sketch_is_sparse(sketch) ||
            (sketch->data[ENCODING_AT] == 0 && sketch->size == DENSE_BYTES));
}

int64_t sketch_cached_count(const struct sketch *sketch)
{
    return (int64_t)load_u64(sketch->data + COUNT_AT);
}

void sketch_cache_count(struct sketch *sketch, int64_t count)
{
    store_u64(sketch->data + COUNT_AT, (uint64_t)count);
}

static void mark_count_stale(struct sketch *sketch)
{
    sketch->data[SKETCH_HEADER_BYTES - 1] |= 0x80;
}

/* ---- the dense form, where each group of three bytes holds four registers ---- */

static size_t group_offset(uint32_t index)
{
    return SKETCH_HEADER_BYTES + (size_t)(index / 4) * 3;
}

static uint8_t dense_value(const struct sketch *sketch, uint32_t index)
{
    const uint8_t *group = sketch->data + group_offset(index);
    return (group[0] | group[1] << 8 | group[2] << 16) >> (index % 4 * REGISTER_BITS) & 0x3f;
}

static bool raise_dense(struct sketch *sketch, struct sketch_update update)
{
    uint8_t old = dense_value(sketch, update.index);
    if (update.value <= old) {
        return false;
    }
    uint32_t flipped = (uint32_t)(old ^ update.value) << (update.index % 4 * REGISTER_BITS);
    for (size_t at = group_offset(update.index); flipped != 0; flipped >>= 8) {
        sketch->data[at++] ^= (uint8_t)flipped;
    }
    return true;
}

void sketch_make_dense(struct sketch *sketch)
{
    if (!sketch_is_sparse(sketch)) {
        return;
    }
    struct sketch_registers registers = {0};
    sketch_collect(&registers, sketch);
    sketch->data[ENCODING_AT] = 0;
    sketch->size = DENSE_BYTES;
    memset(sketch->data + SKETCH_HEADER_BYTES, 0, DENSE_BYTES - SKETCH_HEADER_BYTES);
    for (uint32_t i = 0; i < SKETCH_REGISTERS; i++) {
        raise_dense(sketch, (struct sketch_update){i, registers.values[i]});
    }
}

/* ---- the sparse form ---- */

static inline bool advance(const struct sketch *sketch, struct sketch_run *run)
{
    size_t at = run->offset != 0 ? run->offset + run->size : SKETCH_HEADER_BYTES;
    if (at >= sketch->size) {
        return false;
    }
    uint32_t code = sketch->data[at];
    struct sketch_run next = {at, 1, run->first + run->length, code + 1, 0};
    if (code >= TAG_VALUE) {
        next.value = (uint8_t)((code - TAG_VALUE) / RUN_LENGTH_MAX + 1);
        next.length = code % RUN_LENGTH_MAX + 1;
    } else if (code >= TAG_LONG) {
        if (at + 1 == sketch->size) {
            return false;
        }
        next.size = 2;
        next.length = ((code - TAG_LONG) << 8 | sketch->data[at + 1]) + 1;
    }
    *run = next;
    return true;
}

bool sketch_next_run(const struct sketch *sketch, struct sketch_run *run)
{
    return advance(sketch, run);
}

bool sketch_is_intact(const struct sketch *sketch)
{
    if (!sketch_is_sparse(sketch)) {
        return true;
    }
    fiber_work(sketch->size);
    for (struct sketch_run run = {0}; advance(sketch, &run);) {
        if (run.offset + run.size == sketch->size) {
            return run.first + run.length == SKETCH_REGISTERS;
        }
    }
    return false;
}

/* The encoding of up to three runs. */
struct patch {
    uint8_t data[6];
    size_t size;
};

static void add_run(struct patch *patch, uint8_t value, uint32_t length)
{
    if (length == 0) {
        return;
    }
    uint32_t code = length - 1;
    if (value > 0) {
        code += TAG_VALUE + (value - 1U) * RUN_LENGTH_MAX;
    } else if (length > SHORT_ZEROS_MAX) {
        patch->data[patch->size++] = (uint8_t)(TAG_LONG + (code >> 8));
    }
    patch->data[patch->size++] = (uint8_t)code;
}

static void replace_run(struct sketch *sketch, struct sketch_run run, const struct patch *patch)
{
    uint8_t *at = sketch->data + run.offset;
    size_t tail_bytes = sketch->size - run.offset - run.size;
    sketch->size = run.offset + patch->size + tail_bytes;
    ASSERT_CMP(sketch->size, <=, SKETCH_BYTES_MAX);
    memmove(at + patch->size, at + run.size, tail_bytes);
    memcpy(at, patch->data, patch->size);
}

/* Joins equal neighbors among the first runs after `run`. */
static void join_runs_after(struct sketch *sketch, struct sketch_run run)
{
    advance(sketch, &run);
    for (size_t i = 0; i < JOIN_ATTEMPTS; i++) {
        struct sketch_run next = run;
        if (!advance(sketch, &next)) {
            return;
        }
        if (run.value == 0 || next.value != run.value ||
            run.length + next.length > RUN_LENGTH_MAX) {
            run = next;
            continue;
        }
        run.length += next.length;
        sketch->data[run.offset] += (uint8_t)next.length;
        replace_run(sketch, next, &(struct patch){0});
    }
}

/* The search begins after `start`, which is zeroed or comes from a call for a lower register. */
static bool raise_sparse(struct sketch *sketch, struct sketch_update update,
                         struct sketch_run *start)
{
    struct sketch_run run = *start;
    struct sketch_run gap = *start; /* an empty run before the predecessor of `run` */
    while (advance(sketch, &run) && run.first + run.length <= update.index) {
        gap = (struct sketch_run){.offset = run.offset, .first = run.first};
    }
    fiber_work(FIBER_ITEM_WORK + 4 * (run.offset - start->offset));
    /* A join can extend the predecessor over the next register, unless it consists of zeros. */
    if (gap.offset != 0 && sketch->data[gap.offset] < TAG_VALUE) {
        *start = gap;
    }
    if (update.value <= run.value) {
        return false;
    }
    struct patch patch = {0};
    add_run(&patch, run.value, update.index - run.first);
    add_run(&patch, update.value, 1);
    add_run(&patch, run.value, run.first + run.length - 1 - update.index);
    if (update.value > RUN_VALUE_MAX ||
        (patch.size > run.size &&
         sketch->size + patch.size - run.size > sketch->sparse_bytes_max)) {
        sketch_make_dense(sketch);
        return raise_dense(sketch, update);
    }
    replace_run(sketch, run, &patch);
    join_runs_after(sketch, gap);
    return true;
}

/* ---- either form ---- */

static bool raise_register(struct sketch *sketch, struct sketch_update update,
                           struct sketch_run *start)
{
    return sketch_is_sparse(sketch) ? raise_sparse(sketch, update, start)
                                    : raise_dense(sketch, update);
}

bool sketch_add(struct sketch *sketch, struct bytes element)
{
    fiber_work(FIBER_ITEM_WORK);
    bool changed = raise_register(sketch, sketch_update_of(element), &(struct sketch_run){0});
    if (changed) {
        mark_count_stale(sketch);
    }
    return changed;
}

void sketch_merge(struct sketch *to, const struct sketch_registers *from)
{
    struct sketch_run start = {0};
    fiber_work(SKETCH_REGISTERS);
    for (uint32_t i = 0; i < SKETCH_REGISTERS; i++) {
        if (from->values[i] > 0) {
            raise_register(to, (struct sketch_update){i, from->values[i]}, &start);
        }
    }
    mark_count_stale(to);
}

static void collect(struct sketch_registers *to, uint32_t index, uint8_t value)
{
    to->values[index] = value > to->values[index] ? value : to->values[index];
}

void sketch_collect(struct sketch_registers *to, const struct sketch *from)
{
    fiber_work(4 * from->size);
    if (!sketch_is_sparse(from)) {
        for (uint32_t i = 0; i < SKETCH_REGISTERS; i++) {
            collect(to, i, dense_value(from, i));
        }
        return;
    }
    for (struct sketch_run run = {0}; advance(from, &run);) {
        for (uint32_t i = 0; run.value > 0 && i < run.length; i++) {
            collect(to, run.first + i, run.value);
        }
    }
}
