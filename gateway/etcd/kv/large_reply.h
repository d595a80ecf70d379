/* Sends the reply to a read while its keys and values are read, so that it needs little memory. */
#ifndef GATEWAY_ETCD_KV_LARGE_REPLY_H
#define GATEWAY_ETCD_KV_LARGE_REPLY_H

#include "gateway/etcd/kv/evaluation.h"

/* Suspends. `response` is that of a Range or Txn, from an evaluation with `defers_rows`. The caller ends
 * the call with the result. It may try again instead if the evaluation has `lost_snapshot`. */
enum etcd_error etcd_large_reply_send(struct evaluation *evaluation,
                                      const struct message_type *type, const void *response);

#endif
