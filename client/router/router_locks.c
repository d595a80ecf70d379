/* Commands that meet a transaction's lock, and those that release one.
 *
 * A transaction returns before its FINISH is applied, so the client's next get may find its own
 * lock. The reply to that FINISH ends the get's backoff. */
#include "client/router/router_internal.h"

enum {
    OWN_LOCK_HOLDS_MAX = 5, /* a lock that outlasts so many backoffs is probably another client's */
    OUT_OF_ORDER_HOLDS_MAX = 2,
};

void router__report_sent(struct router *router, struct command *command)
{
    if (command->sent_context != NULL) {
        struct command *receipt = mem_alloc(sizeof(*receipt));
        *receipt = (struct command){.state = COMMAND_ENDED,
                                    .kind = command->kind,
                                    .outcome = OUTCOME_UNKNOWN,
                                    .context = command->sent_context};
        router__list_append(&router->ended, receipt);
        command->sent_context = NULL;
    }
}

bool router__lock_met(struct router *router, struct command *command, uint64_t batch_id,
                      uint64_t now_ns)
{
    struct shard *shard = &router->shards[command->shard];
    bool stops_waiting = (command->is_out_of_order && command->holds >= OUT_OF_ORDER_HOLDS_MAX) ||
                         (command->limits_lock_wait &&
                          now_ns >= command->submitted_ns + ROUTER_LOCK_WAIT_MS * NS_PER_MS);
    if (stops_waiting && !command->maybe_executed) {
        router__end(router, command, OUTCOME_NOT_DONE, ERR_BUSY);
        return true;
    }
    if (!op_reads(command->kind) || command->holds >= OWN_LOCK_HOLDS_MAX) {
        return false;
    }
    if (batch_id < shard->unlocked_batch_id && command->hops < ROUTER_HOPS_MAX) {
        command->hops++;
        command->last_error = ERR_BUSY;
        router__route(router, command, true, now_ns);
        return true;
    }
    shard->has_blocked_read = true;
    return false;
}

void router__lock_released(struct router *router, uint32_t shard_index, uint64_t now_ns)
{
    struct shard *shard = &router->shards[shard_index];
    struct command *next = shard->has_blocked_read ? router->held.last : NULL;
    shard->unlocked_batch_id = router->next_batch_id;
    shard->has_blocked_read = false;
    while (next != NULL) { /* backwards, because routing may append to the list */
        struct command *command = next;
        next = command->prev;
        if (command->shard == shard_index && op_reads(command->kind) &&
            command->last_error == ERR_BUSY && command->holds <= OWN_LOCK_HOLDS_MAX) {
            router__list_remove(&router->held, command);
            router__route(router, command, true, now_ns);
        }
    }
}
