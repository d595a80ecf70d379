#include "gateway/etcd/kv/validate.h"

#include "base/containers/array.h"
#include "base/min_max.h"
#include "gateway/etcd/index/index.h"

static enum etcd_error validate_keys(struct bytes key, struct bytes end,
                                     struct request_shape *shape)
{
    shape->item_count++;
    shape->has_key_range |= end.size > 0;
    return key.size == 0 ? ETCD_EMPTY_KEY : ETCD_OK;
}

static enum etcd_error validate_range(const struct etcd_range_request *range,
                                      struct request_shape *shape)
{
    shape->has_serializable_read |= range->serializable;
    shape->has_linearizable_read |= !range->serializable;
    enum etcd_error error = validate_keys(range->key, range->range_end, shape);
    bool is_known = (unsigned)range->sort_order <= ETCD_SORT_ORDER_DESCEND &&
                    (unsigned)range->sort_target <= ETCD_SORT_TARGET_VALUE;
    return error == ETCD_OK && !is_known ? ETCD_INVALID_SORT : error;
}

static enum etcd_error validate_put(const struct etcd_put_request *put, struct request_shape *shape)
{
    enum etcd_error error = validate_keys(put->key, BYTES_EMPTY, shape);
    if (error != ETCD_OK) {
        return error;
    }
    if (put->ignore_value && put->value.size > 0) {
        return ETCD_VALUE_PROVIDED;
    }
    return put->ignore_lease && put->lease != 0 ? ETCD_LEASE_PROVIDED : ETCD_OK;
}

/* NOLINTBEGIN(misc-no-recursion): the decoder limits the nesting. */

static enum etcd_error validate_txn(const struct etcd_txn_request *txn, size_t ops_max,
                                    struct request_shape *shape)
{
    size_t width = max_of(txn->compare_count, max_of(txn->success_count, txn->failure_count));
    enum etcd_error error = width > ops_max ? ETCD_TOO_MANY_OPS : ETCD_OK;
    shape->has_linearizable_read |= shape->item_count > 0; /* it is nested */
    shape->item_count++;
    for (size_t i = 0; error == ETCD_OK && i < txn->compare_count; i++) {
        error = validate_keys(txn->compare[i].key, txn->compare[i].range_end, shape);
    }
    for (size_t i = 0; error == ETCD_OK && i < txn->success_count; i++) {
        error = etcd_validate_op(&txn->success[i], ops_max - width, shape);
    }
    for (size_t i = 0; error == ETCD_OK && i < txn->failure_count; i++) {
        error = etcd_validate_op(&txn->failure[i], ops_max - width, shape);
    }
    return error;
}

enum etcd_error etcd_validate_op(const struct etcd_request_op *op, size_t ops_max,
                                 struct request_shape *shape)
{
    if (op->request_range != NULL) {
        return validate_range(op->request_range, shape);
    }
    if (op->request_txn != NULL) {
        return validate_txn(op->request_txn, ops_max, shape);
    }
    shape->write_count++;
    if (op->request_put != NULL) {
        return validate_put(op->request_put, shape);
    }
    if (op->request_delete_range != NULL) {
        return validate_keys(op->request_delete_range->key, op->request_delete_range->range_end,
                             shape);
    }
    return ETCD_KEY_NOT_FOUND; /* etcd's answer to an empty operation */
}

/* ---- duplicate keys ----
 *
 * Within a list of operations, deletions have rank 0, the writes of the n-th nested transaction have
 * rank n, and each put has a higher rank of its own. etcd refuses a put whose key is also put at another
 * rank, or deleted at a lower one. */

struct write {
    struct etcd_keys keys;
    size_t rank;
    bool is_put;
};

struct writes {
    ARRAY(struct write) all;
};

static int compare_writes(const void *left, const void *right)
{
    const struct write *a = left;
    const struct write *b = right;
    int order = bytes_compare(a->keys.key, b->keys.key);
    return order != 0 ? order : a->is_put - b->is_put;
}

static bool writes_conflict(struct write *writes, size_t count, size_t nested_count)
{
    qsort(writes, count, sizeof(*writes), compare_writes);
    /* For each rank, the deletion so far that reaches furthest. */
    struct etcd_keys *deleted = mem_calloc(nested_count + 1, sizeof(*deleted));
    bool conflicts = false;
    for (size_t i = 0; !conflicts && i < count; i++) {
        const struct write *write = &writes[i];
        if (write->is_put) {
            conflicts =
                i > 0 && write[-1].rank != write->rank && compare_writes(write - 1, write) == 0;
            for (size_t rank = 0; rank < write->rank && rank <= nested_count; rank++) {
                conflicts |= etcd_keys_contain(deleted[rank], write->keys.key);
            }
        } else if (!etcd_keys_contain(deleted[write->rank], write->keys.key) ||
                   bytes_compare(write->keys.end, deleted[write->rank].end) > 0) {
            deleted[write->rank] = write->keys;
        }
    }
    free(deleted);
    return conflicts;
}

static bool collect_txn(const struct etcd_txn_request *txn, struct writes *writes);

/* False: they conflict. */
static bool collect_ops(const struct etcd_request_op *ops, size_t count, struct writes *writes)
{
    size_t first = writes->all.count;
    size_t nested_count = 0;
    for (size_t i = 0; i < count; i++) {
        const struct etcd_delete_range_request *deletion = ops[i].request_delete_range;
        if (ops[i].request_put != NULL) {
            ARRAY_PUSH(&writes->all,
                       (struct write){{.key = ops[i].request_put->key}, count + 1 + i, true});
        } else if (deletion != NULL) {
            /* Here, etcd treats a range without an upper bound as empty. */
            if (deletion->range_end.size == 0 ||
                bytes_compare(deletion->key, deletion->range_end) < 0) {
                ARRAY_PUSH(&writes->all,
                           (struct write){.keys = {deletion->key, deletion->range_end}});
            }
        } else if (ops[i].request_txn != NULL) {
            size_t at = writes->all.count;
            if (!collect_txn(ops[i].request_txn, writes)) {
                return false;
            }
            for (nested_count++; at < writes->all.count; at++) {
                writes->all.items[at].rank = nested_count;
            }
        }
    }
    return count < 2 || writes->all.count == first ||
           !writes_conflict(writes->all.items + first, writes->all.count - first, nested_count);
}

static bool collect_txn(const struct etcd_txn_request *txn, struct writes *writes)
{
    return collect_ops(txn->success, txn->success_count, writes) &&
           collect_ops(txn->failure, txn->failure_count, writes);
}

/* NOLINTEND(misc-no-recursion) */

bool etcd_txn_has_duplicate(const struct etcd_txn_request *txn)
{
    struct writes writes = {0};
    bool has_duplicate = !collect_txn(txn, &writes);
    ARRAY_DEINIT(&writes.all);
    return has_duplicate;
}
