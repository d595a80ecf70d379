/* Translates public commands into operations with options (proto/command.h), and decodes their
 * results. */
#include "client/client_internal.h"

#include "proto/transaction.h"

#include <string.h>

static int translate_update(const struct skv_command *command, struct router_command *out)
{
    struct skv_update update;
    if (command->value == NULL || command->value_size != sizeof(update)) {
        return ERR_INVALID;
    }
    memcpy(&update, command->value, sizeof(update)); /* bindings may pass unaligned bytes */
    if (update.ttl.ttl_ms > TTL_MS_MAX) {
        return ERR_INVALID;
    }
    out->options = op_ttl_options(update.ttl.ttl_ms, update.ttl.keep_ttl != 0);
    if (command->op == SKV_INCR) {
        out->kind = OP_INCR;
        out->expected_version = (uint64_t)update.delta;
        return 0;
    }
    if (update.value == NULL && update.value_size > 0) {
        return ERR_INVALID;
    }
    out->value = bytes_of(update.value, update.value_size);
    out->kind = command->op == SKV_CAS_EX ? OP_CAS : OP_PUT;
    if (out->kind == OP_PUT && update.ttl.ttl_ms != 0 && !update.ttl.keep_ttl) {
        out->kind = OP_PUT_TTL;
        out->expected_version = update.ttl.ttl_ms;
        out->options = 0;
    }
    return 0;
}

void client__translate(const struct skv_command *command, struct router_command *routed)
{
    if (command->op == SKV_GET_EX) {
        routed->kind = OP_GET;
        routed->options = OP_OPTION_RETURN_TTL;
    } else if (command->op == SKV_GET_STALE) {
        routed->kind = OP_GET;
        routed->expected_version = 0;
        routed->staleness_ms =
            command->expected < UINT32_MAX ? (uint32_t)command->expected : UINT32_MAX;
    } else if (command->op == SKV_INCR || command->op == SKV_PUT_EX || command->op == SKV_CAS_EX) {
        if (translate_update(command, routed) != 0) {
            routed->key = BYTES_EMPTY;
        }
    } else {
        routed->options = txn_op_options(routed->kind, routed->value);
    }
}

int skv_set_read_policy(struct skv_client *client, enum skv_read_policy policy)
{
    static const enum router_read_policy policies[] = {
        [SKV_READ_AUTO] = ROUTER_READ_AUTO,
        [SKV_READ_LEADER] = ROUTER_READ_LEADER,
        [SKV_READ_FOLLOWERS] = ROUTER_READ_FOLLOWERS,
    };
    if ((unsigned)policy > SKV_READ_FOLLOWERS) {
        return SKV_INVALID;
    }
    if (client__is_inherited(client)) {
        return SKV_SHUTDOWN;
    }
    pthread_mutex_lock(&client->mutex);
    router_set_read_policy(client->router, policies[policy]);
    pthread_mutex_unlock(&client->mutex);
    return SKV_OK;
}

int64_t skv_result_counter(const struct skv_result *result)
{
    return (int64_t)result->version;
}

int64_t skv_result_split_ttl(const struct skv_result *result, size_t *value_size)
{
    if (result->code != SKV_OK || result->value_size < RESULT_TTL_BYTES) {
        *value_size = 0;
        return SKV_NO_KEY;
    }
    *value_size = result->value_size - RESULT_TTL_BYTES;
    struct reader reader =
        reader_of(bytes_of((const uint8_t *)result->value + *value_size, RESULT_TTL_BYTES));
    uint64_t ttl_ms = get_u64(&reader);
    return ttl_ms == 0 ? SKV_FOR_GOOD : (int64_t)ttl_ms;
}
