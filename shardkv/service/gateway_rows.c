/* See gateway_rows.h. An operation writes exactly the keys for which it needs the write permission. */
#include "shardkv/service/gateway_rows.h"

#include "base/assert.h"
#include "proto/fill_rows.h"
#include "server/auth/request.h"

#include <stdio.h>

static bool take_claim(void *context, const struct claim *claim)
{
    const struct gateway_keys **found = context;
    /* What servers may do as well only ends transactions. */
    if (claim->right == RIGHT_WRITE && !claim->or_server) {
        const struct key_interval between = {claim->range.after, claim->range.before};
        *found = claim->is_key ? gateway_keys_find(claim->range.prefix)
                               : gateway_keys_next(between, NULL);
    }
    return *found == NULL;
}

const struct gateway_keys *gateway_rows_of_op(const struct op *op)
{
    const struct gateway_keys *found = NULL;
    /* The state machine refuses a transaction that cannot be read. */
    return request_op_claims(op, take_claim, (void *)&found) == 0 ? found : NULL;
}

const struct gateway_keys *gateway_rows_of_block(struct bytes block)
{
    struct block_reader reader;
    struct op op;
    const struct gateway_keys *found = NULL;
    int error = block_open(block, &reader);
    ASSERT(error == 0);
    while (found == NULL && block_next(&reader, &op) == 0) {
        found = gateway_rows_of_op(&op);
    }
    return found;
}

const struct gateway_keys *gateway_rows_of_fill(struct bytes rows)
{
    struct reader reader = reader_of(rows);
    struct fill_row row;
    const struct gateway_keys *found = NULL;
    while (found == NULL && fill_rows_next(&reader, &row)) {
        found = gateway_keys_find(row.key);
    }
    return found;
}

void gateway_rows_explain(const struct gateway_keys *reserved, enum writer writer,
                          char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, "%s%s", reserved->refusal,
                   writer == WRITER_UNDECLARED
                       ? "; if this is a gateway or shardctl, upgrade it to version 0.5 or later"
                       : "");
}
