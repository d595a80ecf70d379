/* Maps elements to registers, and registers to a count. The estimator is Otmar Ertl's, which Redis
 * also uses. */
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/hyperloglog/sketch.h"

#include <math.h>

enum { INDEX_BITS = 14, SATURATED = 64 - INDEX_BITS + 1, SERIES_TERMS = 64 };

static uint64_t fold(uint64_t word)
{
    return word ^ word >> 47;
}

/* Austin Appleby's MurmurHash64A, with Redis's seed. */
static uint64_t hash_element(struct bytes element)
{
    const uint64_t factor = UINT64_C(0xc6a4a7935bd1e995);
    uint64_t hash = UINT64_C(0xadc83b19) ^ element.size * factor;
    size_t at = 0;
    for (; element.size - at >= sizeof(hash); at += sizeof(hash)) {
        fiber_work(sizeof(hash));
        hash = (hash ^ fold(load_u64(element.data + at) * factor) * factor) * factor;
    }
    for (size_t i = 0; at + i < element.size; i++) {
        hash ^= (uint64_t)element.data[at + i] << 8 * i;
    }
    return fold(fold(at < element.size ? hash * factor : hash) * factor);
}

struct sketch_update sketch_update_of(struct bytes element)
{
    uint64_t hash = hash_element(element);
    uint64_t rest = hash >> INDEX_BITS;
    return (struct sketch_update){(uint32_t)(hash % SKETCH_REGISTERS),
                                  (uint8_t)(rest != 0 ? __builtin_ctzll(rest) + 1 : SATURATED)};
}

/* Corrects for the share x of empty registers: x + the sum of x^(2^k) * 2^(k - 1), for k >= 1. */
static double sigma(double x)
{
    double sum = x;
    for (int k = 1; k <= SERIES_TERMS; k++) {
        x *= x;
        sum += ldexp(x, k - 1);
    }
    return sum;
}

/* Corrects for the share 1 - x of saturated ones: (1 - x - the sum of (1 - x^(2^-k))^2 / 2^k) / 3. */
static double tau(double x)
{
    double sum = 1 - x;
    for (int k = 1; k <= SERIES_TERMS; k++) {
        x = sqrt(x);
        sum -= ldexp((1 - x) * (1 - x), -k);
    }
    return sum / 3;
}

int64_t sketch_estimate(const struct sketch_registers *registers)
{
    const double total = SKETCH_REGISTERS;
    uint32_t counts[UINT8_MAX + 1] = {0};
    fiber_work(SKETCH_REGISTERS);
    for (size_t i = 0; i < SKETCH_REGISTERS; i++) {
        counts[registers->values[i]]++;
    }
    double weight = tau(1 - counts[SATURATED] / total);
    for (size_t value = SATURATED - 1; value > 0; value--) {
        weight = (weight + counts[value] / total) / 2;
    }
    weight += sigma(counts[0] / total);
    double scale = total * M_LOG2E / 2;
    return weight > scale / 0x1p62 ? llround(scale / weight) : INT64_MAX;
}
