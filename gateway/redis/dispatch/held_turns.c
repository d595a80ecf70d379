/* Holds new turns for as long as gathering.h decides, and then passes them to the scheduler. Each
 * user has a gathering for each kind of turn, so a read never waits for a write or for another user. */
#include "gateway/redis/dispatch/internal.h"

#include "base/clock.h"
#include "client/timers.h"

enum turn_kind { TURN_READ, TURN_SET, TURN_BULK, TURN_KIND_COUNT };

/* The sessions of its held and running turns keep its store alive. */
struct held_turns {
    struct timer_node timer; /* first, so that a timer's pointer is its owner's */
    struct gathering gathering;
    TAILQ_HEAD(, session_state) sessions;
};

static void on_alarm(void *context);

static struct timers timers;
static struct loop_task alarm_task = {.run = on_alarm};

static struct held_turns *find_of_kind(struct store *store, enum turn_kind kind)
{
    struct held_turns **all = store_held_turns(store);
    if (*all == NULL) {
        *all = mem_calloc(TURN_KIND_COUNT, sizeof(**all));
        for (size_t i = 0; i < TURN_KIND_COUNT; i++) {
            gathering_init(&(*all)[i].gathering, i == TURN_BULK);
            TAILQ_INIT(&(*all)[i].sessions);
        }
    }
    return &(*all)[kind];
}

/* NULL: the turn is never held. */
static struct held_turns *find_peers(const struct session_state *state)
{
    const struct turn *turn = &state->turn;
    struct store *store = state->session.store;
    /* A turn that fills half of a batch gains little, and would delay the others. */
    if (turn->key_count == 0 || turn->key_count > BATCH_REQUESTS_MAX / 2 ||
        turn->bytes > BATCH_BYTES_MAX / 2 || turn->alone || store == NULL ||
        (state->queue.first->command->flags & COMMAND_BLOCKING) != 0) {
        return NULL;
    }
    if (!turn->writes) {
        return find_of_kind(store, TURN_READ);
    }
    return turn->blind ? find_of_kind(store, turn->key_count > 1 ? TURN_BULK : TURN_SET) : NULL;
}

static void release(struct held_turns *held)
{
    gathering_release(&held->gathering);
    timers_clear(&timers, &held->timer);
    while (!TAILQ_EMPTY(&held->sessions)) {
        struct session_state *state = TAILQ_FIRST(&held->sessions);
        TAILQ_REMOVE(&held->sessions, state, link);
        scheduler_enqueue(state);
    }
}

static void on_alarm(void *context)
{
    (void)context;
    uint64_t now_ns = clock_now_ns(clock_system());
    for (struct timer_node *next = timers_first(&timers); next != NULL;
         next = timers_first(&timers)) {
        if (next->at_ns > now_ns) {
            loop_set_alarm(&alarm_task, next->at_ns - now_ns);
            return;
        }
        release((struct held_turns *)next);
    }
}

static void follow_gathering(struct held_turns *held, uint64_t now_ns)
{
    uint64_t release_ns = held->gathering.release_ns;
    if (release_ns == 0) {
        return;
    }
    if (release_ns <= now_ns) {
        release(held);
    } else if (held->timer.place == 0 || held->timer.at_ns != release_ns) {
        timers_set(&timers, &held->timer, release_ns);
        loop_defer(&alarm_task); /* the other clients may still arrive in this iteration */
    }
}

void held_turns_add(struct session_state *state)
{
    struct held_turns *held = find_peers(state);
    uint64_t now_ns = held != NULL ? clock_now_ns(clock_system()) : 0;
    state->turn.peers = held;
    if (held != NULL && gathering_arrive(&held->gathering, state->turn.groups, now_ns)) {
        TAILQ_INSERT_TAIL(&held->sessions, state, link);
        follow_gathering(held, now_ns);
    } else {
        scheduler_enqueue(state);
    }
}

void held_turns_note_start(struct turn *turn)
{
    if (turn->peers != NULL) {
        turn->gathered.groups = turn->groups;
        turn->gathered.started_ns = clock_now_ns(clock_system());
        gathering_begin(&turn->peers->gathering, &turn->gathered);
    }
}

void held_turns_note_end(struct turn *turn)
{
    if (turn->peers != NULL) {
        uint64_t now_ns = clock_now_ns(clock_system());
        gathering_end(&turn->peers->gathering, &turn->gathered, now_ns);
        follow_gathering(turn->peers, now_ns);
    }
}
