/* See empty_span.h. Nobody waits for the mutex, whose holder may be reading the disk: he searches as without a span. */
#include "shardkv/store/empty_span.h"

#include "base/mutant.h"
#include <pthread.h>
#include <stdlib.h>

#define NO_EPOCH UINT64_MAX

struct empty_span {
    const struct store *below;
    _Atomic uint64_t epoch; /* of the span; changed with the mutex held */
    pthread_mutex_t mutex;  /* guards the rest */
    struct buf from, to;    /* [from, to); `to` empty: to the end */
    uint64_t saved;         /* searches, by this span */
    struct buf last;        /* key that was missed */
    uint32_t misses, misses_wanted;
};

struct empty_span *empty_span_create(const struct store *below)
{
    struct empty_span *span = mem_calloc(1, sizeof(*span));
    span->below = below;
    atomic_init(&span->epoch, NO_EPOCH);
    span->saved = EMPTY_SPAN_MISSES_MIN;
    span->misses_wanted = EMPTY_SPAN_MISSES_MIN;
    pthread_mutex_init(&span->mutex, NULL);
    return span;
}

void empty_span_destroy(struct empty_span *span)
{
    if (span != NULL) {
        pthread_mutex_destroy(&span->mutex);
        buf_deinit(&span->from);
        buf_deinit(&span->to);
        buf_deinit(&span->last);
        free(span);
    }
}

bool empty_span_has(struct empty_span *span, uint64_t epoch, struct bytes key)
{
    if (atomic_load(&span->epoch) != epoch || pthread_mutex_trylock(&span->mutex) != 0) {
        return false;
    }
    bool has = atomic_load(&span->epoch) == epoch &&
               bytes_compare(key, buf_view(&span->from)) >= 0 &&
               (span->to.size == 0 || bytes_compare(key, buf_view(&span->to)) <
                                          (MUTANT(empty_span_includes_end) ? 1 : 0));
    span->saved += has;
    if (has && span->saved == EMPTY_SPAN_MISSES_MIN) {
        span->misses_wanted = EMPTY_SPAN_MISSES_MIN;
    }
    pthread_mutex_unlock(&span->mutex);
    return has;
}

/* With the mutex held. */
static void learn(struct empty_span *span, uint64_t epoch, struct bytes key)
{
    if (span->saved < EMPTY_SPAN_MISSES_MIN && span->misses_wanted < EMPTY_SPAN_MISSES_MAX) {
        span->misses_wanted *= 2;
    }
    bool known = span->below->ops->next_key(span->below->store, key, &span->to);
    buf_clear(&span->from);
    buf_append_bytes(&span->from, key);
    atomic_store(&span->epoch, known || MUTANT(empty_span_without_end) ? epoch : NO_EPOCH);
    span->saved = 0;
    span->misses = 0;
}

void empty_span_missed(struct empty_span *span, uint64_t epoch, struct bytes key)
{
    if (span->below->ops->next_key == NULL || key.size == 0 ||
        pthread_mutex_trylock(&span->mutex) != 0) {
        return;
    }
    span->misses = bytes_compare(key, buf_view(&span->last)) > 0 ? span->misses + 1 : 1;
    buf_clear(&span->last);
    buf_append_bytes(&span->last, key);
    if (span->misses >= span->misses_wanted) {
        learn(span, epoch, key);
    }
    pthread_mutex_unlock(&span->mutex);
}
