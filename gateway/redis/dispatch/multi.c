/* MULTI, EXEC and WATCH. The session queues the commands, and clears the queue after EXEC's reply. */
#include "gateway/redis/dispatch/internal.h"

#include "gateway/common/memory/byte_queue.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/dispatch/groups.h"
#include "gateway/redis/storage/placeholder.h"

enum { IMMEDIATE_REMOVALS_MAX = 16 * 1024, IMMEDIATE_BYTES_MAX = 32 * 1024 * 1024 };

/* A long queue, which is freed gradually. */
struct discarded_queue {
    struct request_queue queue;
    struct charge charge;
};

static struct session_state *state_of(const struct call *call)
{
    return (struct session_state *)call->session;
}

static void clear_watches(struct multi *multi)
{
    interest_remove_all(&multi->watches);
    multi->watch_touched = false;
}

static void free_discarded(void *context)
{
    struct discarded_queue *discarded = context;
    while (discarded->queue.first != NULL) {
        struct request *request = request_queue_pop(&discarded->queue);
        fiber_work(FIBER_ITEM_WORK + request->memory_bytes);
        buffer_free(request, request->memory_bytes);
    }
    charge_release(&discarded->charge);
    free(discarded);
}

void multi_clear(struct session_state *state)
{
    clear_watches(&state->multi);
    if (state->multi.queue.count > IMMEDIATE_REMOVALS_MAX ||
        state->multi.queue.bytes > IMMEDIATE_BYTES_MAX) {
        struct discarded_queue discarded = {state->multi.queue,
                                            accounting_charge_of(state->session.store)};
        charge_force(&discarded.charge, discarded.queue.bytes);
        fiber_start_for(discarded.charge.account, free_discarded,
                        mem_dup(&discarded, sizeof(discarded)));
        state->multi.queue = (struct request_queue){0};
    }
    while (state->multi.queue.first != NULL) {
        free(request_queue_pop(&state->multi.queue));
    }
    state->multi = (struct multi){0};
}

int64_t session_multi_count(const struct session *session)
{
    const struct multi *multi = &((const struct session_state *)session)->multi;
    return multi->open || multi->inline_first != NULL ? (int64_t)multi->queue.count : -1;
}

size_t session_multi_bytes(const struct session *session)
{
    const struct session_state *state = (const struct session_state *)session;
    return state->multi.queue.bytes + state->interest_bytes;
}

static void run_multi(struct call *call)
{
    if (state_of(call)->multi.open) {
        reply_error(call->reply, "ERR MULTI calls can not be nested");
        return;
    }
    state_of(call)->multi.open = state_of(call)->multi.inline_first == NULL;
    reply_ok(call->reply);
}

static void run_discard(struct call *call)
{
    if (!state_of(call)->multi.open) {
        reply_error(call->reply, "ERR DISCARD without MULTI");
        return;
    }
    multi_clear(state_of(call));
    reply_ok(call->reply);
}

static bool is_watching(const struct session_state *state, const struct object *object)
{
    const struct interesting_key *key = interest_find_key(object->db, object->key);
    const struct interest *interest = key != NULL ? TAILQ_FIRST(&key->interests) : NULL;
    while (interest != NULL && interest->owner->state != state) {
        interest = TAILQ_NEXT(interest, link);
    }
    return interest != NULL;
}

static void run_watch(struct call *call)
{
    struct session_state *state = state_of(call);
    if (state->multi.open) {
        reply_error(call->reply, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    /* A refusal, for a permission or for memory, comes before the first key is watched. */
    for (size_t i = 1; i < call->argc; i++) {
        fiber_yield_if_due();
        tx_charge(call->tx, interest_cost(tx_get(call->tx, call->db, call->argv[i])->key));
    }
    tx_add_placeholders(call->tx);
    reply_ok(call->reply);
    for (size_t i = 1; i < call->argc; i++) {
        fiber_yield_if_due();
        tx_refund(call->tx, interest_cost(call->argv[i]));
        struct object *object = tx_get(call->tx, call->db, call->argv[i]);
        if (!is_watching(state, object)) {
            uint64_t version = object_version(object); /* may restart the run */
            interest_add(&state->multi.watches, state, object->db, object->key)->version = version;
        }
    }
}

static void run_unwatch(struct call *call)
{
    if (!call->nested) { /* EXEC may run again, and then needs them */
        clear_watches(&state_of(call)->multi);
    }
    reply_ok(call->reply);
}

static void bind_request(struct call *call, const struct request *request)
{
    call->command = request->command;
    call->argc = request->argc;
    call->argv = request->argv;
}

void multi_prefetch(struct tx *tx, const struct session_state *state)
{
    for (const struct interest *watch = state->multi.watches; watch != NULL; watch = watch->next) {
        fiber_work(FIBER_ITEM_WORK);
        tx_prefetch(tx, watch->key->db, watch->key->name);
    }
    struct call call = {.tx = tx, .db = state->session.db};
    for (const struct request *request = state->multi.queue.first;
         request != NULL && strcmp(request->command->name, "select") != 0;
         request = request->next) {
        fiber_work(FIBER_ITEM_WORK);
        bind_request(&call, request);
        command_prefetch(&call);
    }
}

void multi_note_reads(const struct tx *tx, struct multi *multi)
{
    for (const struct interest *watch = multi->watches; watch != NULL; watch = watch->next) {
        fiber_work(FIBER_ITEM_WORK);
        multi->watch_touched |=
            watch->version == 0 && tx_has_found(tx, watch->key->db, watch->key->name);
    }
}

static bool watches_hold(struct tx *tx, const struct multi *multi)
{
    for (const struct interest *watch = multi->watches; watch != NULL; watch = watch->next) {
        fiber_work(FIBER_ITEM_WORK);
        struct object *object = tx_get(tx, watch->key->db, watch->key->name);
        uint64_t version = object_version(object);
        /* A watch that got no placeholder ignores those of other clients. */
        bool is_absent = object->type == OBJECT_NONE && version != UINT64_MAX;
        if (watch->version == 0 ? !is_absent : version != watch->version) {
            return false;
        }
    }
    return !multi->watch_touched;
}

/* The commands end with their list, or before an EXEC. */
static void run_commands(struct call *call, const struct request *first)
{
    size_t count = 0;
    for (const struct request *at = first; at != NULL && !multi_is_exec(at); at = at->next) {
        fiber_work(FIBER_ITEM_WORK);
        count++;
    }
    struct call nested = *call;
    nested.nested = true;
    nested.block = NULL;
    reply_array(call->reply, count);
    for (const struct request *at = first; at != NULL && !multi_is_exec(at); at = at->next) {
        fiber_work(FIBER_ITEM_WORK);
        bind_request(&nested, at);
        command_run(&nested);
    }
    call->db = nested.db;
}

static void run_exec(struct call *call)
{
    const struct multi *multi = &state_of(call)->multi;
    if (multi->inline_first != NULL) {
        run_commands(call, multi->inline_first);
    } else if (!multi->open) {
        reply_error(call->reply, "ERR EXEC without MULTI");
    } else if (multi->refused) {
        reply_error(call->reply, "EXECABORT Transaction discarded because of previous errors.");
    } else if (!watches_hold(call->tx, multi)) {
        reply_null_array(call->reply);
    } else {
        run_commands(call, multi->queue.first);
    }
}

bool multi_is_start(const struct request *request)
{
    return request->command != NULL && request->command->run == run_multi;
}

size_t multi_inline_count(const struct session_state *state, const struct request *first)
{
    enum {
        REQUESTS_MAX = 64,
        REQUEST_BYTES_MAX = 8 * 1024,
        EXCLUDED = COMMAND_ALONE | COMMAND_NO_QUEUE | COMMAND_NO_MULTI | COMMAND_BLOCKING,
    };
    if (state->session.tracker == NULL || state->multi.watches != NULL || !multi_is_start(first)) {
        return 0;
    }
    const struct request *at = first->next;
    for (size_t count = 2;
         count <= REQUESTS_MAX && at != NULL && at->command != NULL && !at->aborted && !at->skipped;
         count++, at = at->next) {
        if (multi_is_exec(at)) {
            return count;
        }
        if ((at->command->flags & (COMMAND_READONLY | EXCLUDED)) != COMMAND_READONLY ||
            at->memory_bytes > REQUEST_BYTES_MAX) {
            break;
        }
    }
    return 0;
}

bool multi_is_exec(const struct request *request)
{
    return request->command != NULL && request->command->run == run_exec;
}

enum { CONTROL = COMMAND_NO_SCRIPT | COMMAND_NO_QUEUE };

const struct command multi_commands[] = {
    {"multi", run_multi, 1, .flags = CONTROL | COMMAND_ALONE},
    {"exec", run_exec, 1, .flags = CONTROL,
     .difference = "A missing permission, a full quota or an exceeded limit discards the whole "
                   "transaction at EXEC."},
    {"discard", run_discard, 1, .flags = CONTROL | COMMAND_ALONE},
    {"watch", run_watch, -2, CONTROL | COMMAND_ALONE, .keys = {1, -1, 1, 0},
     .difference =
         "It writes a hidden row for a missing key. If the user may not write the key, or at a "
         "full disk or quota, it can miss that another gateway created and deleted the key. "
         "EXEC can fail although nothing has changed: under heavy contention, or if a missing "
         "key was first watched over five minutes ago."},
    {"unwatch", run_unwatch, 1, .flags = COMMAND_NO_SCRIPT | COMMAND_ALONE},
    {0},
};
