/* Evaluates valid requests. After an error in the evaluation, the response is incomplete. */
#ifndef GATEWAY_ETCD_KV_OPERATIONS_H
#define GATEWAY_ETCD_KV_OPERATIONS_H

#include "gateway/etcd/kv/selection.h"

/* The response to a range whose rows are read while they are sent. */
struct deferred_range {
    struct etcd_range_response response; /* without `kvs` */
    const struct etcd_range_request *request;
    int64_t revision;
    /* Whether `rows` has them, as after a sort. Otherwise `more` and `count` are not set either. */
    bool is_listed;
    const struct selected *rows;
    size_t row_count;
};

/* Returns the response that matches `op`. Its header is `header`. */
const void *etcd_evaluate_op(struct evaluation *evaluation, const struct etcd_request_op *op,
                             struct etcd_response_header *header);
/* The caller checks the revision, and sets the header. */
struct etcd_range_response *etcd_evaluate_range(struct evaluation *evaluation,
                                                const struct etcd_range_request *request);
bool etcd_range_needs_sort(const struct etcd_range_request *request);
bool etcd_evaluate_compare(struct evaluation *evaluation, const struct etcd_compare *compare);

#endif
