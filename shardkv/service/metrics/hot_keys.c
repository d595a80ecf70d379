/* See hot_keys.h. Two spans are kept, the one that fills and the one before, so that a look has a whole one whenever it
 * comes. How many operations go between two samples follows from how many came in the span before. */
#include "shardkv/service/metrics/hot_keys.h"

#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    SEEN_MIN = 4,        /* fewer are chance .. */
    PER_MILLE_MIN = 10,  /* .. and so is less than this */
    SPANS_FORGOTTEN = 5, /* after so many without a look the samples say nothing of now */
};

struct sample {
    uint16_t size; /* 0: of a key that is too long */
    uint8_t key[HOT_KEY_BYTES_MAX];
};

struct span {
    uint32_t count;
    struct sample samples[2 * HOT_KEYS_SAMPLES]; /* when twice as many operations come as before */
};

struct hot_keys {
    _Atomic uint64_t every; /* operations from one sample to the next */
    _Atomic uint64_t came;  /* operations, ever */
    pthread_mutex_t mutex;  /* guards the rest */
    uint64_t began_ns;      /* the span that fills */
    uint64_t came_before;   /* its beginning */
    struct span *filling, *full;
};

struct hot_keys *hot_keys_create(void)
{
    struct hot_keys *keys = mem_calloc(1, sizeof(*keys));
    atomic_init(&keys->every, 1);
    pthread_mutex_init(&keys->mutex, NULL);
    keys->filling = mem_calloc(1, sizeof(*keys->filling));
    keys->full = mem_calloc(1, sizeof(*keys->full));
    return keys;
}

void hot_keys_destroy(struct hot_keys *keys)
{
    if (keys != NULL) {
        pthread_mutex_destroy(&keys->mutex);
        free(keys->filling);
        free(keys->full);
        free(keys);
    }
}

uint64_t hot_keys_pick(struct hot_keys *keys, uint64_t count)
{
    uint64_t every = atomic_load_explicit(&keys->every, memory_order_relaxed);
    uint64_t before = atomic_fetch_add_explicit(&keys->came, count, memory_order_relaxed);
    uint64_t wait = (every - before % every) % every;
    return wait < count ? wait : count;
}

void hot_keys_take(struct hot_keys *keys, struct bytes key)
{
    pthread_mutex_lock(&keys->mutex);
    struct span *span = keys->filling;
    if (span->count < 2 * HOT_KEYS_SAMPLES) {
        struct sample *sample = &span->samples[span->count++];
        sample->size = key.size <= HOT_KEY_BYTES_MAX ? (uint16_t)key.size : 0;
        memcpy(sample->key, key.data, sample->size);
    }
    pthread_mutex_unlock(&keys->mutex);
}

static void turn(struct hot_keys *keys, uint64_t now_ns)
{
    uint64_t took_ns = now_ns - keys->began_ns;
    if (took_ns < HOT_KEYS_SPAN_NS) {
        return;
    }
    struct span *old = keys->full;
    uint64_t came = atomic_load_explicit(&keys->came, memory_order_relaxed);
    uint64_t spans = took_ns / HOT_KEYS_SPAN_NS;
    keys->full = keys->filling;
    keys->filling = old;
    old->count = 0;
    if (spans >= SPANS_FORGOTTEN) {
        keys->full->count = 0;
    }
    uint64_t every = (came - keys->came_before) / spans / HOT_KEYS_SAMPLES;
    atomic_store_explicit(&keys->every, every > 0 ? every : 1, memory_order_relaxed);
    keys->came_before = came;
    keys->began_ns = now_ns;
}

static int by_key(const void *a, const void *b)
{
    const struct sample *left = *(const struct sample *const *)a;
    const struct sample *right = *(const struct sample *const *)b;
    return bytes_compare(bytes_of(left->key, left->size), bytes_of(right->key, right->size));
}

static uint32_t offer(struct msg_hot_key *out, uint32_t count, const struct sample *sample,
                      uint32_t per_mille)
{
    uint32_t at = count;
    while (at > 0 && out[at - 1].per_mille < per_mille) {
        at--;
    }
    if (at == HOT_KEYS_MAX) {
        return count;
    }
    count += count < HOT_KEYS_MAX;
    memmove(&out[at + 1], &out[at], (count - at - 1) * sizeof(out[0]));
    out[at] = (struct msg_hot_key){.key_size = sample->size, .per_mille = per_mille};
    memcpy(out[at].key, sample->key, sample->size);
    return count;
}

uint32_t hot_keys_look(struct hot_keys *keys, uint64_t now_ns, struct msg_hot_key out[HOT_KEYS_MAX])
{
    static_assert(HOT_KEYS_SAMPLES <= UINT32_MAX / 1000 / 4, "a share is counted in 32 bits");
    const struct sample **sorted = mem_calloc(4 * HOT_KEYS_SAMPLES, sizeof(struct sample *));
    uint32_t count = 0;
    uint32_t found = 0;
    pthread_mutex_lock(&keys->mutex);
    turn(keys, now_ns);
    const struct span *spans[] = {keys->full, keys->filling};
    for (size_t s = 0; s < 2; s++) {
        for (uint32_t i = 0; i < spans[s]->count; i++) {
            sorted[count++] = &spans[s]->samples[i];
        }
    }
    qsort(sorted, count, sizeof(struct sample *), by_key);
    for (uint32_t from = 0, to = 0; from < count; from = to) {
        while (to < count && by_key(&sorted[from], &sorted[to]) == 0) {
            to++;
        }
        uint32_t per_mille = (to - from) * 1000 / count;
        if (sorted[from]->size > 0 && to - from >= SEEN_MIN && per_mille >= PER_MILLE_MIN) {
            found = offer(out, found, sorted[from], per_mille);
        }
    }
    pthread_mutex_unlock(&keys->mutex);
    free(sorted);
    return found;
}
