/* See slow_calls.h. */
#include "shardkv/service/metrics/slow_calls.h"

#include "base/bytes.h"
#include "base/mutant.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

struct slot {
    uint64_t ended_ns; /* the first of its span */
    struct msg_slow_call call;
};

struct slow_calls {
    pthread_mutex_t mutex; /* guards the rest */
    uint64_t count;        /* ever; the latest is before it, modulo the slots */
    struct slot slots[SLOW_CALLS_MAX];
};

struct slow_calls *slow_calls_create(void)
{
    struct slow_calls *calls = mem_calloc(1, sizeof(*calls));
    pthread_mutex_init(&calls->mutex, NULL);
    return calls;
}

void slow_calls_destroy(struct slow_calls *calls)
{
    if (calls != NULL) {
        pthread_mutex_destroy(&calls->mutex);
        free(calls);
    }
}

/* The number `back` before the latest, which is 0. */
static struct slot *slot_before(struct slow_calls *calls, uint64_t back)
{
    return &calls->slots[(calls->count - 1 - back) % SLOW_CALLS_MAX];
}

void slow_calls_add(struct slow_calls *calls, const struct msg_slow_call *call, uint64_t now_ns)
{
    pthread_mutex_lock(&calls->mutex);
    if (calls->count == 0 || now_ns >= slot_before(calls, 0)->ended_ns + SLOW_CALLS_SPAN_NS) {
        calls->count++;
        *slot_before(calls, 0) = (struct slot){.ended_ns = now_ns, .call = *call};
    } else if (call->took_ms > slot_before(calls, 0)->call.took_ms) {
        slot_before(calls, 0)->call = *call;
    }
    pthread_mutex_unlock(&calls->mutex);
}

uint32_t slow_calls_look(struct slow_calls *calls, uint64_t now_ns, bool with_keys,
                         struct msg_slow_call out[SLOW_CALLS_MAX])
{
    pthread_mutex_lock(&calls->mutex);
    uint32_t count = calls->count < SLOW_CALLS_MAX ? (uint32_t)calls->count : SLOW_CALLS_MAX;
    for (uint32_t i = 0; i < count; i++) {
        const struct slot *slot = slot_before(calls, i);
        out[i] = slot->call;
        out[i].ago_ms = now_ns > slot->ended_ns ? (now_ns - slot->ended_ns) / NS_PER_MS : 0;
        if (!with_keys && !MUTANT(slow_log_reveals_keys)) {
            out[i].key_size = 0;
            memset(out[i].key, 0, sizeof(out[i].key));
        }
    }
    pthread_mutex_unlock(&calls->mutex);
    return count;
}
