/* HyperLogLog strings. The input is a u16 limit of the sparse form, a u64 seed, and the string. */
#include "fuzz.h"
#include "gateway/redis/commands/hyperloglog/sketch.h"

#include <string.h>

enum { ELEMENTS = 8, MERGED_REGISTERS = 32 };

const size_t fuzz_input_bytes_max = SKETCH_BYTES_MAX + 16;

static void change(struct sketch *sketch, uint64_t seed)
{
    struct sketch_registers expected = {0};
    sketch_collect(&expected, sketch);
    for (uint64_t i = 0; i < ELEMENTS; i++) {
        struct bytes element = bytes_of(&seed, i + 1);
        struct sketch_update update = sketch_update_of(element);
        bool changed = sketch_add(sketch, element);
        ASSERT(changed == (update.value > expected.values[update.index]));
        if (changed) {
            expected.values[update.index] = update.value;
        }
    }
    for (size_t i = 0; i < MERGED_REGISTERS; i++) {
        expected.values[(seed + i) % SKETCH_REGISTERS] |= (uint8_t)(seed >> 2 * i & 3);
    }
    sketch_merge(sketch, &expected);
    ASSERT(sketch_has_header(sketch));
    ASSERT(sketch_is_intact(sketch));
    struct sketch_registers actual = {0};
    sketch_collect(&actual, sketch);
    ASSERT(memcmp(&actual, &expected, sizeof(actual)) == 0);
    ASSERT(sketch_estimate(&actual) >= 0);
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    struct sketch sketch = {.sparse_bytes_max = get_u16(&reader)};
    uint64_t seed = get_u64(&reader);
    struct bytes value = fuzz_take(&reader, sizeof(sketch.data));
    sketch.size = value.size;
    if (value.size > 0) {
        memcpy(sketch.data, value.data, value.size);
    }
    if (sketch_has_header(&sketch) && sketch_is_intact(&sketch)) {
        change(&sketch, seed);
    }
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const uint32_t counts[] = {0, 3, 100, 1650, 5000};
    if (index >= sizeof(counts) / sizeof(counts[0])) {
        return false;
    }
    struct sketch sketch = {.sparse_bytes_max = 3000};
    sketch_clear(&sketch);
    for (uint32_t i = 0; i < counts[index]; i++) {
        sketch_add(&sketch, bytes_of(&i, sizeof(i)));
    }
    put_u16(out, (uint16_t)sketch.sparse_bytes_max);
    put_u64(out, UINT64_C(0x5555aa5f55550155));
    buf_append(out, sketch.data, sketch.size);
    return true;
}
