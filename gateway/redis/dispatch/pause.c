/* See pause.h. Each pause has a fiber, which ends and frees it. */
#include "gateway/redis/dispatch/pause.h"

#include "base/containers/hash_table.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/dispatch/groups.h"

enum { DRAIN_POLL_MS = 5, SLEEP_MS_MAX = 3600 * 1000 };

struct user_pause {
    uint64_t user;
    uint64_t until_ms;
    bool holds_reads;
    struct wait_queue ender;
};

static struct hash_table pauses;
static struct hash_table waiting; /* sessions */
static size_t idle_count;         /* those of them that are not blocked */

static bool has_user(const void *pause, const void *user)
{
    return ((const struct user_pause *)pause)->user == *(const uint64_t *)user;
}

static struct user_pause *find_pause(const struct session *session)
{
    return hash_table_find(&pauses, session->user, has_user, &session->user);
}

static void run_unpause(struct call *call)
{
    struct user_pause *pause = find_pause(call->session);
    if (pause != NULL) {
        pause->until_ms = 0;
        pause->holds_reads = false;
        wait_queue_wake_all(&pause->ender);
    }
    reply_ok(call->reply);
}

static bool may_write(const struct request *request)
{
    return (request->command->flags & (COMMAND_WRITE | COMMAND_MAY_WRITE)) != 0;
}

/* A client can always log in and end the pause, which would otherwise need a restart. */
static bool applies_to(const struct user_pause *pause, const struct session_state *state)
{
    const struct request *first = state->queue.first;
    if (first->command == NULL || state->session.store == NULL ||
        (first->command->flags & COMMAND_NO_AUTH) != 0 || first->command->run == run_unpause) {
        return false;
    }
    const struct request *queued = multi_is_exec(first) ? state->multi.queue.first : NULL;
    while (queued != NULL && !may_write(queued)) {
        queued = queued->next;
    }
    return pause->holds_reads || may_write(first) || queued != NULL;
}

bool pause_holds(struct session_state *state)
{
    struct session *session = &state->session;
    const struct user_pause *pause = hash_table_count(&pauses) > 0 ? find_pause(session) : NULL;
    if (pause == NULL || session->is_paused) {
        return session->is_paused;
    }
    if (!applies_to(pause, state)) {
        state->solo_count = max_of(state->solo_count, 1); /* its turn must not include a write */
        return false;
    }
    session->is_paused = true;
    idle_count += !session_is_blocked(session);
    hash_table_add(&waiting, (uintptr_t)state, state);
    if (session->connection != NULL) {
        session->transport->progress(session->connection);
    } else {
        session_resume(session);
    }
    return true;
}

void pause_forget(struct session_state *state)
{
    if (state->session.is_paused) {
        state->session.is_paused = false;
        idle_count -= !session_is_blocked(&state->session);
        hash_table_remove(&waiting, (uintptr_t)state, state);
    }
}

size_t pause_waiting_count(void)
{
    return idle_count;
}

static void await_end(void *context)
{
    struct user_pause *pause = context;
    while (wait_queue_wait(&pause->ender,
                           min_of(pause->until_ms, loop_monotonic_ms() + SLEEP_MS_MAX))) {
    }
    hash_table_remove(&pauses, pause->user, pause);
    struct hash_table all = waiting;
    waiting = (struct hash_table){0};
    for (size_t i = 0; i < hash_table_count(&all); i++) {
        struct session_state *state = hash_table_at(&all, i);
        state->session.is_paused = state->session.user != pause->user;
        if (state->session.is_paused) {
            hash_table_add(&waiting, (uintptr_t)state, state);
        } else if (state->phase == SESSION_PARKED) {
            block_wake(state);
        } else {
            idle_count -= !session_is_blocked(&state->session);
            session_resume(&state->session);
        }
    }
    hash_table_deinit(&all);
    free(pause);
}

static bool has_running_writes(uint64_t user)
{
    for (const struct session_state *state = LIST_FIRST(&session__connected); state != NULL;
         state = LIST_NEXT(state, connected_link)) {
        if (state->session.user == user && state->turn.writes &&
            (state->phase == SESSION_WAITING || state->phase == SESSION_RUNNING)) {
            return true;
        }
    }
    return false;
}

static bool parse_pause(struct call *call, int64_t *duration_ms, bool *holds_reads)
{
    *holds_reads = call->argc == 3 || argument_is(call->argv[3], "all");
    if (call->argc > 4) {
        reply_error(
            call->reply,
            "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try CLIENT HELP.",
            ARGUMENT_TEXT(call->argv[1]));
    } else if (!*holds_reads && !argument_is(call->argv[3], "write")) {
        reply_error(call->reply, "ERR CLIENT PAUSE mode must be WRITE or ALL");
    } else if (!text_to_integer(call->argv[2], duration_ms)) {
        reply_error(call->reply, "ERR timeout is not an integer or out of range");
    } else if (*duration_ms < 0) {
        reply_error(call->reply, "ERR timeout is negative");
    } else {
        return true;
    }
    return false;
}

static void run_pause(struct call *call)
{
    int64_t duration_ms = 0;
    bool holds_reads = false;
    if (!parse_pause(call, &duration_ms, &holds_reads)) {
        return;
    }
    const struct session *session = call->session;
    struct user_pause *pause = find_pause(session);
    if (pause == NULL) {
        pause = mem_dup(&(struct user_pause){.user = session->user}, sizeof(*pause));
        hash_table_add(&pauses, pause->user, pause);
        fiber_start(await_end, pause);
    }
    pause->until_ms = max_of(pause->until_ms, loop_monotonic_ms() + (uint64_t)duration_ms);
    pause->holds_reads |= holds_reads;
    /* The caller relies on seeing no further write. But writes may be waiting for its MULTI. */
    while (!call->nested && find_pause(session) != NULL && has_running_writes(session->user)) {
        fiber_sleep_ms(DRAIN_POLL_MS);
    }
    reply_ok(call->reply);
}

const struct command pause_commands[] = {
    {"client|pause", run_pause, -3, COMMAND_ALONE | COMMAND_NO_SCRIPT,
     .difference = "Pauses only the same user's connections to this gateway, and never `AUTH`, "
                   "`HELLO` or `CLIENT UNPAUSE`. Keys still expire. WRITE also pauses scripts with "
                   "the flag `no-writes`."},
    {"client|unpause", run_unpause, 2, .flags = COMMAND_ALONE | COMMAND_NO_SCRIPT},
    {0},
};
