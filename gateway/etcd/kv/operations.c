/* Puts, deletions and transactions. As in etcd, a transaction first chooses all its branches, including
 * the nested ones. It then checks their puts, checks their ranges, and applies them. */
#include "gateway/etcd/kv/operations.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/kv/selection.h"

enum { WRITE_WORK = 16 * FIBER_ITEM_WORK };

static void check_lease(struct evaluation *evaluation, int64_t lease)
{
    const struct etcd_index *index =
        lease == 0 ? NULL : evaluation_index(evaluation, evaluation->revision);
    struct etcd_record grant;
    if (index != NULL && !etcd_index_lease(index, ETCD_TENTATIVE, lease, &grant)) {
        evaluation_note(evaluation, ETCD_LEASE_NOT_FOUND);
    }
}

static void check_revision(struct evaluation *evaluation, int64_t revision)
{
    int64_t oldest = evaluation->compacted > 0 ? evaluation->compacted : -1; /* as in etcd */
    if (revision > evaluation->revision) {
        evaluation_note(evaluation, ETCD_FUTURE_REVISION);
    } else if (revision != 0 && revision < oldest) {
        evaluation_note(evaluation, ETCD_COMPACTED);
    }
}

static struct etcd_put_response *apply_put(struct evaluation *evaluation,
                                           const struct etcd_put_request *request)
{
    struct etcd_put_response *response = evaluation_alloc(evaluation, sizeof(*response));
    struct selection previous = {
        evaluation, {.key = request->key}, .revision = evaluation->revision};
    struct bytes value = request->value;
    int64_t lease = request->lease;
    bool must_exist = request->ignore_value || request->ignore_lease;
    if ((must_exist || request->prev_kv) && selection_next(&previous) && previous.rows.count > 0) {
        if (request->ignore_value && selection_load(&previous)) {
            value = previous.rows.items[0].kv.value;
            evaluation_charge(evaluation, value.size); /* the batch's copy */
        }
        lease = request->ignore_lease ? previous.rows.items[0].kv.lease : lease;
        response->prev_kv = request->prev_kv ? selection_reply(&previous, true) : NULL;
    } else if (must_exist) {
        evaluation_note(evaluation, ETCD_KEY_NOT_FOUND);
    }
    if (evaluation->error == ETCD_OK) {
        etcd_batch_put(evaluation->batch, request->key, value, lease);
        evaluation->revision = etcd_batch_revision(evaluation->batch);
        fiber_work(WRITE_WORK + value.size);
    }
    selection_deinit(&previous);
    return response;
}

static struct etcd_delete_range_response *
apply_delete(struct evaluation *evaluation, const struct etcd_delete_range_request *request)
{
    struct etcd_delete_range_response *response = evaluation_alloc(evaluation, sizeof(*response));
    struct selection selection = {
        evaluation, {request->key, request->range_end}, .revision = evaluation->revision};
    for (size_t first = 0; selection_next(&selection); first = selection.rows.count) {
        for (size_t i = first; i < selection.rows.count; i++) {
            etcd_batch_delete(evaluation->batch, selection.rows.items[i].kv.key);
            fiber_work(WRITE_WORK);
        }
        if (!request->prev_kv) {
            selection_keep(&selection, 0);
        }
    }
    evaluation->revision = etcd_batch_revision(evaluation->batch);
    response->deleted = selection.seen_count;
    response->prev_kvs = selection_reply(&selection, true);
    response->prev_kvs_count = selection.rows.count;
    selection_deinit(&selection);
    return response;
}

/* For all but transactions. */
static const void *apply(struct evaluation *evaluation, const struct etcd_request_op *op,
                         struct etcd_response_header *header, struct etcd_response_op *out)
{
    if (op->request_range != NULL) {
        out->response_range = etcd_evaluate_range(evaluation, op->request_range);
        out->response_range->header = header;
        return out->response_range;
    }
    if (op->request_put != NULL) {
        out->response_put = apply_put(evaluation, op->request_put);
        out->response_put->header = header;
        return out->response_put;
    }
    out->response_delete_range = apply_delete(evaluation, op->request_delete_range);
    out->response_delete_range->header = header;
    return out->response_delete_range;
}

/* ---- transactions ---- */

/* An operation in a chosen branch. */
struct step {
    const struct etcd_request_op *op;
    struct etcd_response_op *response;
    struct etcd_response_header header; /* only its revision is set */
    struct step *next;
};

struct plan {
    struct step *first, **end;
};

/* NOLINTNEXTLINE(misc-no-recursion): the decoder limits the nesting. */
static struct etcd_txn_response *choose(struct evaluation *evaluation,
                                        const struct etcd_txn_request *txn, struct plan *plan)
{
    struct etcd_txn_response *response = evaluation_alloc(evaluation, sizeof(*response));
    response->succeeded = true;
    for (size_t i = 0; response->succeeded && i < txn->compare_count; i++) {
        response->succeeded = etcd_evaluate_compare(evaluation, &txn->compare[i]);
    }
    const struct etcd_request_op *ops = response->succeeded ? txn->success : txn->failure;
    size_t count = response->succeeded ? txn->success_count : txn->failure_count;
    response->responses = evaluation_alloc(evaluation, count * sizeof(*response->responses));
    response->responses_count = count;
    for (size_t i = 0; i < count && evaluation->error == ETCD_OK; i++) {
        fiber_work(FIBER_ITEM_WORK);
        struct step *step = evaluation_alloc(evaluation, sizeof(*step));
        *step = (struct step){.op = &ops[i], .response = &response->responses[i]};
        step->response->response_case = ops[i].request_case; /* the numbers match */
        if (ops[i].request_txn != NULL) {
            step->response->response_txn = choose(evaluation, ops[i].request_txn, plan);
            step->response->response_txn->header = &step->header; /* empty, as in etcd */
        } else {
            *plan->end = step;
            plan->end = &step->next;
        }
    }
    return response;
}

static void check_put(struct evaluation *evaluation, const struct etcd_put_request *put)
{
    struct etcd_compare exists = {.key = put->key,
                                  .target = ETCD_COMPARE_TARGET_VERSION,
                                  .result = ETCD_COMPARE_RESULT_GREATER};
    if ((put->ignore_value || put->ignore_lease) && !etcd_evaluate_compare(evaluation, &exists)) {
        evaluation_note(evaluation, ETCD_KEY_NOT_FOUND);
    }
    check_lease(evaluation, put->lease);
}

static struct etcd_txn_response *apply_txn(struct evaluation *evaluation,
                                           const struct etcd_txn_request *txn)
{
    struct plan plan = {.end = &plan.first};
    struct etcd_txn_response *response = choose(evaluation, txn, &plan);
    for (const struct step *step = plan.first; step != NULL; step = step->next) {
        if (step->op->request_put != NULL) {
            check_put(evaluation, step->op->request_put);
        }
    }
    for (const struct step *step = plan.first; step != NULL; step = step->next) {
        if (step->op->request_range != NULL) {
            check_revision(evaluation, step->op->request_range->revision);
        }
    }
    for (struct step *step = plan.first; step != NULL && evaluation->error == ETCD_OK;
         step = step->next) {
        apply(evaluation, step->op, &step->header, step->response);
        step->header.revision = evaluation->revision;
    }
    return response;
}

const void *etcd_evaluate_op(struct evaluation *evaluation, const struct etcd_request_op *op,
                             struct etcd_response_header *header)
{
    if (op->request_txn != NULL) {
        struct etcd_txn_response *response = apply_txn(evaluation, op->request_txn);
        response->header = header;
        return response;
    }
    if (op->request_put != NULL) {
        check_lease(evaluation, op->request_put->lease);
    } else if (op->request_range != NULL && op->request_range->revision > 0) {
        check_revision(evaluation, op->request_range->revision);
    }
    return apply(evaluation, op, header, &(struct etcd_response_op){0});
}
