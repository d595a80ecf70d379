/* See old_clients.h.
 *
 * Clients before 0.4 see only the hash shards in a config. While a range migrates, groups report
 * an older config to these clients, so that their shardctl leave --wait keeps waiting. */
#include "shardkv/service/ranges/old_clients.h"

#include "proto/transaction.h"

bool result_has_ordered_key(const struct op_result *result)
{
    return result->error == ERR_UNSUPPORTED &&
           (result->version == RESULT_ORDERED_KEY || result->version == RESULT_ORDERED_STEP);
}

/* 0.1 and 0.2 send identical batches, but react differently to a full quota. 0.2 returns DENIED with the
 * server's text. 0.1 retries after a pause, and still knows that the operation was not executed. */
static struct op_result refusal_of(const struct answered_batch *batch, const struct op *op,
                                   bool is_retry)
{
    if (batch->instance_id != 0 || op_level(op->kind) > NODE_LEVEL_V0_1) {
        return (struct op_result){.error = ERR_DENIED};
    }
    return is_retry ? (struct op_result){.error = ERR_UNSUPPORTED}
                    : (struct op_result){.error = ERR_NO_SPACE, .version = RESULT_QUOTA_FULL};
}

void old_client_explain_batch(const struct answered_batch *batch,
                              struct msg_batch_response *response, struct buf *results)
{
    struct block_reader block;
    struct reader reader;
    uint32_t count = 0;
    if (block_open(batch->block, &block) != 0 ||
        results_open(response->results, &reader, &count) != 0) {
        return;
    }
    bool is_retry = block.header.age_ms > 0 && atomic_load(batch->has_refused_ordered);
    struct op op;
    struct op_result result;
    results_put_count(results, count);
    while (block_next(&block, &op) == 0 && results_next(&reader, op.kind, &result) == 0) {
        if (result_has_ordered_key(&result)) {
            result = refusal_of(batch, &op, is_retry);
            atomic_store(batch->has_refused_ordered, true);
            msg_response_header_set(&response->header, 0, service_ordered_keys_text);
        }
        results_put(results, op.kind, &result);
    }
    response->results = buf_view(results);
}

int old_client_scan_error(const struct msg_scan_request *request)
{
    bool may_be_v0_1 = request->bytes_max == 0 && request->moment == 0;
    return may_be_v0_1 ? ERR_UNSUPPORTED : ERR_DENIED;
}
