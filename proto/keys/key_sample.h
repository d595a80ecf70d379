/* The key sample of a shard: a row count and a checksum over a fixed subset of its keys. The state
 * machine updates it with every write, so it says what the store should contain without asking the
 * store (shardkv/machine/checksum/kv_sample.c). It moves between groups with its shard, so the choice of
 * keys and the numbers of the states must never change. Pure data. */
#ifndef PROTO_KEY_SAMPLE_H
#define PROTO_KEY_SAMPLE_H

#include <stdbool.h>
#include <stdint.h>

/* A key is sampled if the top KEY_SAMPLE_BITS bits of its hash are zero: one key in 256.
 * A write to such a key costs a read of the store, so the rate bounds what the check costs. */
enum { KEY_SAMPLE_BITS = 8 };

/* `key_hash`: XXH3_64bits of the key, seeded with its shard number. */
static inline bool key_sample_includes(uint64_t key_hash)
{
    return key_hash >> (64 - KEY_SAMPLE_BITS) == 0;
}

struct sample_sums { /* both modulo 2^64 */
    uint64_t rows;
    uint64_t checksum;
};

enum key_sample_state {
    KEY_SAMPLE_OFF = 0,      /* not maintained; the sums are 0 */
    KEY_SAMPLE_COUNTING = 1, /* the sums cover only the writes since a scrub mark */
    KEY_SAMPLE_TRACKED = 2,  /* the sums cover the whole shard */
    KEY_SAMPLE_MISMATCH = 3, /* as TRACKED, and the store was found to differ from them */
};

struct key_sample {
    enum key_sample_state state;
    struct sample_sums sums;
};

static inline bool sample_sums_equal(struct sample_sums a, struct sample_sums b)
{
    return a.rows == b.rows && a.checksum == b.checksum;
}

static inline void sample_sums_add(struct sample_sums *sums, struct sample_sums more)
{
    sums->rows += more.rows;
    sums->checksum += more.checksum;
}

/* Whether a store can be checked against the sample. */
static inline bool key_sample_is_complete(const struct key_sample *sample)
{
    return sample->state == KEY_SAMPLE_TRACKED || sample->state == KEY_SAMPLE_MISMATCH;
}

#endif
