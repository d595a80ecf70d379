/* Chooses the protocol of a transaction by the client's shard map, and chooses again if a group has
 * another map. */
#include "client/transaction/txn_start.h"

#include "client/batching.h"
#include "client/client_internal.h"
#include "proto/transaction.h"

#include <stdlib.h>

/* For a transaction that was sent as one command. With CLIENT_SHARD_RANGE, the value is its steps. */
static void on_single(void *context, const struct skv_result *result)
{
    struct ended_txn *txn = context;
    txn->result = *result;
    if (result->code != CLIENT_SHARD_RANGE ||
        !client__txn_restart(txn, bytes_of(result->value, result->value_size))) {
        txn->done(txn->context, result);
    }
    free(txn);
}

static int start_single(const struct ended_txn *txn, const struct skv_command *command)
{
    struct ended_txn *single = mem_dup(txn, sizeof(*txn));
    int error = client_start_once(txn->client, command, txn->request,
                                  txn->manner | CLIENT_ONE_COMMAND, on_single, single);
    if (error != 0) {
        free(single);
    }
    return error;
}

int client__txn_start(struct skv_client *client, const struct skv_command *command,
                      struct request_id id, uint32_t manner, skv_done_fn done, void *context)
{
    int error = client__try_group_txn(client, command, id, manner, done, context);
    if (error != ERR_NOT_FOUND) {
        return error;
    }
    struct txn_across *across = NULL;
    error = client__across_create(client, command, id, &across);
    if (error == ERR_TOO_LARGE) {
        return client__large_txn_start(client, command, id, manner, done, context);
    }
    if (error != 0 || across != NULL) {
        return error != 0 ? error : client__across_start(across, manner, done, context);
    }
    const struct ended_txn txn = {.client = client,
                                  .request = id,
                                  .manner = manner,
                                  .deadline_ns =
                                      clock_now_ns(client->clock) + command->timeout_ms * NS_PER_MS,
                                  .done = done,
                                  .context = context};
    return start_single(&txn, command);
}

/* ---- starting again ---- */

static struct bytes first_key(struct bytes packed)
{
    struct reader reader = reader_of(packed);
    (void)get_varint(&reader);
    (void)get_u8(&reader);
    return get_sized(&reader, KEY_BYTES_MAX);
}

static void start_again(const struct ended_txn *txn, struct bytes packed)
{
    struct bytes key = first_key(packed);
    uint64_t now_ns = clock_now_ns(txn->client->clock);
    int error = ERR_TIMEOUT;
    if (now_ns + NS_PER_MS <= txn->deadline_ns) {
        const struct skv_command command = {
            .op = SKV_TXN,
            .key = key.data,
            .key_size = key.size,
            .value = packed.data,
            .value_size = packed.size,
            .timeout_ms = (uint32_t)((txn->deadline_ns - now_ns) / NS_PER_MS)};
        uint32_t manner = txn->manner & ~(uint32_t)(CLIENT_WAITS | CLIENT_DEFERS);
        error = client_start_once(txn->client, &command, txn->request, manner | CLIENT_UNLIMITED,
                                  txn->done, txn->context);
    }
    if (error != 0) {
        txn->done(txn->context,
                  &(struct skv_result){.outcome = SKV_NOT_DONE, .code = client_code(error)});
    }
}

/* Before its keys became ordered, the request may have run as one command. Only that command matches its
 * record, and no shard executes it any more. */
static bool may_have_run_hashed(const struct ended_txn *txn, struct bytes packed)
{
    if (txn->result.code != SKV_INVALID || txn->result.version != RESULT_ID_REUSED ||
        packed.size > VALUE_BYTES_MAX) {
        return false;
    }
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    const struct shard_map *map = client_shard_map(txn->client);
    uint32_t count = 0;
    bool is_recent = false;
    if (txn_read(packed, steps, &count) == 0) {
        for (uint32_t i = 0; i < count && !is_recent; i++) {
            is_recent = shard_map_is_recent(map, steps[i].key);
        }
    }
    shard_map_unref(map);
    free(steps);
    return is_recent;
}

static void on_replay(void *context, const struct skv_result *result)
{
    struct ended_txn *txn = context;
    bool has_no_record = result->code == CLIENT_SHARD_RANGE || result->code == SKV_INVALID;
    txn->done(txn->context, has_no_record ? &txn->result : result);
    free(txn);
}

bool client__txn_restart(const struct ended_txn *txn, struct bytes packed)
{
    struct ended_txn next = *txn;
    if (may_have_run_hashed(txn, packed)) {
        next.manner |= CLIENT_ONE_COMMAND;
        next.done = on_replay;
        next.context = mem_dup(txn, sizeof(*txn));
    } else if (txn->result.code != CLIENT_SHARD_RANGE || txn->result.outcome != SKV_NOT_DONE) {
        return false;
    }
    start_again(&next, packed);
    return true;
}
