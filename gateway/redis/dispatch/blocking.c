/* Blocking commands. A blocked session watches its keys' heads, and runs its command again when one
 * changes. It also does so when a watch opens, because the key may have changed before that. */
#include "gateway/redis/dispatch/internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/row_watch.h"

#include <event2/event.h>

bool call_block(struct call *call, const struct bytes *keys, size_t count, uint64_t timeout_ms)
{
    struct block *block = call->block;
    if (block == NULL || call->nested) {
        return false;
    }
    ASSERT(count > 0);
    ASSERT((call->command->flags & COMMAND_BLOCKING) != 0);
    block->requested = true;
    block->timeout_ms = timeout_ms;
    buf_clear(&block->keys);
    buf_clear(&block->rewrites);
    for (size_t i = 0; i < count; i++) {
        put_sized(&block->keys, keys[i]);
    }
    return true;
}

bool call_was_blocked(const struct call *call)
{
    return call->block != NULL && call->block->interests != NULL;
}

void call_rewrite(struct call *call, size_t index, struct bytes argument)
{
    ASSERT(call->block->requested);
    ASSERT(index < call->argc);
    put_varint(&call->block->rewrites, index);
    put_sized(&call->block->rewrites, argument);
}

void block_clear(struct session_state *state)
{
    struct block *block = &state->block;
    session__totals.blocked -= block->interests != NULL;
    interest_remove_all(&block->interests);
    if (block->timer != NULL) {
        event_free(block->timer);
    }
    buf_deinit(&block->keys);
    buf_deinit(&block->rewrites);
    buf_deinit(&block->arguments);
    free(block->error);
    *block = (struct block){0};
}

void block_wake(struct session_state *state)
{
    state->block.woken = true;
    if (state->phase == SESSION_PARKED) {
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

static bool may_add_elements(const struct skv_change *change)
{
    return change->kind == SKV_CHANGE_PUT || change->kind == SKV_CHANGE_LOST;
}

static void on_row_event(void *context, const struct row_event *event)
{
    if (event->kind == ROW_WATCH_FAILED) {
        cancel(context, event->error);
    } else if (event->kind == ROW_WATCH_OPEN || may_add_elements(event->change)) {
        block_wake(context);
    }
}

static void begin(struct session_state *state)
{
    struct block *block = &state->block;
    struct buf head = {0};
    for (struct reader keys = reader_of(buf_view(&block->keys)); reader_left(&keys) > 0;) {
        struct bytes key = get_sized(&keys, SIZE_MAX);
        struct interest *interest = interest_add(&block->interests, state, state->session.db, key);
        buf_clear(&head);
        layout_head(&head, state->session.db, key);
        interest->listener =
            row_watch_add(state->session.store, buf_view(&head), false, on_row_event, state);
        interest->key->blocked_count++;
    }
    buf_deinit(&head);
    block->arguments = block->rewrites;
    block->rewrites = (struct buf){0};
    for (struct reader reader = reader_of(buf_view(&block->arguments)); reader_left(&reader) > 0;) {
        uint64_t index = get_varint(&reader);
        state->queue.first->argv[index] = get_sized(&reader, SIZE_MAX);
    }
    if (block->timeout_ms != 0) {
        struct timeval delay = loop_timeval(block->timeout_ms);
        block->deadline_ms = loop_monotonic_ms() + block->timeout_ms;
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

bool session_unblock(struct session *session, bool with_error)
{
    if (!session_is_blocked(session)) {
        return false;
    }
    cancel((struct session_state *)session,
           with_error ? "UNBLOCKED client unblocked via CLIENT UNBLOCK" : NULL);
    return true;
}
