/* The in-memory model of store_stress, and the checks of a store against it.
 *
 * A state maps each key number to a version, from which the value is derived. The history keeps
 * every state; a position is an index into it. Each write appends one state before it starts, and
 * published states never change, so any thread can check a read against a range of positions.
 * The history is in shared memory and survives the process that owns the store. */
#ifndef TESTS_STORE_MODEL_H
#define TESTS_STORE_MODEL_H

#include "base/rng.h"
#include "shardkv/store/store.h"

enum {
    MODEL_KEYS = 2048,
    MODEL_KEY_BYTES_MAX = 32,
    VERSION_ABSENT = 0,
    VERSION_EMPTY = 1, /* a value of no bytes */
};

struct model_state {
    bool partial; /* after write_part: readers see it, but a crash must never leave it */
    uint32_t versions[MODEL_KEYS];
};

struct model_history { /* durable <= acknowledged <= started < capacity */
    _Atomic uint32_t durable;
    _Atomic uint32_t acknowledged;
    _Atomic uint32_t started;
    uint32_t capacity;
    uint32_t version_count;
    struct model_state states[];
};

struct key_range { /* of key numbers: [from, to) */
    uint32_t from, to;
};

/* Prints the message and exits the process with status 1. */
_Noreturn void model_fail(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* gives a history that holds the empty state, in memory that forked children share */
struct model_history *model_history_create(uint32_t capacity);
void model_history_destroy(struct model_history *history);
/* A copy of the newest state, for the writer to change before it calls model_start. */
struct model_state *model_draft(struct model_history *history);
void model_start(struct model_history *history);
uint32_t model_new_version(struct model_history *history, bool large);

/* Keys sort as their numbers do. `number` may be MODEL_KEYS, as an upper bound. */
struct bytes model_key(uint32_t number, uint8_t out[MODEL_KEY_BYTES_MAX]);
void model_value(uint32_t number, uint32_t version, struct buf *out); /* replaces *out */
struct key_range model_random_range(struct rng *rng, uint32_t keys_max);

/* Reads set the versions of the keys they cover in *seen. They fail on an error, on keys that are
 * out of order or range, and on a value that was never written. */
void model_get(const struct store *store, const struct store_view *view, uint32_t number,
               struct model_state *seen);
void model_scan(const struct store *store, const struct store_view *view, struct key_range range,
                bool backward, struct model_state *seen);
/* The same in pages, with one iterator for each, as a migration or a client's scan reads. */
void model_scan_pages(const struct store *store, const struct store_view *view,
                      struct key_range range, bool backward, struct model_state *seen);

struct model_expectation {
    const char *what; /* names the read in the failure message */
    struct key_range range;
    uint32_t first, last; /* positions, both included */
    bool whole_only;      /* partial states do not count */
};
/* Fails unless *seen equals one of the expected states within the range. */
void model_expect(const struct model_history *history, const struct model_state *seen,
                  const struct model_expectation *expected);

#endif
