/* Blocking commands. A blocked session waits in a line for each of its keys (wait_lines.c), and runs its
 * command again when it is woken. */
#include "gateway/redis/dispatch/internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/dispatch/pause.h"
#include "gateway/redis/storage/row_watch.h"
#include "gateway/redis/tracking/tracking.h"

#include <event2/event.h>

enum { TURN_KEYS_MAX = 128 };

static uint64_t cost_max = UINT64_MAX;

void session_limit_blocking_memory(uint64_t bytes_max)
{
    cost_max = bytes_max;
}

static size_t cost_of(struct bytes key)
{
    return interest_cost(key) + row_watch_cost(key.size);
}

/* The command has read these keys, so the user has permission for them. */
void block_reserve_keys(struct call *call, const struct bytes *keys, size_t count)
{
    struct block_request *block = call->block;
    size_t cost = 0;
    for (size_t i = 0; i < count; i++) {
        cost += cost_of(keys[i]) + 2 * keys[i].size;
    }
    if (cost > cost_max) {
        tx_abort(call->tx,
                 "OOM blocking on %zu keys would exceed --client-memory or "
                 "--total-client-memory; use fewer keys",
                 count);
    }
    tx_charge(call->tx, cost);
    block->cost = cost;
    buf_clear(&block->keys);
    for (size_t i = 0; i < count; i++) {
        fiber_yield_if_due();
        put_sized(&block->keys, keys[i]);
    }
}

void block_clear(struct session_state *state)
{
    struct block *block = &state->block;
    if (block->interests != NULL) {
        session__totals.blocked--;
        if (block->woken || state->phase != SESSION_PARKED) {
            block->interests->owner->wake_count =
                (uint32_t)max_of(block->request.successor_count, 1);
        }
    }
    pause_forget(state);
    interest_remove_all(&block->interests);
    if (block->timer != NULL) {
        event_free(block->timer);
    }
    if (block->next_keys != NULL) {
        event_free(block->next_keys);
    }
    charge_release(&block->charge);
    buf_deinit(&block->request.keys);
    buf_deinit(&block->request.rewrites);
    buf_deinit(&block->arguments);
    free(block->error);
    *block = (struct block){0};
}

void block_wake(struct session_state *state)
{
    state->block.woken = true;
    if (state->phase == SESSION_PARKED && !pause_holds(state)) {
        scheduler_submit(state);
    }
}

/* A run in progress may pop an element, so the cancellation waits for its result. */
static void cancel(struct session_state *state, const char *error)
{
    struct block *block = &state->block;
    if (!block->canceled) {
        block->canceled = true;
        block->error = error != NULL ? mem_strdup(error) : NULL;
    }
    if (state->phase != SESSION_PARKED) {
        return;
    }
    if (block->error != NULL) {
        reply_error(&state->reply, "%s", block->error);
    } else {
        reply_null_array(&state->reply);
    }
    session__complete(state, 1);
    tracking_note_refusal(&state->session);
}

static void on_timer(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    struct session_state *state = context;
    uint64_t now_ms = loop_monotonic_ms();
    if (now_ms > state->block.deadline_ms) {
        cancel(state, NULL);
        return;
    }
    /* The timer's clock is coarse, so it can fire early. */
    struct timeval delay = loop_timeval(state->block.deadline_ms - now_ms + 1);
    evtimer_add(state->block.timer, &delay);
}

void block_recheck(struct session_state *state)
{
    state->block.woken = true;
    if (state->block.watched_offset == state->block.request.keys.size) {
        block_wake(state);
    }
}

static void watch_next_keys(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    struct session_state *state = context;
    struct block *block = &state->block;
    struct reader keys = reader_of(buf_view(&block->request.keys));
    (void)get_bytes(&keys, block->watched_offset);
    for (size_t i = 0; i < TURN_KEYS_MAX && reader_left(&keys) > 0; i++) {
        struct bytes key = get_sized(&keys, SIZE_MAX);
        charge_force(&block->charge, block->charge.amount - cost_of(key));
        struct interest *interest = interest_add(&block->interests, state, state->session.db, key);
        block->woken |= !wait_line_join(interest);
        if (interest->key->blocked_count == 1) {
            interest_count_bytes(interest->owner, row_watch_cost(key.size));
        }
    }
    block->watched_offset = block->request.keys.size - reader_left(&keys);
    if (reader_left(&keys) > 0) {
        if (block->next_keys == NULL) {
            block->next_keys = evtimer_new(loop_base(), watch_next_keys, state);
        }
        evtimer_add(block->next_keys, &(struct timeval){0});
    } else if (block->woken) {
        block_wake(state);
    }
}

static void begin(struct session_state *state)
{
    struct block *block = &state->block;
    static uint64_t last_number;
    block->request.was_blocked = true;
    block->number = ++last_number;
    block->charge = accounting_charge_of(state->session.store);
    charge_force(&block->charge, block->request.cost); /* the run has just released it */
    watch_next_keys(-1, 0, state);
    block->arguments = block->request.rewrites;
    block->request.rewrites = (struct buf){0};
    for (struct reader reader = reader_of(buf_view(&block->arguments)); reader_left(&reader) > 0;) {
        uint64_t index = get_varint(&reader);
        state->queue.first->argv[index] = get_sized(&reader, SIZE_MAX);
    }
    if (block->request.timeout_ms != 0) {
        struct timeval delay = loop_timeval(block->request.timeout_ms);
        block->deadline_ms = loop_monotonic_ms() + block->request.timeout_ms;
        block->timer = evtimer_new(loop_base(), on_timer, state);
        evtimer_add(block->timer, &delay);
    }
    session__totals.blocked++;
}

void block_park(struct session_state *state)
{
    session__set_phase(state, SESSION_PARKED);
    if (state->session.connection == NULL) {
        session_resume(&state->session);
    } else if (state->block.interests == NULL) {
        begin(state);
        state->session.transport->progress(state->session.connection);
    } else if (state->block.canceled) {
        cancel(state, NULL);
    } else if (state->block.woken) {
        block_wake(state);
    }
}

bool session_is_blocked(const struct session *session)
{
    return ((const struct session_state *)session)->block.interests != NULL;
}

bool block_cancel(struct session_state *state, const char *error)
{
    if (!session_is_blocked(&state->session)) {
        return false;
    }
    cancel(state, error);
    return true;
}

bool session_unblock(struct session *session, bool with_error)
{
    return block_cancel((struct session_state *)session,
                        with_error ? "UNBLOCKED client unblocked via CLIENT UNBLOCK" : NULL);
}
