/* What becomes of commands when their batch is answered, lost or was never sent.
 *
 * The one rule behind all of it: an attempt that ended without an answer leaves maybe_executed
 * behind, and from then on only an answer to this very command (same client id, same sequence)
 * decides; 'not executed' said about a later attempt says nothing about an earlier one. */
#include "client/router/router_internal.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "proto/access.h"
#include "proto/transaction.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define REPLAN_NS (2 * NS_PER_MS)

static struct endpoint *endpoint_of(struct router *router, uint64_t connection)
{
    struct endpoint *at = router->endpoints;
    while (at != NULL && at->connection != connection &&
           !MUTANT(reply_of_old_connection_accepted)) {
        at = at->next;
    }
    return at;
}

static void free_batch(struct router *router, struct batch *batch)
{
    struct endpoint *endpoint = batch->endpoint;
    free(batch);
    router__endpoint_unref(router, endpoint);
}

/* Sends a command again, in front of what has waited less. */
static void again(struct router *router, struct command *command, int error, uint64_t now_ns)
{
    command->batch = NULL;
    command->last_error = error;
    if (MUTANT(retry_gets_new_sequence) && command->sequence != 0 && command->window_next == NULL) {
        command->sequence = router->next_sequence++;
    }
    router__route(router, command, true, now_ns);
}

/* All commands of an unlinked batch again; then the batch is gone. Backwards, so that they keep
 * their order. */
static void all_again(struct router *router, struct batch *batch, int error, bool maybe_executed,
                      uint64_t now_ns)
{
    if (batch->replica != NULL) {
        router__replica_failed(router, batch, now_ns);
        free_batch(router, batch);
        return;
    }
    /* All its replicas were asked in vain: it may be gone, while another one serves. */
    bool silent = batch->group->resting && error != ERR_BUSY && error != ERR_NO_SPACE;
    for (uint32_t i = batch->count; i > 0; i--) {
        struct command *command = batch->commands[i - 1];
        if (command != NULL) {
            if (silent) {
                (void)router__shard_declined(router, &router->shards[command->shard], batch->group,
                                             error);
            }
            if (maybe_executed && !MUTANT(lost_attempt_forgotten)) {
                command->maybe_executed = command->sequence != 0;
            }
            again(router, command, error, now_ns);
        }
    }
    free_batch(router, batch);
}

/* ---- connections ---- */

static void lose(struct router *router, struct endpoint *endpoint, int error, bool maybe_executed,
                 uint64_t now_ns)
{
    endpoint->connection = router->next_connection++;
    endpoint->references += endpoint->connected ? 0 : 1; /* it outlives its last batch in here */
    endpoint->connected = false;
    if (!MUTANT(applied_index_outlives_connection)) {
        endpoint->applied = (struct applied_history){0};
    }
    while (endpoint->batches != NULL) {
        struct batch *batch = endpoint->batches;
        struct group *group = batch->group;
        router__batch_unlink(router, batch, now_ns);
        router__group_declined(router, group, batch->leader_epoch, "", now_ns);
        all_again(router, batch, error, maybe_executed, now_ns);
    }
    router__carrier_leave(router, endpoint);
    router__rehome(router, now_ns);
    router__endpoint_unref(router, endpoint);
}

void router__give_up_connection(struct router *router, struct endpoint *endpoint, uint64_t now_ns)
{
    struct reset *reset = mem_calloc(1, sizeof(*reset));
    reset->connection = endpoint->connection;
    reset->next = router->resets;
    router->resets = reset;
    lose(router, endpoint, ERR_UNAVAILABLE, true, now_ns);
}

void router_connection_lost(struct router *router, uint64_t connection, uint64_t now_ns)
{
    struct endpoint *endpoint = endpoint_of(router, connection);
    if (endpoint != NULL) {
        lose(router, endpoint, ERR_UNAVAILABLE, true, now_ns);
    }
}

void router_connection_refused(struct router *router, uint64_t connection, int error,
                               uint64_t now_ns)
{
    struct endpoint *endpoint = endpoint_of(router, connection);
    if (endpoint != NULL) {
        lose(router, endpoint, error, false, now_ns);
    }
}

void router__batch_timed_out(struct router *router, struct batch *batch, uint64_t now_ns)
{
    for (uint32_t i = 0; i < batch->count; i++) {
        if (batch->commands[i] != NULL) {
            batch->commands[i]->timeouts++;
        }
    }
    router__give_up_connection(router, batch->endpoint, now_ns);
}

void router_batch_not_sent(struct router *router, uint64_t batch_id, uint64_t now_ns)
{
    struct batch *batch = router__batch_find(router, batch_id);
    if (batch == NULL) {
        return; /* its connection was lost before it could be sent */
    }
    router__batch_unlink(router, batch, now_ns);
    router__group_declined(router, batch->group, batch->leader_epoch, "", now_ns);
    all_again(router, batch, ERR_UNAVAILABLE, false, now_ns);
    router__rehome(router, now_ns);
}

const char *router_denied(const struct router *router)
{
    return router->denied;
}

void router_note_denied(struct router *router, const char *text)
{
    (void)snprintf(router->denied, sizeof(router->denied), "%s", text);
}

void router_slept(struct router *router, uint64_t ns)
{
    router->slept_ns += MUTANT(suspend_not_counted) ? 0 : ns;
}

/* ---- answers for a whole batch ---- */

static void end_all(struct router *router, struct batch *batch, int error)
{
    for (uint32_t i = 0; i < batch->count; i++) {
        struct command *command = batch->commands[i];
        if (command == NULL) {
            continue;
        }
        bool unknown = command->maybe_executed || err_outcome(error) == OUTCOME_UNKNOWN;
        router__end(router, command,
                    unknown && command->sequence != 0 ? OUTCOME_UNKNOWN : OUTCOME_NOT_DONE, error);
    }
    free_batch(router, batch);
}

static void place_refused(struct router *router, struct command *command, struct batch *batch,
                          int error, uint32_t jitter, uint64_t now_ns);

static void each_refused(struct router *router, struct batch *batch, int error, uint64_t now_ns)
{
    uint32_t jitter = router__jitter(router);
    for (uint32_t i = batch->count; i > 0; i--) {
        if (batch->commands[i - 1] != NULL) {
            place_refused(router, batch->commands[i - 1], batch, error, jitter, now_ns);
        }
    }
    free_batch(router, batch);
}

/* `batch` is unlinked; taken. */
static void batch_refused(struct router *router, struct batch *batch, int error, const char *hint,
                          uint64_t now_ns)
{
    struct group *group = batch->group;
    uint64_t epoch = batch->leader_epoch;
    switch (error) {
    case ERR_NOT_LEADER:
    case ERR_SHUTDOWN:
    case ERR_NO_QUORUM:
    case ERR_WRONG_CLUSTER:
    case ERR_WRONG_REPLICA:
        group->wants_map |= batch->count == 0 && hint[0] != '\0';
        router->stats.reroutes++;
        router__group_declined(router, group, epoch, hint, now_ns);
        all_again(router, batch, error, false, now_ns);
        break;
    case ERR_LEADER_LOST:
    case ERR_TIMEOUT:
    case ERR_CANCELED:
    case ERR_UNAVAILABLE:
    case ERR_IO:
    case ERR_CORRUPT:
        router__group_declined(router, group, epoch, hint, now_ns);
        all_again(router, batch, error, true, now_ns);
        break;
    case ERR_BUSY:
    case ERR_NO_SPACE:
        router->stats.no_space += error == ERR_NO_SPACE;
        if (group->leader_epoch == epoch && !group->resting) {
            router__group_rest(router, group, now_ns);
        }
        all_again(router, batch, error, false, now_ns);
        break;
    case ERR_WRONG_GROUP:
    case ERR_SHARD_MOVING:
    case ERR_CONFIG_BEHIND:
    case ERR_SESSIONS_FULL:
        each_refused(router, batch, error, now_ns);
        break;
    case ERR_SEQUENCE_STALE:
    case ERR_SEQUENCE_REUSED:
        end_all(router, batch, ERR_SESSION_EXPIRED);
        break;
    default:
        end_all(router, batch, error); /* the same everywhere, now and later */
        break;
    }
}

/* ---- answers for each command ---- */

/* A command this group refused for the shard's sake: elsewhere at once if we know where, else
 * later. */
static void place_refused(struct router *router, struct command *command, struct batch *batch,
                          int error, uint32_t jitter, uint64_t now_ns)
{
    command->batch = NULL;
    command->last_error = error;
    if (error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING) {
        struct shard *shard = &router->shards[command->shard];
        bool elsewhere = router__shard_declined(router, shard, batch->group, error);
        if (elsewhere && router__shard_server(shard) != NULL && command->hops < ROUTER_HOPS_MAX) {
            command->hops++;
            router->stats.reroutes++;
            router__route(router, command, true, now_ns);
            return;
        }
        if (error == ERR_WRONG_GROUP) {
            router__want_config(router);
        }
    }
    router__hold(router, command, jitter, now_ns);
}

static void end_answered(struct router *router, struct command *command,
                         const struct op_result *result, struct blob *owner)
{
    command->version = result->version;
    if (op_reads(command->kind) && result->error == 0 && result->value.size > 0) {
        command->value = result->value;
        command->owner = blob_ref(owner);
    }
    bool done = result->error == 0 || (op_reads(command->kind) && result->error == ERR_NOT_FOUND);
    router__end(router, command, done ? OUTCOME_DONE : OUTCOME_NOT_DONE, result->error);
}

struct settlement {
    struct batch *batch;
    struct blob *owner;
    uint64_t now_ns;
    uint32_t jitter;
    bool progress;         /* some command of the batch was not told BUSY */
    bool declined;         /* some command says that this is not the leader */
    uint32_t again_count;  /* in router->picked */
    struct read_span span; /* of the current result */
};

static void settle_busy(struct router *router, struct settlement *settlement,
                        struct command *command, const struct op_result *result)
{
    router->stats.throttled += result_wait_ms(result->error, result->version) > 0;
    if (command->gives_way) {
        router__end(router, command, command->maybe_executed ? OUTCOME_UNKNOWN : OUTCOME_NOT_DONE,
                    ERR_BUSY);
        return;
    }
    if (result_wait_ms(result->error, result->version) > 0) {
        command->last_error = ERR_SLOW_DOWN;
        router__hold_for(router, command,
                         result_wait_ms(result->error, result->version) * NS_PER_MS,
                         settlement->now_ns);
        return;
    }
    if (result->version == RESULT_LOCKED &&
        router__lock_met(router, command, settlement->batch->id, settlement->now_ns)) {
        return;
    }
    if (!settlement->progress || !op_reads(command->kind) || result->version == RESULT_LOCKED) {
        /* A lock is gone sooner than an overload. */
        uint32_t share = result->version == RESULT_LOCKED ? 8 : 1;
        place_refused(router, command, settlement->batch, ERR_BUSY, settlement->jitter / share,
                      settlement->now_ns);
        return;
    }
    /* The answer was full. Others fitted, so sending it again at once makes progress. */
    command->last_error = ERR_BUSY;
    router->picked[settlement->again_count++] = command;
}

/* False: the result does not say that the command's keys are in other shards. */
static bool settle_remapped(struct router *router, struct settlement *settlement,
                            struct command *command, const struct op_result *result)
{
    bool became_ordered = result->error == ERR_UNSUPPORTED &&
                          result->version == RESULT_ORDERED_KEY && !command->is_ordered;
    bool is_txn = command->kind == OP_TXN || command->kind == OP_TXN_PART;
    bool has_ordered_step =
        result->error == ERR_UNSUPPORTED && result->version == RESULT_ORDERED_STEP;
    if (is_txn && (has_ordered_step || result->error == ERR_SHARD_RANGE)) {
        /* It ends after a pause, because a group that lags would refuse the next plan too. */
        command->maybe_executed = false;
        command->last_error = ERR_SHARD_RANGE;
        command->deadline_ns = min_of(command->deadline_ns, settlement->now_ns + REPLAN_NS);
        router__hold_for(router, command, 2 * REPLAN_NS, settlement->now_ns);
        return true;
    }
    if (became_ordered && router__make_ordered(router, command)) {
        router->stats.reroutes++;
        router->picked[settlement->again_count++] = command;
    } else if (became_ordered) {
        place_refused(router, command, settlement->batch, ERR_BUSY, settlement->jitter,
                      settlement->now_ns);
    }
    return became_ordered;
}

static void settle_no_space(struct router *router, struct settlement *settlement,
                            struct command *command, const struct op_result *result)
{
    enum err_outcome outcome = command->maybe_executed ? OUTCOME_UNKNOWN : OUTCOME_NOT_DONE;
    router->stats.no_space++;
    if (result->version == RESULT_QUOTA_FULL) {
        command->version = RESULT_QUOTA_FULL; /* distinguishes it from a missing permission */
        router__end(router, command, outcome, ERR_DENIED);
        return;
    }
    /* A large transaction's own chunks may fill the disk, and others wait for that space. A
     * write that may have executed keeps asking, because only an admitted retry finds out. */
    if ((command->options & OP_OPTION_LARGE_TXN) != 0 ||
        (result->version == RESULT_DISK_FULL && !command->maybe_executed)) {
        router__end(router, command, outcome, ERR_NO_SPACE);
        return;
    }
    place_refused(router, command, settlement->batch, ERR_NO_SPACE, settlement->jitter,
                  settlement->now_ns);
}

static void settle_one(struct router *router, struct settlement *settlement,
                       struct command *command, const struct op_result *result)
{
    command->batch = NULL;
    if (settlement->batch->replica != NULL && result->error != 0 &&
        result->error != ERR_NOT_FOUND) {
        bool answer_was_full =
            result->error == ERR_BUSY && result->version == 0 && settlement->progress;
        command->leader_only = !answer_was_full;
        router->picked[settlement->again_count++] = command;
        return;
    }
    switch (result->error) {
    case 0:
    case ERR_NOT_FOUND:
    case ERR_VERSION_MISMATCH:
    case ERR_NOT_INTEGER:
    case ERR_OVERFLOW:
    case ERR_INVALID:
    case ERR_TOO_LARGE:
        command->span = settlement->span;
        end_answered(router, command, result, settlement->owner);
        if (command->is_cleanup) {
            router__lock_released(router, command->shard, settlement->now_ns);
        }
        break;
    case ERR_BUSY:
        settle_busy(router, settlement, command, result);
        break;
    case ERR_NO_SPACE:
        settle_no_space(router, settlement, command, result);
        break;
    case ERR_WRONG_GROUP:
    case ERR_SHARD_MOVING:
    case ERR_CONFIG_BEHIND:
    case ERR_SESSIONS_FULL:
        place_refused(router, command, settlement->batch, result->error, settlement->jitter,
                      settlement->now_ns);
        break;
    case ERR_LEADER_LOST:
    case ERR_TIMEOUT:
    case ERR_CANCELED:
    case ERR_UNAVAILABLE:
    case ERR_IO:
    case ERR_CORRUPT:
        command->maybe_executed = command->sequence != 0;
        __attribute__((fallthrough));
    case ERR_NOT_LEADER:
    case ERR_SHUTDOWN:
    case ERR_NO_QUORUM:
        settlement->declined = true;
        command->last_error = result->error;
        router->picked[settlement->again_count++] = command;
        break;
    case ERR_SESSION_EXPIRED:
    case ERR_SEQUENCE_STALE:
    case ERR_SEQUENCE_REUSED:
        router__end(router, command, OUTCOME_UNKNOWN, ERR_SESSION_EXPIRED);
        break;
    default:
        if (!settle_remapped(router, settlement, command, result)) {
            router__end(router, command,
                        command->maybe_executed ? OUTCOME_UNKNOWN : OUTCOME_NOT_DONE,
                        result->error);
        }
        break;
    }
}

/* Reads all results once: true when they are well formed and as many as the batch had commands.
 * *busy_count: so many are BUSY, and neither locked nor over a quota; *denied: there is one. */
static bool results_check(const struct batch *batch, struct bytes results, enum op_kind kind,
                          uint32_t *busy_count, bool *denied)
{
    struct reader reader;
    uint32_t count = 0;
    *busy_count = 0;
    *denied = false;
    if (results_open(results, &reader, &count) != 0 ||
        (count != batch->count && !MUTANT(short_reply_accepted))) {
        return false;
    }
    for (uint32_t i = 0; i < count; i++) {
        struct op_result result;
        if (results_next(&reader, kind, &result) != 0) {
            return false;
        }
        *busy_count += result.error == ERR_BUSY && result.version != RESULT_LOCKED &&
                       result_wait_ms(result.error, result.version) == 0;
        *denied = *denied || result.error == ERR_DENIED ||
                  (result.error == ERR_NO_SPACE && result.version == RESULT_QUOTA_FULL);
    }
    return reader_done(&reader);
}

/* What fits into one answer is learned from answers. */
static void learn_reads_max(struct group *group, uint32_t count, uint32_t busy_count,
                            size_t answer_bytes)
{
    size_t fitting = (size_t)(count - busy_count) * VALUE_BYTES_MAX / answer_bytes;
    bool large = answer_bytes > (size_t)count * ROUTER_LARGE_RESULT_BYTES;
    group->pipelines_reads = large && fitting > 0;
    if (group->pipelines_reads) {
        group->reads_max = (uint32_t)fitting;
    } else if (busy_count > 0 && busy_count < count) {
        group->reads_max = count - busy_count;
    } else if (busy_count == 0 && count >= group->reads_max) {
        group->reads_max =
            count < BLOCK_OPERATIONS_MAX / 2 ? count * 2 : (uint32_t)BLOCK_OPERATIONS_MAX;
    }
}

static struct read_span next_span(const struct batch *batch, uint64_t applied_index,
                                  struct reader *ages)
{
    struct read_span span = {.batch_id = batch->id};
    if (reader_left(ages) > 0 && batch->staleness_ms == 0) {
        uint64_t age = get_varint(ages);
        if (!ages->failed && age < applied_index) {
            span.since_id = applied_history_since(&batch->endpoint->applied, applied_index - age);
        }
    }
    return span;
}

static void settle(struct router *router, struct batch *batch,
                   const struct msg_batch_response *response, enum op_kind kind,
                   uint32_t busy_count, const char *hint, struct blob *owner, uint64_t now_ns)
{
    struct settlement settlement = {.batch = batch,
                                    .owner = owner,
                                    .now_ns = now_ns,
                                    .jitter = router__jitter(router),
                                    .progress = busy_count < batch->count};
    struct reader reader;
    uint32_t count = 0;
    if (batch->kind == ROUTER_READS) {
        router__reads_answered(router, batch, now_ns);
    }
    applied_history_add(&batch->endpoint->applied,
                        (struct applied_report){response->applied_index, router->next_batch_id});
    struct reader ages = reader_of(response->change_ages);
    ASSERT(results_open(response->results, &reader, &count) == 0);
    for (uint32_t i = 0; i < count; i++) {
        struct op_result result;
        ASSERT(results_next(&reader, kind, &result) == 0);
        settlement.span = next_span(batch, response->applied_index, &ages);
        if (batch->commands[i] != NULL) {
            settle_one(router, &settlement, batch->commands[i], &result);
        }
    }
    if (settlement.declined) {
        router__group_declined(router, batch->group, batch->leader_epoch, hint, now_ns);
    } else if (batch->replica == NULL) {
        router__group_answered(batch->group);
    }
    if (batch->kind == ROUTER_READS) {
        learn_reads_max(batch->group, count, busy_count, response->results.size);
    }
    for (uint32_t i = settlement.again_count; i > 0; i--) {
        router__route(router, router->picked[i - 1], true, now_ns);
    }
    free_batch(router, batch);
}

static void learn_routes(struct router *router, const struct group *group,
                         const struct msg_batch_response *response)
{
    for (uint32_t i = 0; i < response->route_count; i++) {
        router__learn_route(router, &response->routes[i], group);
    }
    const struct msg_response_header *header = &response->header;
    /* With NOT_LEADER a route may be there for its leader's address alone. */
    if (header->has_route && (header->route.group_id != 0 || header->error == ERR_WRONG_GROUP)) {
        router__learn_route(router, &header->route,
                            header->error == ERR_WRONG_GROUP ? group : NULL);
    }
}

static void learn_from_leader(struct router *router, const struct batch *batch,
                              const struct msg_batch_response *response, bool denied,
                              uint64_t now_ns)
{
    if (response->update.size > 0) { /* first, because the routes name the shards of its map */
        (void)!router_update(router, response->update, now_ns);
    }
    learn_routes(router, batch->group, response);
    if (response->header.message[0] != '\0' && denied) {
        router_note_denied(router, response->header.message);
    } else if (response->header.message[0] != '\0' && response->header.error == 0) {
        (void)snprintf(router->slowed, sizeof(router->slowed), "%s", response->header.message);
    }
    router__group_heard(batch->group, now_ns - batch->sent_ns);
    batch->group->heard_ns = now_ns;
}

static void take_reply(struct router *router, struct endpoint *endpoint, struct bytes message,
                       struct blob *owner, uint64_t now_ns)
{
    struct msg_batch_response response = {0};
    if (msg_batch_response_decode(message, &response) != 0) {
        router__give_up_connection(router, endpoint, now_ns);
        return;
    }
    struct batch *batch = router__batch_find(router, response.batch_id);
    if (batch == NULL ||
        (batch->endpoint != endpoint && !MUTANT(reply_of_old_connection_accepted))) {
        msg_batch_response_deinit(&response); /* not one of ours any more */
        return;
    }
    if (response.next_bytes != 0) {
        router__batch_transfers(router, batch, response.next_bytes, now_ns);
        msg_batch_response_deinit(&response);
        return;
    }
    /* All reads answer in one form and all writes in the other: proto/operations.h. */
    enum op_kind kind = batch->kind == ROUTER_READS ? OP_GET : OP_PUT;
    uint32_t busy_count = 0;
    int error = response.header.error;
    bool denied = error == ERR_DENIED;
    if (error == 0 && !results_check(batch, response.results, kind, &busy_count, &denied)) {
        msg_batch_response_deinit(&response);
        router__give_up_connection(router, endpoint, now_ns);
        return;
    }
    const char *hint = response.header.has_route ? response.header.route.leader_address : "";
    if (batch->replica == NULL && !batch->is_check) {
        learn_from_leader(router, batch, &response, denied, now_ns);
    }
    router__batch_unlink(router, batch, now_ns);
    if (batch->is_check) {
        router__silence_answered(router, batch, error, hint, now_ns);
        free_batch(router, batch);
    } else if (error != 0 && batch->replica != NULL) {
        all_again(router, batch, error, false, now_ns);
    } else if (error != 0) {
        batch_refused(router, batch, error, hint, now_ns);
    } else {
        settle(router, batch, &response, kind, busy_count, hint, owner, now_ns);
    }
    router__rehome(router, now_ns);
    msg_batch_response_deinit(&response);
}

bool router_reply(struct router *router, uint64_t connection, struct bytes message,
                  struct blob *owner, uint64_t now_ns)
{
    struct endpoint *endpoint = endpoint_of(router, connection);
    if (endpoint == NULL) {
        return true; /* nobody is left to ask */
    }
    take_reply(router, endpoint, message, owner, now_ns);
    endpoint = endpoint_of(router, connection);
    return endpoint == NULL || endpoint->batches != NULL;
}
