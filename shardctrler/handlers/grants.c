/* See grants.h. Each name has a queue. A request joins all its queues at once, so they agree on the
 * order and cannot deadlock. It is granted when it is the first in all of them. */
#include "shardctrler/handlers/grants.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/limits/budget.h"
#include "base/rng.h"
#include "proto/messages/messages.h"
#include "server/auth/auth.h"

#include <sys/queue.h>

enum {
    REQUEST_BYTES_MAX = GRANT_NOTE_BYTES_MAX + 1024,
    REQUESTER_BYTES = 4096 /* with its queues */
};

struct queue {
    uint64_t user;
    uint64_t name;
    TAILQ_HEAD(place_list, place) places;
};

struct place {
    TAILQ_ENTRY(place) link;
    struct queue *queue;
    struct requester *requester;
};

/* One for each stream. */
struct requester {
    struct rpc_stream *stream;
    struct charge charge;
    uint64_t user; /* at its last request */
    struct place places[GRANT_NAMES_MAX];
    uint32_t place_count;
    uint32_t awaited_count; /* places that are not the first of their queue */
    uint64_t granted_ns;
};

struct grants {
    struct auth *auth;
    pthread_mutex_t mutex; /* protects the rest, and all requesters */
    struct hash_table queues;
    uint64_t seed; /* callers choose the names, but must not choose the buckets */
    bool leading;
};

struct grants *grants_create(struct auth *auth)
{
    struct grants *grants = mem_calloc(1, sizeof(*grants));
    grants->auth = auth;
    pthread_mutex_init(&grants->mutex, NULL);
    return grants;
}

void grants_destroy(struct grants *grants)
{
    ASSERT(hash_table_count(&grants->queues) == 0);
    hash_table_deinit(&grants->queues);
    pthread_mutex_destroy(&grants->mutex);
    free(grants);
}

void grants_set_leading(struct grants *grants, bool leading)
{
    pthread_mutex_lock(&grants->mutex);
    grants->leading = leading;
    pthread_mutex_unlock(&grants->mutex);
}

static uint64_t hash_of(const struct grants *grants, const struct queue *queue)
{
    return grants->seed ^ queue->user ^ queue->name;
}

static bool is_same_queue(const void *item, const void *key)
{
    const struct queue *a = item;
    const struct queue *b = key;
    return a->user == b->user && a->name == b->name;
}

static struct queue *find_queue(const struct grants *grants, const struct queue *key)
{
    return hash_table_find(&grants->queues, hash_of(grants, key), is_same_queue, key);
}

static void grant(struct requester *requester, struct msg_grant_response response)
{
    struct buf message = {0};
    requester->granted_ns = clock_now_ns(clock_system());
    msg_grant_response_encode(&response, &message);
    if (rpc_stream_send(requester->stream, &message) != 0) {
        rpc_stream_cancel(requester->stream);
    }
    buf_deinit(&message);
}

static void leave_queues(struct grants *grants, struct requester *requester, struct bytes note)
{
    for (uint32_t i = 0; i < requester->place_count; i++) {
        struct place *place = &requester->places[i];
        struct queue *queue = place->queue;
        bool was_first = place == TAILQ_FIRST(&queue->places);
        TAILQ_REMOVE(&queue->places, place, link);
        const struct place *first = TAILQ_FIRST(&queue->places);
        if (first == NULL) {
            hash_table_remove(&grants->queues, hash_of(grants, queue), queue);
            free(queue);
        } else if (was_first && --first->requester->awaited_count == 0) {
            grant(first->requester, (struct msg_grant_response){.waited = true, .note = note});
        }
    }
    requester->place_count = 0;
    requester->awaited_count = 0;
}

/* No timer is needed: a caller that has waited in vain asks again. */
static void revoke_if_expired(struct grants *grants, const struct queue *queue)
{
    struct requester *first = queue != NULL ? TAILQ_FIRST(&queue->places)->requester : NULL;
    if (first != NULL && first->awaited_count == 0 &&
        clock_now_ns(clock_system()) - first->granted_ns > GRANT_LEASE_MS * NS_PER_MS) {
        leave_queues(grants, first, BYTES_EMPTY);
    }
}

static void join_queue(struct grants *grants, struct requester *requester, uint64_t name)
{
    const struct queue key = {.user = requester->user, .name = name};
    struct queue *queue = find_queue(grants, &key);
    if (queue == NULL) {
        queue = mem_dup(&key, sizeof(key));
        TAILQ_INIT(&queue->places);
        hash_table_add(&grants->queues, hash_of(grants, queue), queue);
    } else if (TAILQ_LAST(&queue->places, place_list)->requester == requester) {
        return; /* the request repeats the name */
    } else {
        requester->awaited_count++;
    }
    struct place *place = &requester->places[requester->place_count++];
    *place = (struct place){.queue = queue, .requester = requester};
    TAILQ_INSERT_TAIL(&queue->places, place, link);
}

static void enqueue(struct grants *grants, struct requester *requester,
                    const struct msg_grant_request *request)
{
    while (grants->seed == 0) {
        grants->seed = rng_seed_from_system();
    }
    for (uint32_t i = 0; i < request->name_count; i++) {
        const struct queue key = {.user = requester->user, .name = request->names[i]};
        revoke_if_expired(grants, find_queue(grants, &key));
    }
    for (uint32_t i = 0; i < request->name_count; i++) {
        join_queue(grants, requester, request->names[i]);
    }
    if (requester->awaited_count == 0) {
        grant(requester, (struct msg_grant_response){0});
    } else {
        rpc_stream_rest(requester->stream);
    }
}

static int on_opened(void *context, struct rpc_stream *stream)
{
    (void)context;
    uint64_t account = rpc_stream_account(stream);
    struct requester requester = {.stream = stream,
                                  .charge = {.budget = budget_client_memory(), .account = account}};
    if (!charge_set(&requester.charge, REQUESTER_BYTES)) {
        return ERR_BUSY;
    }
    rpc_stream_set_user(stream, mem_dup(&requester, sizeof(requester)));
    return 0;
}

/* A note must not reach another user. Authorization can be switched on while a stream is open, so the
 * stream's own account may be outdated. */
static uint64_t user_of(const struct grants *grants, struct rpc_stream *stream)
{
    uint64_t account = auth_account(grants->auth, rpc_stream_caller(stream));
    return account == ACCOUNT_CLUSTER || account_is_user(account) ? account
                                                                  : account_of_address(BYTES_EMPTY);
}

static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    (void)owner;
    struct grants *grants = context;
    struct requester *requester = rpc_stream_user(stream);
    struct msg_grant_request request = {0};
    uint64_t user = user_of(grants, stream);
    bool is_valid =
        message.size <= REQUEST_BYTES_MAX && msg_grant_request_decode(message, &request) == 0;
    pthread_mutex_lock(&grants->mutex);
    leave_queues(grants, requester,
                 is_valid && user == requester->user ? request.note : BYTES_EMPTY);
    requester->user = user;
    if (!is_valid || !grants->leading) {
        rpc_stream_finish(stream);
    } else if (request.name_count > 0) {
        enqueue(grants, requester, &request);
    }
    pthread_mutex_unlock(&grants->mutex);
    return true;
}

static void on_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)error;
    (void)text;
    struct grants *grants = context;
    struct requester *requester = rpc_stream_user(stream);
    pthread_mutex_lock(&grants->mutex);
    leave_queues(grants, requester, BYTES_EMPTY);
    pthread_mutex_unlock(&grants->mutex);
    charge_release(&requester->charge);
    free(requester);
}

const struct rpc_stream_events grants_events = {
    .opened = on_opened, .message = on_message, .closed = on_closed};
