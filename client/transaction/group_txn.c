/* Sends a cross-shard transaction as one command if one group serves all its shards, and falls back
 * to two-phase commit if the group declines it (docs/internals/transactions.md). */
#include "client/client_internal.h"

#include "proto/shard_hash.h"
#include "proto/transaction.h"

#include <stdlib.h>

/* How long the client uses only two-phase commit after each of these events. */
#define DECLINED_PAUSE_NS    (100 * NS_PER_MS)
#define THROTTLED_PAUSE_NS   (5 * NS_PER_S)
#define UNSUPPORTED_PAUSE_NS (60 * NS_PER_S)

struct attempt {
    struct skv_client *client;
    struct skv_command command;
    uint64_t started_ns;
    skv_done_fn done;
    void *context;
};

static bool spans_one_group(const struct router *router, const struct txn_step *steps,
                            uint32_t count)
{
    uint32_t shard_count = router_shard_count(router);
    if (shard_count == 0) {
        return false;
    }
    uint32_t first = shard_of_key(steps[0].key, shard_count);
    uint64_t group = router_server_id(router, first);
    bool has_several_shards = false;
    for (uint32_t i = 1; i < count; i++) {
        uint32_t shard = shard_of_key(steps[i].key, shard_count);
        if (router_server_id(router, shard) != group) {
            return false;
        }
        has_several_shards |= shard != first;
    }
    return has_several_shards;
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

static bool is_eligible(struct skv_client *client, struct bytes packed, uint64_t now_ns)
{
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    bool eligible = packed.size <= VALUE_BYTES_MAX && txn_read(packed, steps, &count) == 0;
    pthread_mutex_lock(&client->mutex);
    pause_if_throttled(client, now_ns);
    eligible = eligible && now_ns >= client->group_txns_resume_ns &&
               spans_one_group(client->router, steps, count);
    pthread_mutex_unlock(&client->mutex);
    free(steps);
    return eligible;
}

static void fall_back(struct attempt *attempt, int code)
{
    struct skv_client *client = attempt->client;
    uint64_t now_ns = clock_now_ns(client->clock);
    pthread_mutex_lock(&client->mutex);
    pause_until(client,
                now_ns + (code == SKV_UNSUPPORTED ? UNSUPPORTED_PAUSE_NS : DECLINED_PAUSE_NS));
    pthread_mutex_unlock(&client->mutex);
    uint64_t spent_ms = (now_ns - attempt->started_ns) / NS_PER_MS;
    int error = ERR_TIMEOUT;
    if (spent_ms < attempt->command.timeout_ms) {
        attempt->command.timeout_ms -= (uint32_t)spent_ms;
        error = client__start(client, &attempt->command, 0, attempt->done, attempt->context);
    }
    if (error != 0) {
        attempt->done(attempt->context,
                      &(struct skv_result){.outcome = SKV_NOT_DONE, .code = client__code(error)});
    }
}

static void on_result(void *context, const struct skv_result *result)
{
    struct attempt *attempt = context;
    if (result->outcome == SKV_NOT_DONE &&
        (result->code == SKV_INVALID || result->code == SKV_UNSUPPORTED)) {
        fall_back(attempt, result->code);
    } else {
        attempt->done(attempt->context, result);
    }
    free(attempt);
}

int client__start_group_txn(struct skv_client *client, const struct skv_command *command,
                            uint32_t manner, skv_done_fn done, void *context)
{
    uint64_t now_ns = clock_now_ns(client->clock);
    if (!is_eligible(client, bytes_of(command->value, command->value_size), now_ns)) {
        return client__start(client, command, manner, done, context);
    }
    const struct attempt fields = {client, *command, now_ns, done, context};
    void *attempt = mem_dup(&fields, sizeof(fields));
    atomic_uint started = 0;
    int error = client__start_together(client, command, NULL, 1, manner | CLIENT_GROUP_TXN,
                                       on_result, &attempt, &started);
    if (error != 0) {
        free(attempt);
    }
    return error;
}
