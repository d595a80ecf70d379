/* Ranges and comparisons. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/kv/operations.h"
#include "gateway/etcd/kv/selection.h"

enum { INLINE_SORT_BYTES = 512 * 1024 };

static int order_of(int64_t a, int64_t b)
{
    return (a > b) - (a < b);
}

static int order_by(enum etcd_sort_target target, const struct etcd_key_value *a,
                    const struct etcd_key_value *b)
{
    switch (target) {
    case ETCD_SORT_TARGET_VERSION:
        return order_of(a->version, b->version);
    case ETCD_SORT_TARGET_CREATE:
        return order_of(a->create_revision, b->create_revision);
    case ETCD_SORT_TARGET_MOD:
        return order_of(a->mod_revision, b->mod_revision);
    case ETCD_SORT_TARGET_VALUE:
        return bytes_compare(a->value, b->value);
    case ETCD_SORT_TARGET_KEY:
        break;
    }
    return bytes_compare(a->key, b->key);
}

static int compare_rows(const void *left, const void *right, void *context)
{
    const struct etcd_range_request *request = ((const struct selection *)context)->filter;
    const struct etcd_key_value *a = &((const struct selected *)left)->kv;
    const struct etcd_key_value *b = &((const struct selected *)right)->kv;
    int order = request->sort_order == ETCD_SORT_ORDER_DESCEND
                    ? order_by(request->sort_target, b, a)
                    : order_by(request->sort_target, a, b);
    return order != 0 ? order : bytes_compare(a->key, b->key);
}

static void sort_now(void *context)
{
    struct selection *selection = context;
    qsort_r(selection->rows.items, selection->rows.count, sizeof(struct selected), compare_rows,
            selection);
}

bool etcd_range_needs_sort(const struct etcd_range_request *request)
{
    return request->sort_target != ETCD_SORT_TARGET_KEY ||
           request->sort_order == ETCD_SORT_ORDER_DESCEND;
}

/* True: it has dropped rows. */
static bool sort_and_limit(struct selection *selection, size_t limit)
{
    if (etcd_range_needs_sort(selection->filter) && selection->rows.count > 1) {
        if (selection->bytes > INLINE_SORT_BYTES) {
            fiber_offload(sort_now, selection);
        } else {
            sort_now(selection);
        }
    }
    if (selection->rows.count <= limit) {
        return false;
    }
    selection_keep(selection, limit);
    return true;
}

/* Without an explicit order or a filter, etcd sorts only the first limit + 1 keys. */
static bool needs_all_keys(const struct etcd_range_request *request)
{
    return etcd_range_needs_sort(request) &&
           (request->sort_order != ETCD_SORT_ORDER_NONE || request->min_mod_revision != 0 ||
            request->max_mod_revision != 0 || request->min_create_revision != 0 ||
            request->max_create_revision != 0);
}

struct etcd_range_response *etcd_evaluate_range(struct evaluation *evaluation,
                                                const struct etcd_range_request *request)
{
    struct deferred_range *range = evaluation_alloc(evaluation, sizeof(*range));
    struct etcd_range_response *response = &range->response;
    range->request = request;
    range->revision = request->revision > 0 ? request->revision : evaluation->revision;
    range->is_listed = request->count_only || etcd_range_needs_sort(request);
    if (evaluation->defers_rows && !range->is_listed) {
        return response;
    }
    size_t limit = (size_t)(request->limit > 0 ? request->limit : INT64_MAX);
    struct selection selection = {
        .evaluation = evaluation,
        .rest = {request->key, request->range_end},
        .revision = range->revision,
        .filter = request,
        .rows_max = needs_all_keys(request) ? 0 : limit + 1,
    };
    while (!request->count_only && selection_next(&selection) &&
           (request->sort_target != ETCD_SORT_TARGET_VALUE || selection_load(&selection))) {
        if (selection.rows.count / 2 > limit) {
            response->more |= sort_and_limit(&selection, limit);
        }
    }
    response->count = selection_count(&selection);
    if (evaluation->error == ETCD_OK) {
        response->more |= sort_and_limit(&selection, limit);
        if (evaluation->defers_rows) {
            range->rows = selection_save(&selection);
            range->row_count = selection.rows.count;
        } else {
            response->kvs = selection_reply(&selection, !request->keys_only);
            response->kvs_count = selection.rows.count;
        }
    }
    selection_deinit(&selection);
    return response;
}

/* As in etcd, an unknown target compares as equal, and an unknown result always holds. */
static int order_to_operand(const struct etcd_compare *compare, const struct etcd_key_value *kv)
{
    switch (compare->target) {
    case ETCD_COMPARE_TARGET_VERSION:
        return order_of(kv->version, compare->version);
    case ETCD_COMPARE_TARGET_CREATE:
        return order_of(kv->create_revision, compare->create_revision);
    case ETCD_COMPARE_TARGET_MOD:
        return order_of(kv->mod_revision, compare->mod_revision);
    case ETCD_COMPARE_TARGET_VALUE:
        return bytes_compare(kv->value, compare->value);
    case ETCD_COMPARE_TARGET_LEASE:
        return order_of(kv->lease, compare->lease);
    }
    return 0;
}

static bool holds_for(const struct etcd_compare *compare, const struct etcd_key_value *kv)
{
    int order = order_to_operand(compare, kv);
    switch (compare->result) {
    case ETCD_COMPARE_RESULT_EQUAL:
        return order == 0;
    case ETCD_COMPARE_RESULT_GREATER:
        return order > 0;
    case ETCD_COMPARE_RESULT_LESS:
        return order < 0;
    case ETCD_COMPARE_RESULT_NOT_EQUAL:
        return order != 0;
    }
    return true;
}

bool etcd_evaluate_compare(struct evaluation *evaluation, const struct etcd_compare *compare)
{
    bool needs_value = compare->target == ETCD_COMPARE_TARGET_VALUE;
    struct selection selection = {
        evaluation, {compare->key, compare->range_end}, .revision = evaluation->revision};
    bool holds = true;
    while (holds && selection_next(&selection) && (!needs_value || selection_load(&selection))) {
        for (size_t i = 0; holds && i < selection.rows.count; i++) {
            holds = holds_for(compare, &selection.rows.items[i].kv);
        }
        selection_keep(&selection, 0);
    }
    if (selection.seen_count == 0) {
        holds = !needs_value && holds_for(compare, &(struct etcd_key_value){0});
    }
    selection_deinit(&selection);
    return holds;
}
