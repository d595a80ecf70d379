#include "gateway/redis/commands/popped.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/blocking.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/shortage.h"

enum { RETRY_MS = 200, PATIENCE_MS = 5 * 60 * 1000 };

METRIC(redis_returned_pop_count, COUNTER,
       "blocking pops that were undone because their client had left")

struct popped {
    struct popped *next; /* an earlier pop */
    struct store *store; /* a reference */
    const struct command *command;
    uint32_t db;
    int64_t expire_at_ms; /* the key's, before the pop */
    struct buf arguments; /* { sized argument } of the command that puts them back */
    size_t argument_count;
    struct charge charge;
};

static uint64_t pending_count;

uint64_t popped_pending_count(void)
{
    return pending_count;
}

bool call_undo_with_unlisted(struct call *call, const struct command *command)
{
    if (call->block == NULL || call->nested || (call->command->flags & COMMAND_BLOCKING) == 0) {
        return false;
    }
    if (call->block->popped == NULL) {
        const struct popped popped = {.store = store_ref(tx_store(call->tx)),
                                      .charge = accounting_charge_of(tx_store(call->tx)),
                                      .command = command,
                                      .db = call->db};
        call->block->popped = mem_dup(&popped, sizeof(popped));
        call_undo_argument(call, bytes_of_string(command->name));
        tx_track_outcome(call->tx);
    }
    return true;
}

bool call_undo_with(struct call *call, const char *command, const struct object *object)
{
    if (!call_undo_with_unlisted(call, command_find(bytes_of_string(command)))) {
        return false;
    }
    ASSERT(call->block->popped->argument_count == 1);
    call->block->popped->expire_at_ms = object->expire_at_ms;
    call_undo_argument(call, object->key);
    return true;
}

void call_undo_argument(struct call *call, struct bytes argument)
{
    /* The copy outlives the run, and sending the reply briefly needs a second one. */
    struct charge *charge = &call->block->popped->charge;
    size_t size = argument.size + sizeof(argument);
    tx_charge(call->tx, size);
    charge_force(charge, charge->amount + size);
    put_sized(&call->block->popped->arguments, argument);
    call->block->popped->argument_count++;
}

void popped_discard(struct popped *popped)
{
    while (popped != NULL) {
        struct popped *next = popped->next;
        charge_release(&popped->charge);
        store_unref(popped->store);
        buf_deinit(&popped->arguments);
        free(popped);
        popped = next;
    }
}

void popped_move(struct popped **list, struct popped **popped)
{
    if (*popped != NULL) {
        (*popped)->next = *list;
        *list = *popped;
        *popped = NULL;
    }
}

struct push {
    const struct popped *popped;
    struct reply reply;
    enum undo_result result;
};

void call_reply_undone(struct call *call, enum undo_result result)
{
    struct push *push = (void *)((char *)call->reply - offsetof(struct push, reply));
    push->result = result;
    reply_ok(call->reply);
}

/* A pop that empties a key deletes it with its TTL, so the push restores that too. */
static void run_push(struct tx *tx, void *context)
{
    struct push *push = context;
    const struct popped *popped = push->popped;
    tx_overdraw(tx); /* a refusal would lose the elements */
    struct bytes *argv = tx_alloc(tx, popped->argument_count * sizeof(*argv));
    struct reader reader = reader_of(buf_view(&popped->arguments));
    for (size_t i = 0; i < popped->argument_count; i++) {
        argv[i] = get_sized(&reader, SIZE_MAX);
    }
    buf_clear(&push->reply.buf);
    tx_track_outcome(tx);
    struct object *object = tx_get(tx, popped->db, argv[1]);
    bool creates = object->type == OBJECT_NONE;
    command_run(&(struct call){.tx = tx,
                               .command = popped->command,
                               .argc = popped->argument_count,
                               .argv = argv,
                               .reply = &push->reply,
                               .db = popped->db});
    if (push->reply.buf.data[0] == '-') { /* "-TEXT\r\n" */
        tx_abort(tx, "%.*s", (int)push->reply.buf.size - 3, (const char *)push->reply.buf.data + 1);
    }
    if (tx_shortage(tx) != NULL) {
        tx_shortage(tx)->adds_data = false; /* it only returns what the pop has freed */
    }
    if (creates && popped->expire_at_ms != 0) {
        object_expire_at(object, popped->expire_at_ms);
    }
}

static void push_patiently(const struct popped *popped)
{
    struct push push = {.popped = popped};
    struct tx_result result;
    uint64_t deadline_ms = loop_monotonic_ms() + PATIENCE_MS;
    for (;; fiber_sleep_ms(RETRY_MS)) {
        tx_run(popped->store, run_push, &push, &result);
        if (result.doubt != NULL) {
            result.outcome = tx_settle(popped->store, result.doubt);
        }
        if (result.outcome != SKV_NOT_DONE || result.code == SKV_INVALID ||
            result.code == SKV_DENIED || loop_monotonic_ms() >= deadline_ms) {
            break;
        }
    }
    buf_deinit(&push.reply.buf);
    if (result.outcome == SKV_DONE && push.result != UNDO_LOST) {
        metric_add(&redis_returned_pop_count, push.result == UNDO_DONE);
    } else {
        log_event(LOG_ERROR, "redis.pop_lost", "db=%u why=\"%s\"", popped->db,
                  result.outcome == SKV_DONE ? "it used NOACK, and its group has read on"
                                             : result.error);
    }
}

static void push_all(void *context)
{
    for (const struct popped *popped = context; popped != NULL; popped = popped->next) {
        push_patiently(popped);
    }
    popped_discard(context);
    pending_count--;
}

void popped_put_back(struct popped *popped)
{
    pending_count++;
    fiber_start(push_all, popped);
}

void popped_settle(struct popped *list, struct store *store, struct tx_doubt *doubt)
{
    pending_count++;
    enum skv_outcome outcome = tx_settle(store, doubt);
    if (outcome == SKV_DONE && list != NULL) {
        popped_put_back(list);
    } else {
        if (outcome == SKV_UNKNOWN && list != NULL) {
            log_event(LOG_ERROR, "redis.pop_lost", "db=%u why=\"its outcome stays unknown\"",
                      list->db);
        }
        popped_discard(list);
    }
    pending_count--;
}
