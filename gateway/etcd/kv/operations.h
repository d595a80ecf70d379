/* Evaluates valid requests. After an error in the evaluation, the response is incomplete. */
#ifndef GATEWAY_ETCD_KV_OPERATIONS_H
#define GATEWAY_ETCD_KV_OPERATIONS_H

#include "gateway/etcd/kv/evaluation.h"

/* Returns the response that matches `op`. Its header is `header`. */
const void *etcd_evaluate_op(struct evaluation *evaluation, const struct etcd_request_op *op,
                             struct etcd_response_header *header);
/* The caller checks the revision, and sets the header. */
struct etcd_range_response *etcd_evaluate_range(struct evaluation *evaluation,
                                                const struct etcd_range_request *request);
bool etcd_range_needs_sort(const struct etcd_range_request *request);
bool etcd_evaluate_compare(struct evaluation *evaluation, const struct etcd_compare *compare);

#endif
