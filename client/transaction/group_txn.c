/* Sends a cross-shard transaction as one command if one group serves all its shards, and falls back
 * to two-phase commit if the group declines it (docs/internals/transactions.md).
 *
 * The session of the first key's shard records the result, and that shard's metrics count the
 * command. With a request ID, the lowest shard does both. The library also falls back at a full
 * quota or disk, and if the appended values are too large for one command.
 *
 * The library's group transactions have OP_OPTION_AS_PARTS, so rate limits and request records
 * treat them like a two-phase commit. The Redis gateway's do not.
 *
 * A group transaction takes effect at its entry. No lock conflicts with it, so it sees every
 * committed transaction, and changes no key that a prepared one has read. */
#include "client/client_internal.h"

#include "base/mutant.h"
#include "client/transaction/txn_keys.h"
#include "proto/access.h"
#include "proto/transaction.h"

#include <stdlib.h>
#include <string.h>

/* How long the client uses only two-phase commit after each of these events. */
#define DECLINED_PAUSE_NS  (100 * NS_PER_MS)
#define THROTTLED_PAUSE_NS (5 * NS_PER_S)

struct attempt {
    struct skv_client *client;
    struct skv_command command;
    struct request_id id;
    bool as_parts;
    uint32_t manner;   /* CLIENT_SHORT_WAIT or 0 */
    struct bytes home; /* the key that addresses the command */
    uint64_t deadline_ns;
    skv_done_fn done;
    void *context;
    uint8_t copy[]; /* of the steps, unless they are borrowed */
};

/* Sets attempt->home. On ordered keys, a request ID needs the records of a two-phase commit even in one
 * shard, because a retry may span several. */
static bool spans_one_group(struct attempt *attempt, const struct txn_step *steps, uint32_t count)
{
    const struct router *router = attempt->client->router;
    const struct shard_map *map = router_map(router);
    if (map == NULL) {
        return false;
    }
    bool has_request = request_id_is_set(attempt->id);
    uint32_t first = shard_map_find(map, steps[0].key);
    uint64_t group = router_server_id(router, first);
    bool is_needed = has_request && shard_map_is_range(map, first);
    attempt->home = steps[0].key;
    for (uint32_t i = 1; i < count; i++) {
        uint32_t shard = shard_map_find(map, steps[i].key);
        if (router_server_id(router, shard) != group) {
            return false;
        }
        is_needed |= shard != first;
        /* The group refuses a step on an ordered key in such a command for a hash shard. */
        if (!attempt->as_parts && shard_map_is_range(map, shard)) {
            attempt->home = steps[i].key;
        }
    }
    if (is_needed && has_request && !MUTANT(group_txn_recorded_in_first_shard)) {
        attempt->home = txn_request_key(map, steps, count);
    }
    return is_needed;
}

/* Mutex held. */
static void pause_until(struct skv_client *client, uint64_t resume_ns)
{
    if (resume_ns > client->group_txns_resume_ns) {
        client->group_txns_resume_ns = resume_ns;
    }
}

/* Mutex held. Group transactions borrow from a rate limit, and could starve its other users. */
static void pause_if_throttled(struct skv_client *client, uint64_t now_ns)
{
    struct router_stats stats;
    router_stats(client->router, &stats);
    if (stats.throttled != client->group_txns_throttled) {
        client->group_txns_throttled = stats.throttled;
        pause_until(client, now_ns + THROTTLED_PAUSE_NS);
    }
}

static bool is_eligible(struct attempt *attempt, uint64_t now_ns)
{
    struct skv_client *client = attempt->client;
    struct bytes packed = bytes_of(attempt->command.value, attempt->command.value_size);
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    bool eligible = packed.size <= VALUE_BYTES_MAX && txn_read(packed, steps, &count) == 0;
    pthread_mutex_lock(&client->mutex);
    pause_if_throttled(client, now_ns);
    eligible = eligible && now_ns >= client->group_txns_resume_ns &&
               spans_one_group(attempt, steps, count);
    pthread_mutex_unlock(&client->mutex);
    free(steps);
    return eligible;
}

/* takes `attempt` */
static void deliver(struct attempt *attempt, const struct skv_result *result)
{
    attempt->done(attempt->context, result);
    free(attempt);
}

/* Sets the command's timeout to what remains of it. */
static int update_timeout(struct attempt *attempt)
{
    uint64_t now_ns = clock_now_ns(attempt->client->clock);
    if (now_ns + NS_PER_MS > attempt->deadline_ns) {
        return ERR_TIMEOUT;
    }
    attempt->command.timeout_ms = (uint32_t)((attempt->deadline_ns - now_ns) / NS_PER_MS);
    return 0;
}

/* takes `attempt` */
static void fall_back(struct attempt *attempt, const struct skv_result *result)
{
    struct skv_client *client = attempt->client;
    if (result->code == SKV_INVALID && result->version != RESULT_ID_RECORDED) {
        pthread_mutex_lock(&client->mutex);
        pause_until(client, clock_now_ns(client->clock) + DECLINED_PAUSE_NS);
        pthread_mutex_unlock(&client->mutex);
    }
    int error = update_timeout(attempt);
    if (error == 0) {
        error =
            client_start_once(client, &attempt->command, attempt->id,
                              attempt->manner | CLIENT_TWO_PHASE, attempt->done, attempt->context);
    }
    if (error != 0) {
        int code = result->code == SKV_NO_SPACE ? SKV_NO_SPACE : client_code(error);
        deliver(attempt, &(struct skv_result){.outcome = SKV_NOT_DONE, .code = code});
    } else {
        free(attempt);
    }
}

/* Two-phase commit limits the appended bytes of each shard separately, and may use the overdraft. */
static bool may_fit_in_parts(const struct skv_result *result)
{
    return result->code == SKV_TOO_LARGE || result->code == SKV_NO_SPACE ||
           (result->code == SKV_DENIED && result->version == RESULT_QUOTA_FULL);
}

static void on_result(void *context, const struct skv_result *result)
{
    struct attempt *attempt = context;
    /* UNSUPPORTED: a server of 0.4.0 leads a group that was never finalized. */
    bool is_declined = result->code == CLIENT_SHARD_RANGE || result->code == SKV_INVALID ||
                       result->code == SKV_UNSUPPORTED ||
                       (attempt->as_parts && may_fit_in_parts(result));
    if (result->outcome == SKV_NOT_DONE && is_declined) {
        fall_back(attempt, result);
    } else {
        deliver(attempt, result);
    }
}

static int send_txn(struct attempt *attempt, uint32_t manner)
{
    struct skv_command command = attempt->command;
    const struct request_tag tag = request_tag_of(attempt->id, 0);
    const struct request_tag *tags[] = {request_id_is_set(attempt->id) ? &tag : NULL};
    command.key = attempt->home.data;
    command.key_size = attempt->home.size;
    atomic_uint started = 0;
    manner |= CLIENT_GROUP_TXN | (attempt->as_parts ? CLIENT_AS_PARTS : 0U);
    return client_start_together(attempt->client, &command, tags, 1, manner, on_result,
                                 (void *[]){attempt}, &started);
}

/* gives. A copy that owns its command's key and value. */
static struct attempt *copy_attempt(const struct attempt *fields)
{
    const struct skv_command *command = &fields->command;
    struct attempt *attempt = mem_alloc(sizeof(*attempt) + command->value_size + command->key_size);
    *attempt = *fields;
    attempt->command.value = memcpy(attempt->copy, command->value, command->value_size);
    attempt->command.key =
        memcpy(attempt->copy + command->value_size, command->key, command->key_size);
    attempt->home.data = attempt->copy + (fields->home.data - (const uint8_t *)command->value);
    return attempt;
}

static int start(struct attempt *fields, uint32_t manner)
{
    struct skv_client *client = fields->client;
    const struct skv_command *command = &fields->command;
    uint64_t now_ns = clock_now_ns(client->clock);
    if (!is_eligible(fields, now_ns)) {
        return ERR_NOT_FOUND;
    }
    fields->manner = manner & CLIENT_SHORT_WAIT;
    fields->deadline_ns = now_ns + command->timeout_ms * NS_PER_MS;
    struct attempt *attempt =
        fields->as_parts ? copy_attempt(fields) : mem_dup(fields, sizeof(*fields));
    int error = send_txn(attempt, manner);
    if (error != 0) {
        free(attempt);
    }
    return error;
}

int client__try_group_txn(struct skv_client *client, const struct skv_command *command,
                          struct request_id id, uint32_t manner, skv_done_fn done, void *context)
{
    struct attempt fields = {.client = client,
                             .command = *command,
                             .id = id,
                             .as_parts = true,
                             .done = done,
                             .context = context};
    bool may_try = (manner & (CLIENT_TWO_PHASE | CLIENT_OVERDRAFT)) == 0 && command->key_size > 0 &&
                   command->key_size <= KEY_BYTES_MAX;
    return may_try ? start(&fields, manner) : ERR_NOT_FOUND;
}

int client_start_group_txn(struct skv_client *client, const struct skv_command *command,
                           uint32_t manner, skv_done_fn done, void *context)
{
    struct attempt fields = {
        .client = client, .command = *command, .done = done, .context = context};
    int error = start(&fields, manner);
    return error != ERR_NOT_FOUND
               ? error
               : client_start(client, command, manner | CLIENT_TWO_PHASE, done, context);
}
