/* Transactions of the public header: checked and packed, and then passed to txn_start.c. */
#include "client/client_internal.h"

#include "proto/operations.h"
#include "proto/transaction.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

static_assert((int)SKV_IF_VERSION == (int)TXN_IF_VERSION &&
                  (int)SKV_IF_VALUE == (int)TXN_IF_VALUE &&
                  (int)SKV_IF_PRESENT == (int)TXN_IF_PRESENT && (int)SKV_THEN_PUT == (int)TXN_PUT &&
                  (int)SKV_THEN_APPEND == (int)TXN_APPEND &&
                  (int)SKV_THEN_DELETE == (int)TXN_DELETE &&
                  (int)SKV_THEN_PUT_TTL == (int)TXN_PUT_TTL &&
                  (int)SKV_THEN_PUT_KEEP_TTL == (int)TXN_PUT_KEEP_TTL &&
                  (int)SKV_THEN_INCR == (int)TXN_INCR &&
                  (int)SKV_THEN_INCR_KEEP_TTL == (int)TXN_INCR_KEEP_TTL &&
                  (int)SKV_STEPS_MAX == (int)TXN_STEPS_MAX &&
                  (int)SKV_TXN_STEPS_MAX == (int)TXN_LARGE_STEPS_MAX &&
                  (int)SKV_TXN_BYTES_MAX == (int)TXN_LARGE_BYTES_MAX,
              "one list of steps, said twice");

static bool takes_value(const struct skv_step *step)
{
    return step->kind == SKV_IF_VALUE || step->kind == SKV_THEN_PUT ||
           step->kind == SKV_THEN_APPEND || step->kind >= SKV_THEN_PUT_TTL;
}

static int check_step(const struct skv_step *step)
{
    bool has_value = takes_value(step);
    if (step->key == NULL || step->key_size == 0 ||
        (has_value && step->value == NULL && step->value_size > 0)) {
        return ERR_INVALID;
    }
    bool fits =
        step->key_size <= KEY_BYTES_MAX && (!has_value || step->value_size <= VALUE_BYTES_MAX);
    return fits ? 0 : ERR_TOO_LARGE;
}

/* The caller's steps may be of another version, with fewer fields or more. */
int client__take_steps(const struct skv_step *given, size_t count, size_t step_size,
                       struct txn_step *out)
{
    const size_t known =
        offsetof(struct skv_step, version) + sizeof(uint64_t); /* of the first one */
    uint64_t bytes = 0;
    for (size_t i = 0; i < count; i++) {
        struct skv_step step = {0};
        memcpy(&step, (const char *)given + i * step_size,
               step_size < sizeof(step) ? step_size : sizeof(step));
        int error = step_size < known ? ERR_INVALID : check_step(&step);
        if (error != 0) {
            return error;
        }
        out[i] = (struct txn_step){
            .kind = (enum txn_step_kind)step.kind,
            .key = bytes_of(step.key, step.key_size),
            .value = bytes_of(step.value, takes_value(&step) ? step.value_size : 0),
            .version = step.version};
        if (!txn_step_is_valid(&out[i]) || out[i].kind == TXN_IF_RESERVED) {
            return ERR_INVALID;
        }
        bytes += step.key_size + (takes_value(&step) ? step.value_size : 0);
    }
    return bytes <= TXN_LARGE_BYTES_MAX ? 0 : ERR_TOO_LARGE;
}

/* gives what `packed` holds; the command points into it */
static int make_command(const struct skv_step *steps, size_t count, size_t step_size,
                        uint32_t timeout_ms, struct buf *packed, struct skv_command *out)
{
    if (steps == NULL || count == 0 || count > TXN_LARGE_STEPS_MAX) {
        return count > TXN_LARGE_STEPS_MAX ? ERR_TOO_LARGE : ERR_INVALID;
    }
    struct txn_step *taken = mem_calloc(count, sizeof(*taken));
    int error = client__take_steps(steps, count, step_size, taken);
    if (error == 0) {
        txn_put(packed, taken, (uint32_t)count);
        *out = (struct skv_command){.op = SKV_TXN,
                                    .key = taken[0].key.data,
                                    .key_size = taken[0].key.size,
                                    .value = packed->data,
                                    .value_size = packed->size,
                                    .timeout_ms = timeout_ms};
    }
    free(taken);
    return error;
}

struct skv_command client__part_command(struct bytes key, struct bytes part, uint32_t timeout_ms)
{
    return (struct skv_command){.op = (enum skv_op)OP_TXN_PART,
                                .key = key.data,
                                .key_size = key.size,
                                .value = part.data,
                                .value_size = part.size,
                                .timeout_ms = timeout_ms};
}

/* The library does not know its user's name, so the key keeps the IDs of different users apart. A
 * transaction uses its smallest key, so that it cannot execute again with reordered steps. */
static int hash_request_id(const struct skv_command *command, struct bytes text,
                           struct request_id *out)
{
    if (command->key == NULL || text.data == NULL || text.size == 0 ||
        text.size > REQUEST_TEXT_BYTES_MAX) {
        return ERR_INVALID;
    }
    struct bytes key = bytes_of(command->key, command->key_size);
    struct txn_step *steps = NULL;
    uint32_t count = 0;
    if (command->op == SKV_TXN && command->value != NULL) {
        int error = txn_read_large(bytes_of(command->value, command->value_size), &steps, &count);
        if (error != 0) {
            return error;
        }
    }
    for (uint32_t i = 0; i < count; i++) {
        key = bytes_compare(steps[i].key, key) < 0 ? steps[i].key : key;
    }
    free(steps);
    *out = request_id_of(key, text, UINT32_MAX);
    return 0;
}

static int run_txn(struct skv_client *client, const struct skv_step *steps, size_t count,
                   size_t step_size, const struct bytes *request_id, uint32_t timeout_ms,
                   struct skv_result *result)
{
    struct buf packed = {0};
    struct skv_command command;
    int error = make_command(steps, count, step_size, timeout_ms, &packed, &command);
    struct request_id id = {{0, 0}};
    if (error == 0 && request_id != NULL) {
        error = hash_request_id(&command, *request_id, &id);
    }
    if (error == 0) {
        (void)client__run_once(client, &command, id, result);
    } else {
        *result = (struct skv_result){.outcome = SKV_NOT_DONE, .code = client_code(error)};
    }
    buf_deinit(&packed);
    return result->code;
}

int skv_txn(struct skv_client *client, const struct skv_step *steps, size_t count, size_t step_size,
            uint32_t timeout_ms, struct skv_result *result)
{
    return run_txn(client, steps, count, step_size, NULL, timeout_ms, result);
}

int skv_txn_once(struct skv_client *client, const struct skv_step *steps, size_t count,
                 size_t step_size, const void *request_id, size_t request_id_size,
                 uint32_t timeout_ms, struct skv_result *result)
{
    const struct bytes text = bytes_of(request_id, request_id_size);
    return run_txn(client, steps, count, step_size, &text, timeout_ms, result);
}

int skv_start_once(struct skv_client *client, const struct skv_command *command,
                   const void *request_id, size_t request_id_size, skv_done_fn done, void *context)
{
    struct request_id id;
    int error = hash_request_id(command, bytes_of(request_id, request_id_size), &id);
    return client_code(error != 0 ? error
                                  : client_start_once(client, command, id, 0, done, context));
}

int skv_txn_start(struct skv_client *client, const struct skv_step *steps, size_t count,
                  size_t step_size, uint32_t timeout_ms, skv_done_fn done, void *context)
{
    struct buf packed = {0};
    struct skv_command command;
    int error = make_command(steps, count, step_size, timeout_ms, &packed, &command);
    error = error != 0 ? error : client_start(client, &command, 0, done, context);
    buf_deinit(&packed);
    return client_code(error);
}
