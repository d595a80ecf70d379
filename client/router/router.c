/* Commands from submit to completion. See router_internal.h for the whole picture.
 *
 * An operation on an ordered key carries OP_SHARD_ORDERED instead of a shard number, so a retry
 * after a split has the same fingerprint. A client acknowledges all its ordered writes as one
 * sequence, so that sessions can be merged. It therefore runs at most 16,384 ordered writes
 * ahead of its oldest unanswered one. A scan or snapshot names a shard, its keys and the
 * client's map version. If the client could miss keys, the server answers SHARD_RANGE. */
#include "client/router/router_internal.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include <stdlib.h>
#include <string.h>

struct router_options router_options_default(void)
{
    return (struct router_options){
        .outstanding_max = 4096,
        .outstanding_bytes_max = 64ull * 1024 * 1024,
        .batches_in_flight_max = 4,
        .batches_eager = 1, /* what comes meanwhile goes together: half the messages of 2 */
        .batch_bytes_full = 256 * 1024,
        .silence_ns = 300 * NS_PER_MS,
    };
}

struct router *router_create(const struct router_options *options)
{
    ASSERT(options->client_id != 0);
    ASSERT_CMP(options->outstanding_max, >, 0);
    ASSERT_CMP(options->outstanding_max, <=, SESSION_OUTSTANDING_MAX);
    ASSERT_CMP(options->batches_eager, >, 0);
    ASSERT_CMP(options->batches_eager, <=, options->batches_in_flight_max);
    ASSERT_CMP(options->batch_bytes_full, <=, BLOCK_BYTES_MAX);
    struct router *router = mem_calloc(1, sizeof(*router));
    router->options = *options;
    rng_init(&router->rng, options->seed);
    timers_init(&router->timers);
    router->next_sequence = 1;
    router->next_batch_id = 1;
    router->wave_number = 1;
    router->cluster_carrier.timer.kind = TIMER_CARRIER;
    router->next_connection = 1;
    router->query_delay_ns = ROUTER_QUERY_MIN_NS;
    router->picked = mem_calloc(BLOCK_OPERATIONS_MAX, sizeof(struct command *));
    return router;
}

static void free_list(struct command_list *list)
{
    while (list->first != NULL) {
        struct command *command = list->first;
        list->first = command->next;
        blob_unref(command->owner);
        free(command);
    }
}

static void free_batches(struct batch *batch)
{
    while (batch != NULL) {
        struct batch *next = batch->next;
        for (uint32_t i = 0; i < batch->count; i++) {
            free(batch->commands[i]);
        }
        free(batch);
        batch = next;
    }
}

void router_destroy(struct router *router)
{
    if (router == NULL) {
        return;
    }
    for (struct endpoint *at = router->endpoints; at != NULL; at = at->next) {
        if (at->carrier != NULL && --at->carrier->references == 0) {
            free(at->carrier);
        }
    }
    free_list(&router->held);
    free_list(&router->ended);
    for (uint32_t i = 0; i < router->groups.count; i++) {
        free_list(&router->groups.items[i]->queues[ROUTER_WRITES]);
        free_list(&router->groups.items[i]->queues[ROUTER_READS]);
        free_list(&router->groups.items[i]->queues[ROUTER_STALE_READS]);
        free(router->groups.items[i]);
    }
    while (router->endpoints != NULL) {
        struct endpoint *endpoint = router->endpoints;
        router->endpoints = endpoint->next;
        free_batches(endpoint->batches);
        free(endpoint);
    }
    while (router->resets != NULL) {
        struct reset *reset = router->resets;
        router->resets = reset->next;
        free(reset);
    }
    timers_deinit(&router->timers);
    buf_deinit(&router->block);
    free(router->picked);
    ARRAY_DEINIT(&router->groups);
    free(router->shards);
    shard_map_unref(router->map);
    config_free(router->base);
    free(router);
}

/* ---- lists ---- */

void router__list_append(struct command_list *list, struct command *command)
{
    command->next = NULL;
    command->prev = list->last;
    if (list->last != NULL) {
        list->last->next = command;
    } else {
        list->first = command;
    }
    list->last = command;
    list->count++;
    list->bytes += router__command_bytes(command);
}

void router__list_prepend(struct command_list *list, struct command *command)
{
    command->prev = NULL;
    command->next = list->first;
    if (list->first != NULL) {
        list->first->prev = command;
    } else {
        list->last = command;
    }
    list->first = command;
    list->count++;
    list->bytes += router__command_bytes(command);
}

void router__list_remove(struct command_list *list, struct command *command)
{
    if (command->prev != NULL) {
        command->prev->next = command->next;
    } else {
        list->first = command->next;
    }
    if (command->next != NULL) {
        command->next->prev = command->prev;
    } else {
        list->last = command->prev;
    }
    command->next = NULL;
    command->prev = NULL;
    list->count--;
    list->bytes -= router__command_bytes(command);
}

void router__window_append(struct write_window *window, struct command *command)
{
    command->ordinal = window->issued++;
    command->window_prev = window->last;
    if (window->last != NULL) {
        window->last->window_next = command;
    } else {
        window->first = command;
    }
    window->last = command;
}

void router__window_remove(struct write_window *window, struct command *command)
{
    if (command->window_prev != NULL) {
        command->window_prev->window_next = command->window_next;
    } else {
        window->first = command->window_next;
    }
    if (command->window_next != NULL) {
        command->window_next->window_prev = command->window_prev;
    } else {
        window->last = command->window_prev;
    }
}

/* ---- commands ---- */

static struct command_list *queue_of(struct group *group, const struct command *command)
{
    if (command->sequence != 0) {
        return &group->queues[ROUTER_WRITES];
    }
    bool stale = command->staleness_ms != 0 && !command->leader_only;
    return &group->queues[stale ? ROUTER_STALE_READS : ROUTER_READS];
}

static int check_command(const struct router_command *command)
{
    if (!op_is_known(command->kind) || command->key.size == 0 ||
        !op_number_is_right(command->kind, command->expected_version)) {
        return ERR_INVALID;
    }
    if (command->key.size > KEY_BYTES_MAX ||
        command->value.size > op_value_bytes_max(command->options)) {
        return ERR_TOO_LARGE;
    }
    return 0;
}

static bool has_capacity(const struct router *router, size_t bytes)
{
    uint32_t count = router->outstanding - router->unlimited_count;
    uint64_t bytes_max = router->options.outstanding_bytes_max;
    return count < router->options.outstanding_max &&
           (count == 0 || bytes <= bytes_max - min_of(router->outstanding_bytes, bytes_max));
}

/* A request may have run before its key became ordered. The hash shard returns that result, or refuses
 * the key. A PREPARE reads no record. */
static uint32_t first_shard(const struct shard_map *map, const struct router_command *command)
{
    struct txn_part part;
    if (command->request == NULL || op_reads(command->kind) ||
        !shard_map_is_recent(map, command->key) ||
        (command->kind == OP_TXN_PART && txn_part_read(command->value, &part) == 0 &&
         part.verb == TXN_PREPARE)) {
        return shard_map_find(map, command->key);
    }
    return shard_of_key(command->key, map->hash_count);
}

int router_submit(struct router *router, const struct router_command *command, uint64_t now_ns)
{
    int error = check_command(command);
    if (error != 0) {
        return error;
    }
    if (router->shard_count == 0) {
        return ERR_UNAVAILABLE;
    }
    size_t bytes = command->key.size + command->value.size;
    bool is_unlimited = command->is_unlimited || command->is_cleanup;
    if (!is_unlimited && !has_capacity(router, bytes)) {
        return ERR_BUSY;
    }
    uint32_t shard = first_shard(router->map, command);
    bool is_ordered = shard_map_is_range(router->map, shard);
    struct write_window *window =
        is_ordered ? &router->ordered_writes : &router->shards[shard].writes;
    bool write = !op_reads(command->kind);
    if (write && router__window_is_full(window)) {
        return ERR_BUSY;
    }
    size_t tag_bytes = write && command->request != NULL ? REQUEST_TAG_BYTES : 0;
    struct command *taken = mem_alloc(sizeof(*taken) + bytes + tag_bytes);
    *taken = (struct command){
        .timer = {.kind = TIMER_COMMAND},
        .kind = command->kind,
        .shard = shard,
        .is_ordered = is_ordered,
        .key_size = (uint32_t)command->key.size,
        .value_size = (uint32_t)command->value.size,
        .sequence = write ? router->next_sequence++ : 0,
        .expected_version = command->expected_version,
        .options = command->options,
        .staleness_ms = command->staleness_ms,
        .is_out_of_order = command->is_out_of_order,
        .limits_lock_wait = command->limits_lock_wait,
        .is_cleanup = command->is_cleanup,
        .is_unlimited = is_unlimited,
        .sent_context = command->sent_context,
        .submitted_ns = now_ns,
        .deadline_ns = command->deadline_ns,
        .gives_way = command->gives_way,
        .context = command->context,
    };
    memcpy(taken->bytes, command->key.data, command->key.size);
    if (command->value.size > 0) {
        memcpy(taken->bytes + command->key.size, command->value.data, command->value.size);
    }
    if (tag_bytes > 0) {
        taken->options |= OP_OPTION_REQUEST;
        memcpy(taken->bytes + bytes, command->request->bytes, tag_bytes);
    }
    if (write) {
        router__window_append(window, taken);
    }
    router->outstanding++;
    router->unlimited_count += taken->is_unlimited;
    router->outstanding_bytes += bytes;
    router->stats.commands++;
    timers_set(&router->timers, &taken->timer, taken->deadline_ns);
    router__route(router, taken, false, now_ns);
    return 0;
}

void router__end(struct router *router, struct command *command, enum err_outcome outcome,
                 int error)
{
    timers_clear(&router->timers, &command->timer);
    if (command->sequence != 0) {
        router__window_remove(router__window(router, command), command);
    }
    ASSERT_CMP(router->outstanding, >, 0);
    router->outstanding--;
    router->unlimited_count -= command->is_unlimited;
    router__report_sent(router, command);
    router->outstanding_bytes -= (uint64_t)command->key_size + command->value_size;
    command->state = COMMAND_ENDED;
    command->outcome = outcome;
    command->error = error;
    router__list_append(&router->ended, command);
}

/* Why a command that surely was not executed did not make it, in the words of the public interface. */
static int expired_error(const struct command *command)
{
    switch (command->last_error) {
    case 0:
        return ERR_TIMEOUT; /* it never got its turn */
    case ERR_BUSY:
    case ERR_SESSIONS_FULL:
        return ERR_BUSY;
    case ERR_NO_SPACE:
    case ERR_WRONG_CLUSTER:
    case ERR_SHARD_RANGE:
    case ERR_SLOW_DOWN:
        return command->last_error;
    default:
        return ERR_UNAVAILABLE;
    }
}

static void expire(struct router *router, struct command *command)
{
    bool write = command->sequence != 0;
    bool unknown = write && command->maybe_executed;
    switch (command->state) {
    case COMMAND_QUEUED:
        router__list_remove(queue_of(command->group, command), command);
        break;
    case COMMAND_HELD:
        router__list_remove(&router->held, command);
        break;
    case COMMAND_FLYING:
        command->batch->commands[command->batch_index] = NULL;
        unknown = write && !MUTANT(timeout_reported_as_not_executed);
        command->last_error = 0;
        break;
    case COMMAND_ENDED:
        UNREACHABLE();
    }
    if (unknown) {
        router__end(router, command, OUTCOME_UNKNOWN, ERR_TIMEOUT);
    } else {
        int error = expired_error(command);
        if (error == ERR_SLOW_DOWN) {
            router_note_denied(router, router->slowed);
        }
        router__end(router, command, OUTCOME_NOT_DONE, error);
    }
}

uint32_t router__jitter(struct router *router)
{
    return (uint32_t)backoff_jitter(&router->rng, 1024);
}

void router__hold(struct router *router, struct command *command, uint32_t jitter, uint64_t now_ns)
{
    /* A shard on the move is served again after some tens of milliseconds, so who waits for it looks more often. */
    bool moving = command->last_error == ERR_SHARD_MOVING || command->last_error == ERR_WRONG_GROUP;
    uint32_t doublings = moving ? command->holds / 2 : command->holds;
    uint64_t limit_ns = backoff_delay(2 * ROUTER_HOLD_MIN_NS, ROUTER_BACKOFF_MAX_NS, doublings);
    command->holds++;
    router__hold_for(router, command, limit_ns * jitter / 1024, now_ns);
}

void router__hold_for(struct router *router, struct command *command, uint64_t wait_ns,
                      uint64_t now_ns)
{
    command->hops = 0;
    command->state = COMMAND_HELD;
    command->wake_ns = now_ns + wait_ns;
    router__list_append(&router->held, command);
    timers_set(&router->timers, &command->timer,
               command->wake_ns < command->deadline_ns ? command->wake_ns : command->deadline_ns);
}

void router__route(struct router *router, struct command *command, bool retry, uint64_t now_ns)
{
    struct group *group = router__shard_server(&router->shards[command->shard]);
    if (group == NULL) {
        if (command->last_error == 0) {
            command->last_error = ERR_UNAVAILABLE; /* nobody owns the shard */
        }
        router__want_config(router);
        router__hold(router, command, router__jitter(router), now_ns);
        return;
    }
    struct command_list *queue = queue_of(group, command);
    command->state = COMMAND_QUEUED;
    command->group = group;
    if (retry) {
        router__list_prepend(queue, command);
    } else {
        router__list_append(queue, command);
    }
    if (command->timer.at_ns != command->deadline_ns) {
        timers_set(&router->timers, &command->timer, command->deadline_ns);
    }
    router__group_ready(router, group);
}

static void command_timer(struct router *router, struct command *command, uint64_t now_ns)
{
    if (now_ns >= command->deadline_ns) {
        expire(router, command);
        return;
    }
    ASSERT(command->state == COMMAND_HELD);
    router__list_remove(&router->held, command);
    router__route(router, command, true, now_ns);
}

void router_tick(struct router *router, uint64_t now_ns)
{
    /* Everything set in here is set later than now, so this ends. */
    struct timer_node *node;
    while ((node = timers_first(&router->timers)) != NULL && node->at_ns <= now_ns) {
        uint8_t *at = (uint8_t *)node;
        switch (node->kind) {
        case TIMER_COMMAND:
            command_timer(router, (struct command *)(void *)(at - offsetof(struct command, timer)),
                          now_ns);
            break;
        case TIMER_BATCH:
            router__batch_timed_out(
                router, (struct batch *)(void *)(at - offsetof(struct batch, timer)), now_ns);
            break;
        case TIMER_FALLBACK:
            at -= offsetof(struct batch, fallback_timer);
            router__replica_overdue(router, (struct batch *)(void *)at, now_ns);
            break;
        case TIMER_GROUP:
            timers_clear(&router->timers, node);
            router__group_rested(router,
                                 (struct group *)(void *)(at - offsetof(struct group, timer)));
            break;
        case TIMER_SILENCE:
            at -= offsetof(struct group, silence_timer);
            router__silence_timer(router, (struct group *)(void *)at, now_ns);
            break;
        case TIMER_CARRIER:
            router__carrier_release(
                router, (struct carrier *)(void *)(at - offsetof(struct carrier, timer)));
            break;
        default:
            UNREACHABLE();
        }
    }
}

void router_expire_all(struct router *router)
{
    struct timer_node *node;
    while ((node = timers_first(&router->timers)) != NULL) {
        if (node->kind == TIMER_COMMAND) {
            uint8_t *command = (uint8_t *)node - offsetof(struct command, timer);
            expire(router, (struct command *)(void *)command);
        } else {
            timers_clear(&router->timers, node);
        }
    }
}

void router_expire_if(struct router *router, uint64_t submitted_ns, bool (*matches)(void *context))
{
    /* Expiring reorders the heap, so the commands are collected first. */
    struct command **found = mem_calloc(router->outstanding + 1, sizeof(struct command *));
    uint32_t count = 0;
    for (uint32_t i = 0; i < router->timers.count; i++) {
        struct timer_node *node = router->timers.nodes[i];
        if (node->kind == TIMER_COMMAND) {
            struct command *command = (void *)((uint8_t *)node - offsetof(struct command, timer));
            if (command->submitted_ns <= submitted_ns && matches(command->context)) {
                found[count++] = command;
            }
        }
    }
    for (uint32_t i = 0; i < count; i++) {
        expire(router, found[i]);
    }
    free(found);
}

uint64_t router_wake_ns(const struct router *router)
{
    struct timer_node *node = timers_first(&router->timers);
    uint64_t wake_ns = node != NULL ? node->at_ns : UINT64_MAX;
    if (router->wants_config && router->query_after_ns < wake_ns) {
        wake_ns = router->query_after_ns;
    }
    return wake_ns;
}

bool router_next_completion(struct router *router, struct router_completion *out)
{
    struct command *command = router->ended.first;
    if (command == NULL) {
        return false;
    }
    router__list_remove(&router->ended, command);
    *out = (struct router_completion){
        .context = command->context,
        .kind = command->kind,
        .outcome = command->outcome,
        .error = command->error,
        .version = command->version,
        .span = command->span,
        .value = command->value,
        .owner = command->owner,
    };
    if (command->kind == OP_TXN && command->outcome == OUTCOME_NOT_DONE &&
        command->error == ERR_SHARD_RANGE) {
        /* Returns the steps, so that the caller needs no copy to plan again. */
        out->owner = blob_copy(bytes_of(command->bytes + command->key_size, command->value_size));
        out->value = blob_view(out->owner);
    }
    free(command);
    return true;
}

bool router_has_completion(const struct router *router)
{
    return router->ended.first != NULL;
}

bool router_next_reset(struct router *router, uint64_t *connection)
{
    struct reset *reset = router->resets;
    if (reset == NULL) {
        return false;
    }
    router->resets = reset->next;
    *connection = reset->connection;
    free(reset);
    return true;
}

void router_stats(const struct router *router, struct router_stats *out)
{
    *out = router->stats;
    out->config_number = router->config_number;
    out->outstanding = router->outstanding;
}
