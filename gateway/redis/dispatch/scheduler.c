/* Groups the sessions' turns into batches.
 *
 * A batch that writes holds its keys until it ends. Turns that write those keys wait, and then run
 * as one batch, so a hot key costs one commit for all its clients and causes no conflicts. This is
 * only an optimization: the transactions are correct without it. Reads neither hold keys nor wait.
 *
 * Only the cluster knows the permissions, so a hold affects only the turns of the same user. A batch
 * fails as a whole, so only turns of one *class* share it: the same user and the same replica groups.
 *
 * A *pass* checks the new turns. A *review* is a pass that checks all waiting turns again, oldest
 * first. It runs only when a wait may have ended, so waiting turns do not slow other commands.
 *
 * MSETs and pipelines of plain SETs also share batches. While a user is being throttled, the
 * gateway does not combine its commands. A turn waits at most STALLED_MS for a batch that needs
 * other groups. */
#include "gateway/redis/dispatch/internal.h"

#include "base/assert.h"
#include "base/limits/budget.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/process/cluster.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/dispatch/placement.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/script/functions/call.h"
#include "gateway/redis/storage/layout.h"

#include <event2/event.h>

enum {
    SLOT_COUNT = 1 << 16,
    TURN_KEYS_MAX = 2048, /* further keys are not held */
    IDLE_KEYS_MAX = 128,
    /* Beyond this, only classes with few batches open more. */
    BATCHES_MAX = 4096,
    MEMORY_BYTES_PER_BATCH = 96 * 1024, /* a small budget allows fewer, so a burst is not refused */
    CLASS_BATCHES_MIN = 16,
    /* Pipelines for a group that is down must not fill the client's window. */
    CLASS_KEYS_MAX = GATEWAY_OUTSTANDING_MAX / 4,
    REVIEW_MS = 20,
    STALLED_MS = 100, /* an older batch may be waiting for a group that is down */
};

METRIC(redis_postponed_count, COUNTER,
       "checks that found a command waiting for another transaction")

/* It exists while it has batches. */
struct batch_class {
    const struct store *store;
    uint64_t groups;
    size_t batch_count;
    size_t key_count;
    struct batch *bulk; /* the newest batch of multi-key blind writes */
    bool is_awaited;    /* a turn waits for any of its batches to end */
};

struct slot {
    LIST_HEAD(, turn_key) held;
    /* Since that review, an earlier turn is waiting for the key with this hash. */
    uint64_t reserved_review;
    uint64_t reserved_hash;
    bool reserved_by_blocking; /* blocked clients are served strictly in order */
};

enum admission { ADMIT_NOW, ADMIT_SOON, ADMIT_AFTER_STALL };

static void run_pass(void *context);

static struct slot slots[SLOT_COUNT];
static struct hash_table classes;
static TAILQ_HEAD(, session_state) waiting = TAILQ_HEAD_INITIALIZER(waiting);
static struct loop_task pass_task = {.run = run_pass};
static struct session_state *first_new; /* in `waiting`; no pass has seen it or the later ones */
static bool needs_review = true;
static uint64_t review;
static uint64_t pass;
static uint64_t pass_ms;
static size_t batch_count;
static size_t batch_count_max;
static const struct placement *placement; /* during scheduler_submit */

void scheduler_review(void)
{
    needs_review = true;
    loop_defer(&pass_task);
}

/* ---- turns ---- */

static uint64_t hash_of_store(const struct store *store)
{
    return (uintptr_t)store * UINT64_C(0x9e3779b97f4a7c15);
}

uint64_t scheduler_key_hash(const struct store *store, uint64_t hash)
{
    return hash ^ hash_of_store(store);
}

static void add_key(void *context, struct bytes key)
{
    struct session_state *state = context;
    if (state->keys.count == TURN_KEYS_MAX || key.size > LAYOUT_KEY_BYTES_MAX) {
        state->turn.groups = placement != NULL ? UINT64_MAX : 0;
        return;
    }
    uint64_t hash = scheduler_key_hash(state->session.store, layout_hash(state->session.db, key));
    ARRAY_PUSH(&state->keys, (struct turn_key){.hash = hash});
    state->turn.groups |= placement_key_group(placement, state->session.db, key);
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
    turn->alone |= (command->flags & COMMAND_ALONE) != 0 &&
                   (request == state->queue.first || !multi_is_start(request));
    turn->blind =
        turn->blind && command->is_blind != NULL && command->is_blind(request->argc, request->argv);
    command_visit_keys(command, request->argc, request->argv, add_key, state);
    if (command->flags == COMMAND_MAY_WRITE) { /* PUBLISH and SPUBLISH */
        turn->groups |= placement_row_group(placement, bytes_of_string(CHANNELS_TAG));
    } else if (command->run == function_call) {
        turn->groups |= placement_row_group(placement, bytes_of_string(LAYOUT_FUNCTIONS_TAG));
    }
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
    const struct request *next = state->queue.first->next;
    while (next != NULL && next->command != NULL && !next->aborted &&
           state->keys.count < BATCH_REQUESTS_MAX &&
           state->turn.bytes + next->memory_bytes <= BATCH_BYTES_MAX) {
        bool is_plain =
            (next->command->flags & (COMMAND_ALONE | COMMAND_NO_QUEUE | COMMAND_BLOCKING)) == 0;
        size_t count = is_plain ? 1 : multi_inline_count(state, next);
        if (count == 0 || state->turn.request_count + count > limit) {
            return;
        }
        state->turn.request_count += count;
        for (; count > 0; count--, next = next->next) {
            add_request(state, next);
        }
    }
}

void scheduler_submit(struct session_state *state)
{
    const struct request *first = state->queue.first;
    state->turn = (struct turn){.request_count = 1, .blind = true, .alone = state->solo_count > 0};
    state->keys.count = 0;
    placement = placement_of(state->session.store);
    add_request(state, first);
    if (multi_is_exec(first)) {
        for (struct request *queued = state->multi.queue.first; queued; queued = queued->next) {
            add_request(state, queued);
        }
        for (const struct interest *watch = state->multi.watches; watch; watch = watch->next) {
            state->turn.groups |= placement_key_group(placement, watch->key->db, watch->key->name);
        }
    } else if (first->next != NULL && !state->turn.alone &&
               (first->command->flags & (COMMAND_NO_QUEUE | COMMAND_BLOCKING)) == 0 &&
               !pubsub_is_subscribed(&state->session)) {
        extend_turn(state);
    }
    /* A PUBLISH in the same batch would wait for a subscription that waits for the batch. */
    state->turn.alone |= state->is_split || state->subscribing.count > 0;
    state->turn.key_count = min_of(state->keys.count, BATCH_REQUESTS_MAX);
    if (!state->turn.writes) {
        state->keys.count = 0;
    }
    session__set_phase(state, SESSION_WAITING);
    held_turns_add(state);
}

void scheduler_enqueue(struct session_state *state)
{
    TAILQ_INSERT_TAIL(&waiting, state, link);
    first_new = first_new != NULL ? first_new : state;
    loop_defer(&pass_task);
}

void scheduler_prioritize(struct session_state *state)
{
    ASSERT(state->turn.peers == NULL); /* blocking commands are never held */
    TAILQ_REMOVE(&waiting, state, link);
    TAILQ_INSERT_HEAD(&waiting, state, link);
    scheduler_review();
}

/* ---- batches ---- */

static uint64_t hash_of_class(const struct store *store, uint64_t groups)
{
    return hash_of_store(store) ^ groups;
}

static bool is_class_of(const void *item, const void *key)
{
    const struct batch_class *class = item;
    const struct session_state *state = key;
    return class->store == state->session.store && class->groups == state->turn.groups;
}

static struct batch_class *find_class(const struct session_state *state)
{
    return hash_table_find(&classes, hash_of_class(state->session.store, state->turn.groups),
                           is_class_of, state);
}

static bool is_stalled(const struct batch *batch)
{
    return pass_ms - batch->opened_ms >= STALLED_MS;
}

/* Ignores a batch that may be waiting for a group or a locked key that the turn does not need. */
static struct batch *find_holder(const struct turn *turn, uint64_t hash)
{
    for (const struct turn_key *key = LIST_FIRST(&slots[hash % SLOT_COUNT].held); key != NULL;
         key = LIST_NEXT(key, link)) {
        if (key->hash == hash &&
            (!is_stalled(key->holder) ||
             (!key->holder->is_split && (key->holder->groups & ~turn->groups) == 0))) {
            return key->holder;
        }
    }
    return NULL;
}

static bool accepts(const struct batch *batch, const struct session_state *state)
{
    return batch->pass == pass && is_class_of(batch->class, state) && !batch->alone &&
           !state->turn.alone && batch->bytes + state->turn.bytes <= BATCH_BYTES_MAX &&
           batch->request_count + state->turn.request_count <= request_limit(batch->store);
}

/* With ADMIT_NOW, *out is the batch that the turn must join, or NULL. */
static enum admission check_keys(const struct session_state *state, struct batch **out)
{
    bool must_wait = false;
    for (size_t i = 0; i < state->keys.count; i++) {
        uint64_t hash = state->keys.items[i].hash;
        const struct slot *slot = &slots[hash % SLOT_COUNT];
        struct batch *holder = find_holder(&state->turn, hash);
        if (holder != NULL && is_stalled(holder)) {
            holder->is_awaited = true;
            return ADMIT_AFTER_STALL;
        }
        /* Joining the key's holder does not delay the turn that has reserved it. */
        must_wait |= slot->reserved_review == review && slot->reserved_hash == hash &&
                     (holder == NULL || slot->reserved_by_blocking);
        must_wait |= holder != NULL && *out != NULL && holder != *out;
        *out = holder != NULL ? holder : *out;
    }
    if (*out != NULL && (must_wait || !accepts(*out, state))) {
        (*out)->is_awaited = true;
        return ADMIT_SOON;
    }
    return must_wait ? ADMIT_SOON : ADMIT_NOW;
}

static bool is_bulk(const struct turn *turn)
{
    return turn->blind && turn->key_count > 1 && !turn->alone;
}

/* A cross-shard commit costs two operations for each shard, however many keys it has there. So
 * MSETs and pipelines of SETs, which cannot conflict, share a batch even without common keys. */
static enum admission check_class(const struct session_state *state, struct batch **out)
{
    struct batch_class *class = find_class(state);
    if (class == NULL) {
        return ADMIT_NOW;
    }
    if ((batch_count >= batch_count_max && class->batch_count >= CLASS_BATCHES_MIN) ||
        (class->groups != 0 && state->turn.key_count > 1 && class->key_count >= CLASS_KEYS_MAX)) {
        class->is_awaited = true;
        return ADMIT_AFTER_STALL;
    }
    if (!is_bulk(&state->turn) || class->bulk == NULL) {
        return ADMIT_NOW;
    }
    struct batch *bulk = class->bulk;
    bool fits = bulk->key_count + state->turn.key_count <= request_limit(bulk->store);
    *out = fits && accepts(bulk, state) ? bulk : NULL;
    return ADMIT_NOW;
}

/* A grant is scarce, so the turns of one class that use it share a batch even without common keys. */
static enum admission check_grant(const struct session_state *state, struct hot_set **granted,
                                  struct batch **out)
{
    if (!hot_sets_admit(state, granted)) {
        return ADMIT_SOON;
    }
    struct batch *shared = *granted != NULL ? hot_set_batch(*granted) : NULL;
    if (*out == NULL && shared != NULL && accepts(shared, state)) {
        *out = shared;
    }
    return ADMIT_NOW;
}

static struct batch *open_batch(const struct session_state *state)
{
    struct store *store = state->session.store;
    struct batch_class *class = find_class(state);
    if (class == NULL) {
        class = mem_alloc(sizeof(*class));
        *class = (struct batch_class){.store = store, .groups = state->turn.groups};
        hash_table_add(&classes, hash_of_class(store, class->groups), class);
    }
    struct batch *batch = mem_alloc(sizeof(*batch));
    *batch = (struct batch){.store = store != NULL ? store_ref(store) : NULL,
                            .class = class,
                            .groups = class->groups,
                            .opened_ms = pass_ms,
                            .pass = pass,
                            .writes = state->turn.writes,
                            .alone = state->turn.alone,
                            .is_split = state->is_split};
    TAILQ_INIT(&batch->sessions);
    class->bulk = is_bulk(&state->turn) ? batch : class->bulk;
    class->batch_count++;
    batch_count++;
    /* All clients without a login share one account. */
    fiber_start_request(store != NULL ? store_account(store) : account_of_address(BYTES_EMPTY),
                        batch_run, batch);
    return batch;
}

static void join(struct batch *batch, struct session_state *state, struct hot_set *granted)
{
    if (granted != NULL) {
        hot_set_add_batch(granted, batch);
    }
    TAILQ_REMOVE(&waiting, state, link);
    TAILQ_INSERT_TAIL(&batch->sessions, state, link);
    session__set_phase(state, SESSION_RUNNING);
    held_turns_note_start(&state->turn);
    batch->request_count += state->turn.request_count;
    batch->bytes += state->turn.bytes;
    batch->key_count += state->turn.key_count;
    batch->class->key_count += state->turn.key_count;
    for (size_t i = 0; i < state->keys.count; i++) {
        struct turn_key *key = &state->keys.items[i];
        if (find_holder(&state->turn, key->hash) != batch) {
            key->holder = batch;
            LIST_INSERT_HEAD(&slots[key->hash % SLOT_COUNT].held, key, link);
        }
    }
}

static void reserve_keys(const struct session_state *state)
{
    bool blocks = (state->queue.first->command->flags & COMMAND_BLOCKING) != 0;
    for (size_t i = 0; i < state->keys.count; i++) {
        struct slot *slot = &slots[state->keys.items[i].hash % SLOT_COUNT];
        if (slot->reserved_review != review || blocks) {
            slot->reserved_review = review;
            slot->reserved_hash = state->keys.items[i].hash;
            slot->reserved_by_blocking = blocks;
        }
    }
}

static void on_timer(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    (void)context;
    scheduler_review();
}

/* A wait can also end because a batch has grown old. */
static void schedule_review(void)
{
    static struct event *timer;
    if (timer == NULL) {
        timer = evtimer_new(loop_base(), on_timer, NULL);
    }
    if (!evtimer_pending(timer, NULL)) {
        struct timeval delay = loop_timeval(REVIEW_MS);
        evtimer_add(timer, &delay);
    }
}

static void run_pass(void *context)
{
    (void)context;
    pass++;
    pass_ms = loop_monotonic_ms();
    batch_count_max =
        min_of(budget_limit(budget_client_memory()) / MEMORY_BYTES_PER_BATCH, BATCHES_MAX);
    struct session_state *next = needs_review ? TAILQ_FIRST(&waiting) : first_new;
    review += needs_review;
    needs_review = false;
    first_new = NULL;
    while (next != NULL) {
        struct session_state *state = next;
        next = TAILQ_NEXT(state, link);
        struct batch *batch = NULL;
        enum admission admission = check_keys(state, &batch);
        if (admission == ADMIT_NOW && batch == NULL) {
            admission = check_class(state, &batch);
        }
        struct hot_set *granted = NULL;
        if (admission == ADMIT_NOW) {
            admission = check_grant(state, &granted, &batch);
        }
        /* A turn that needs several groups must not pass one group's stall on to the others. */
        bool spans_groups = __builtin_popcountll(state->turn.groups) > 1;
        if (admission == ADMIT_NOW) {
            join(batch != NULL ? batch : open_batch(state), state, granted);
            continue;
        }
        metric_add(&redis_postponed_count, 1);
        if (admission == ADMIT_SOON || !spans_groups) {
            reserve_keys(state);
        }
    }
    hot_sets_end_pass();
    if (!TAILQ_EMPTY(&waiting)) {
        schedule_review();
    }
}

void scheduler_release(struct batch *batch)
{
    for (struct session_state *state = TAILQ_FIRST(&batch->sessions); state != NULL;
         state = TAILQ_NEXT(state, link)) {
        for (size_t i = 0; i < state->keys.count; i++) {
            if (state->keys.items[i].holder != NULL) {
                LIST_REMOVE(&state->keys.items[i], link);
            }
        }
        held_turns_note_end(&state->turn);
        if (state->keys.capacity > IDLE_KEYS_MAX) {
            ARRAY_DEINIT(&state->keys);
        }
    }
    struct batch_class *class = batch->class;
    if (batch->is_awaited || class->is_awaited) {
        class->is_awaited = false;
        scheduler_review();
    }
    class->bulk = class->bulk == batch ? NULL : class->bulk;
    class->key_count -= batch->key_count;
    if (--class->batch_count == 0) {
        hash_table_remove(&classes, hash_of_class(class->store, class->groups), class);
        free(class);
    }
    batch_count--;
}
