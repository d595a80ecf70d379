/* Finds the writes that would change a gateway's rows (proto/keys/gateway_keys.h). Any thread. */
#ifndef SHARDKV_SERVICE_GATEWAY_ROWS_H
#define SHARDKV_SERVICE_GATEWAY_ROWS_H

#include "base/rpc/rpc.h"
#include "proto/command.h"
#include "proto/keys/key_conventions.h"

/* These return the first reserved prefix that is written, or NULL. */
const struct gateway_keys *gateway_rows_of_op(const struct op *op);
const struct gateway_keys *gateway_rows_of_block(struct bytes block); /* it passed block_check */
const struct gateway_keys *gateway_rows_of_fill(struct bytes rows);   /* proto/fill_rows.h */

void gateway_rows_explain(const struct gateway_keys *reserved, enum writer writer,
                          char text[RPC_ERROR_TEXT_BYTES_MAX]);

#endif
