/* See deferral.h. Writes are proposed with the mutex held, which keeps their order. */
#include "shardkv/service/deferral.h"

#include "base/containers/array.h"
#include "base/metrics.h"

#include <pthread.h>
#include <stdlib.h>

METRIC(snapshot_deferred_count, COUNTER, "write requests that waited for a linearizable snapshot");

struct deferred_write {
    struct bytes payload;
    struct blob *owner;
    node_done_fn done;
    void *context;
    int error; /* of proposing it */
};

struct deferred_writes {
    ARRAY(struct deferred_write) list;
};

struct deferral {
    struct node *node;
    const struct clock *clock;
    struct rpc_timer *timer;      /* NULL: nothing is deferred */
    pthread_mutex_t mutex;        /* guards the rest */
    ARRAY(uint64_t) snapshot_ids; /* empty: writes pass */
    uint64_t until_ns;
    struct deferred_writes waiting;
};

/* With the mutex held. gives the writes, for `settle`. */
static struct deferred_writes release(struct deferral *deferral)
{
    struct deferred_writes writes = deferral->waiting;
    deferral->waiting = (struct deferred_writes){0};
    deferral->snapshot_ids.count = 0;
    for (size_t i = 0; i < writes.list.count; i++) {
        struct deferred_write *write = &writes.list.items[i];
        write->error =
            node_propose(deferral->node, write->payload, write->owner, write->done, write->context);
    }
    return writes;
}

/* takes `writes`. Without the mutex, because it runs callbacks. */
static void settle(struct deferred_writes *writes)
{
    for (size_t i = 0; i < writes->list.count; i++) {
        const struct deferred_write *write = &writes->list.items[i];
        if (write->error != 0) {
            write->done(write->context, write->error, (struct raft_position){0}, BYTES_EMPTY);
        }
        blob_unref(write->owner);
    }
    ARRAY_DEINIT(&writes->list);
}

static void limit_reached(void *context)
{
    struct deferral *deferral = context;
    struct deferred_writes writes = {0};
    pthread_mutex_lock(&deferral->mutex);
    if (clock_now_ns(deferral->clock) >= deferral->until_ns) {
        writes = release(deferral);
    } else {
        rpc_timer_set(deferral->timer, deferral->until_ns); /* it fired for an earlier deferral */
    }
    pthread_mutex_unlock(&deferral->mutex);
    settle(&writes);
}

struct deferral *deferral_create(struct node *node, struct rpc *rpc, const struct clock *clock)
{
    struct deferral *deferral = mem_calloc(1, sizeof(*deferral));
    deferral->node = node;
    deferral->clock = clock;
    pthread_mutex_init(&deferral->mutex, NULL);
    if (rpc != NULL && clock != NULL) {
        deferral->timer = rpc_timer_create(rpc, limit_reached, deferral);
    }
    return deferral;
}

void deferral_destroy(struct deferral *deferral)
{
    if (deferral->timer != NULL) {
        rpc_timer_destroy(deferral->timer);
    }
    for (size_t i = 0; i < deferral->waiting.list.count; i++) {
        deferral->waiting.list.items[i].error = ERR_SHUTDOWN;
    }
    settle(&deferral->waiting);
    ARRAY_DEINIT(&deferral->snapshot_ids);
    pthread_mutex_destroy(&deferral->mutex);
    free(deferral);
}

/* With the mutex held. The count if it is not there. */
static size_t index_of(const struct deferral *deferral, uint64_t snapshot_id)
{
    size_t index = 0;
    while (index < deferral->snapshot_ids.count &&
           deferral->snapshot_ids.items[index] != snapshot_id) {
        index++;
    }
    return index;
}

void deferral_begin(struct deferral *deferral, uint64_t snapshot_id, uint32_t limit_ms)
{
    if (deferral->timer == NULL) {
        return;
    }
    pthread_mutex_lock(&deferral->mutex);
    if (deferral->snapshot_ids.count == 0) {
        deferral->until_ns = clock_now_ns(deferral->clock) + limit_ms * NS_PER_MS;
        rpc_timer_set(deferral->timer, deferral->until_ns);
    }
    if (index_of(deferral, snapshot_id) == deferral->snapshot_ids.count) {
        ARRAY_PUSH(&deferral->snapshot_ids, snapshot_id);
    }
    pthread_mutex_unlock(&deferral->mutex);
}

void deferral_end(struct deferral *deferral, uint64_t snapshot_id)
{
    struct deferred_writes writes = {0};
    pthread_mutex_lock(&deferral->mutex);
    size_t index = index_of(deferral, snapshot_id);
    if (index < deferral->snapshot_ids.count) {
        ARRAY_REMOVE(&deferral->snapshot_ids, index);
    }
    if (deferral->snapshot_ids.count == 0) {
        writes = release(deferral);
    }
    pthread_mutex_unlock(&deferral->mutex);
    settle(&writes);
}

int deferral_propose(struct deferral *deferral, struct bytes payload, struct blob *owner,
                     node_done_fn done, void *context)
{
    int error = 0;
    pthread_mutex_lock(&deferral->mutex);
    if (deferral->snapshot_ids.count == 0) {
        error = node_propose(deferral->node, payload, owner, done, context);
    } else {
        const struct deferred_write write = {
            .payload = payload, .owner = blob_ref(owner), .done = done, .context = context};
        ARRAY_PUSH(&deferral->waiting.list, write);
        metric_add(&snapshot_deferred_count, 1);
    }
    pthread_mutex_unlock(&deferral->mutex);
    return error;
}
