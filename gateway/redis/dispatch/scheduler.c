/* Groups the sessions' turns into batches.
 *
 * A batch that writes holds its keys until it ends. Turns that write those keys wait, and then run
 * as one batch, so a hot key costs one commit for all its clients and causes no conflicts. This is
 * only an optimization: the transactions are correct without it. Reads neither hold keys nor wait. */
#include "gateway/redis/dispatch/internal.h"

#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/runtime/fiber.h"
#include "gateway/redis/storage/layout.h"

#include <event2/event.h>

enum { SLOT_COUNT = 1 << 17, BATCHES_MAX = 4096, BULK_WAIT_MS = 20 };

/* Keys that share a slot count as one key. */
struct slot {
    struct batch *holder;
    uint64_t reserved_pass; /* in that pass, an earlier turn is waiting for the key */
};

static void run_pass(void *context);

static struct slot slots[SLOT_COUNT];
static TAILQ_HEAD(, session_state) waiting = TAILQ_HEAD_INITIALIZER(waiting);
static struct loop_task pass_task = {.run = run_pass};
static uint64_t pass;
static size_t batch_count;
static struct batch
    *bulk; /* the newest batch of pipelined blind writes, while others wait for it */
static struct event *bulk_timer;

/* ---- turns ---- */

static void add_key(void *context, struct bytes key)
{
    struct session_state *state = context;
    ARRAY_PUSH(&state->key_hashes, layout_hash(state->session.db, key));
    if (!state->turn.writes && session__totals.blocked > 0) {
        const struct interesting_key *found = interest_find_key(state->session.db, key);
        state->turn.writes = found != NULL && found->blocked_count > 0;
    }
}

static void add_request(struct session_state *state, const struct request *request)
{
    const struct command *command = request->command;
    struct turn *turn = &state->turn;
    turn->bytes += request->memory_bytes;
    turn->writes |= (command->flags & (COMMAND_WRITE | COMMAND_MAY_WRITE)) != 0;
    turn->alone |= (command->flags & COMMAND_ALONE) != 0;
    turn->blind =
        turn->blind && command->is_blind != NULL && command->is_blind(request->argc, request->argv);
    command_visit_keys(command, request->argc, request->argv, add_key, state);
}

static size_t request_limit(const struct store *store)
{
    size_t limit = store != NULL ? store_combine_limit(store) : 1;
    return limit < BATCH_REQUESTS_MAX ? limit : BATCH_REQUESTS_MAX;
}

/* Adds the following requests of a pipeline that need none of the session's checks. */
static void extend_turn(struct session_state *state)
{
    size_t limit = request_limit(state->session.store);
    for (const struct request *next = state->queue.first->next;
         next != NULL && next->command != NULL && next != state->aborted &&
         (next->command->flags & (COMMAND_ALONE | COMMAND_NO_QUEUE | COMMAND_BLOCKING)) == 0 &&
         state->turn.request_count < limit && state->key_hashes.count < BATCH_REQUESTS_MAX &&
         state->turn.bytes + next->memory_bytes <= BATCH_BYTES_MAX;
         next = next->next) {
        add_request(state, next);
        state->turn.request_count++;
    }
}

void scheduler_submit(struct session_state *state)
{
    const struct request *first = state->queue.first;
    state->turn = (struct turn){.request_count = 1, .blind = true, .alone = state->solo_count > 0};
    state->key_hashes.count = 0;
    add_request(state, first);
    if (multi_is_exec(first)) {
        for (struct request *queued = state->multi.queue.first; queued; queued = queued->next) {
            add_request(state, queued);
        }
    } else if (first->next != NULL && !state->turn.alone &&
               (first->command->flags & (COMMAND_NO_QUEUE | COMMAND_BLOCKING)) == 0 &&
               !pubsub_is_subscribed(&state->session)) {
        extend_turn(state);
    }
    if (!state->turn.writes) {
        state->key_hashes.count = 0;
    }
    session__set_phase(state, SESSION_WAITING);
    TAILQ_INSERT_TAIL(&waiting, state, link);
    loop_defer(&pass_task);
}

void scheduler_prioritize(struct session_state *state)
{
    TAILQ_REMOVE(&waiting, state, link);
    TAILQ_INSERT_HEAD(&waiting, state, link);
}

/* ---- batches ---- */

static struct slot *slot_of(const struct session_state *state, size_t index)
{
    return &slots[state->key_hashes.items[index] % SLOT_COUNT];
}

static bool accepts(const struct batch *batch, const struct session_state *state)
{
    return batch->pass == pass && batch->store == state->session.store && !batch->alone &&
           !state->turn.alone && batch->bytes + state->turn.bytes <= BATCH_BYTES_MAX &&
           batch->request_count + state->turn.request_count <= request_limit(batch->store);
}

/* False: the turn must wait. Otherwise *out is the batch that it must join, or NULL. */
static bool find_batch(const struct session_state *state, struct batch **out)
{
    *out = NULL;
    for (size_t i = 0; i < state->key_hashes.count; i++) {
        const struct slot *slot = slot_of(state, i);
        if (slot->reserved_pass == pass ||
            (slot->holder != NULL && *out != NULL && slot->holder != *out)) {
            return false;
        }
        *out = slot->holder != NULL ? slot->holder : *out;
    }
    return *out != NULL ? accepts(*out, state) : batch_count < BATCHES_MAX;
}

static struct batch *open_batch(const struct session_state *state)
{
    struct batch *batch = mem_alloc(sizeof(*batch));
    struct store *store = state->session.store;
    *batch = (struct batch){.store = store != NULL ? store_ref(store) : NULL,
                            .pass = pass,
                            .writes = state->turn.writes,
                            .alone = state->turn.alone};
    TAILQ_INIT(&batch->sessions);
    batch_count++;
    fiber_start(batch_run, batch);
    return batch;
}

static void join(struct batch *batch, struct session_state *state)
{
    TAILQ_REMOVE(&waiting, state, link);
    TAILQ_INSERT_TAIL(&batch->sessions, state, link);
    session__set_phase(state, SESSION_RUNNING);
    batch->request_count += state->turn.request_count;
    batch->bytes += state->turn.bytes;
    for (size_t i = 0; i < state->key_hashes.count; i++) {
        slot_of(state, i)->holder = batch;
    }
}

static void stop_awaiting_bulk(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    (void)context;
    bulk = NULL;
    loop_defer(&pass_task);
}

/* A cross-shard commit costs two operations for each shard, however many keys it has there. So
 * pipelines of blind writes, which cannot conflict, share a batch even without common keys. They
 * also wait briefly for the previous such batch, so that more of them gather. */
static bool find_bulk_batch(const struct session_state *state, struct batch **out)
{
    if (*out != NULL || !state->turn.blind || state->turn.request_count == 1) {
        return true;
    }
    if (bulk != NULL && bulk->pass != pass && bulk->store == state->session.store) {
        return false;
    }
    if (bulk == NULL || !accepts(bulk, state)) {
        struct timeval delay = loop_timeval(BULK_WAIT_MS);
        if (bulk_timer == NULL) {
            bulk_timer = evtimer_new(loop_base(), stop_awaiting_bulk, NULL);
        }
        evtimer_add(bulk_timer, &delay);
        bulk = open_batch(state);
    }
    *out = bulk;
    return true;
}

static void run_pass(void *context)
{
    (void)context;
    pass++;
    for (struct session_state *next = TAILQ_FIRST(&waiting); next != NULL;) {
        struct session_state *state = next;
        next = TAILQ_NEXT(state, link);
        struct batch *batch = NULL;
        if (!find_batch(state, &batch) || !find_bulk_batch(state, &batch)) {
            for (size_t i = 0; i < state->key_hashes.count; i++) {
                slot_of(state, i)->reserved_pass = pass;
            }
            continue;
        }
        join(batch != NULL ? batch : open_batch(state), state);
    }
}

void scheduler_release(struct batch *batch)
{
    for (struct session_state *state = TAILQ_FIRST(&batch->sessions); state != NULL;
         state = TAILQ_NEXT(state, link)) {
        for (size_t i = 0; i < state->key_hashes.count; i++) {
            slot_of(state, i)->holder = NULL;
        }
        if (state->key_hashes.capacity > 2 * BATCH_REQUESTS_MAX) {
            ARRAY_DEINIT(&state->key_hashes);
        }
    }
    bulk = bulk == batch ? NULL : bulk;
    batch_count--;
    loop_defer(&pass_task);
}
