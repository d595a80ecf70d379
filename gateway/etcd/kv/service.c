/* The KV service. A request gets a fiber of its own only if it is large, reads a range of keys, or
 * reads a value that is not cached. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/kv/large_reply.h"
#include "gateway/etcd/kv/operations.h"
#include "gateway/etcd/kv/validate.h"
#include "gateway/etcd/server/options.h"

enum {
    INLINE_READ_ITEMS = 16,
    INLINE_CHECK_WRITES = 256,
    INLINE_REPLY_BYTES = 128 * 1024,
    OFFLOAD_REPLY_BYTES = 4 << 20,
    READ_ATTEMPTS_MAX = 8,
};

struct request {
    struct etcd_call *call;
    const struct message_type *response_type;
    struct etcd_request_op op; /* empty for Compact */
    union {
        struct etcd_range_request range;
        struct etcd_put_request put;
        struct etcd_delete_range_request deletion;
        struct etcd_txn_request txn;
        struct etcd_compaction_request compaction;
    };
    struct request_shape shape;
    struct evaluation evaluation;
    struct etcd_response_header header;
    const void *response;
    struct buf encoded;
    struct loop_task task;
    enum etcd_error error;
    bool is_large; /* a read whose reply is sent in parts */
};

static void continue_in_fiber(struct request *request, fiber_fn run)
{
    fiber_start_request(etcd_call_account(request->call), run, request);
}

/* The log's callbacks may run in its fibers, which must not yield in them. */
static void continue_outside_fibers(struct request *request, fiber_fn run)
{
    if (fiber_current() == NULL) {
        run(request);
    } else {
        request->task = (struct loop_task){.run = run, .context = request};
        loop_defer(&request->task);
    }
}

/* ---- replies ---- */

static void encode(void *context)
{
    struct request *request = context;
    message_encode(request->response_type, request->response, &request->encoded);
    message_arena_deinit(&request->evaluation.arena);
}

static void reply(void *context)
{
    struct request *request = context;
    if (request->error == ETCD_OK && !request->is_large && !etcd_call_is_canceled(request->call)) {
        evaluation_fill(&request->evaluation);
        if (request->evaluation.bytes > OFFLOAD_REPLY_BYTES) {
            fiber_offload(encode, request);
            evaluation_deinit(&request->evaluation);
            etcd_call_send_buffer(request->call, &request->encoded);
            buf_deinit(&request->encoded);
        } else {
            charge_release(&request->evaluation.charge); /* the transport charges the reply */
            etcd_call_send(request->call, request->response);
        }
    }
    etcd_call_end(request->call, request->error);
    evaluation_deinit(&request->evaluation);
    free(request);
}

static void reply_after_sweep(void *context)
{
    struct request *request = context;
    if (etcd_keyspace_await_sweep(etcd_call_keyspace(request->call)) != ETCD_OK) {
        request->error = ETCD_TIMEOUT; /* other errors would say that it had no effect */
    }
    reply(request);
}

/* Does not suspend. */
static void finish(void *context, enum etcd_error error)
{
    struct request *request = context;
    request->error = error;
    if (error == ETCD_OK && request->response_type == &etcd_compaction_response_type &&
        request->compaction.physical) {
        continue_in_fiber(request, reply_after_sweep);
    } else if (request->evaluation.bytes > INLINE_REPLY_BYTES) {
        continue_in_fiber(request, reply);
    } else {
        continue_outside_fibers(request, reply);
    }
}

/* ---- evaluation ---- */

static const void *compact(struct request *request)
{
    struct evaluation *evaluation = &request->evaluation;
    struct etcd_compaction_response *response = evaluation_alloc(evaluation, sizeof(*response));
    int64_t revision = request->compaction.revision;
    if (revision > evaluation->revision) {
        evaluation_note(evaluation, ETCD_FUTURE_REVISION);
    } else if (revision > evaluation->compacted) {
        etcd_batch_compact(evaluation->batch, revision);
    } else if (revision != 0 || evaluation->compacted != 0) {
        evaluation_note(evaluation, ETCD_COMPACTED);
    }
    response->header = &request->header;
    return response;
}

static enum etcd_error evaluate(void *context, struct etcd_batch *batch)
{
    struct request *request = context;
    struct evaluation *evaluation = &request->evaluation;
    evaluation_begin(evaluation, request->call, batch);
    evaluation->defers_rows = request->is_large;
    if (evaluation->error == ETCD_OK) {
        request->response = request->response_type == &etcd_compaction_response_type
                                ? compact(request)
                                : etcd_evaluate_op(evaluation, &request->op, &request->header);
        request->header = etcd_keyspace_header(evaluation->keyspace, evaluation->revision);
        evaluation_request_values(evaluation);
    }
    return evaluation->error;
}

static void prepare_next_page(const struct request *request)
{
    const struct etcd_range_request *range = &request->range;
    const struct etcd_range_response *page = request->response;
    if (page->more && !range->keys_only && !etcd_range_needs_sort(range)) {
        struct etcd_keys rest = {page->kvs[page->kvs_count - 1].key, range->range_end};
        int64_t revision = range->revision > 0 ? range->revision : request->header.revision;
        etcd_values_read_ahead(request->evaluation.keyspace, rest, revision, page->kvs_count + 1);
    }
}

static enum etcd_error try_read(struct request *request)
{
    enum etcd_error error = request->is_large ? ETCD_NO_MEMORY : evaluate(request, NULL);
    if (error != ETCD_NO_MEMORY) {
        return error;
    }
    request->is_large = true;
    error = evaluate(request, NULL);
    return error != ETCD_OK ? error
                            : etcd_large_reply_send(&request->evaluation, request->response_type,
                                                    request->response);
}

/* If a compaction overtakes the read before it has sent anything, it starts again. */
static void read_in_fiber(void *context)
{
    struct request *request = context;
    request->error = try_read(request);
    for (int attempt = 1; request->evaluation.lost_snapshot && attempt < READ_ATTEMPTS_MAX;
         attempt++) {
        request->error = etcd_keyspace_await_sync(request->evaluation.keyspace);
        if (request->error != ETCD_OK) {
            break;
        }
        request->error = try_read(request);
    }
    if (request->error == ETCD_OK && !request->is_large && request->op.request_range != NULL) {
        prepare_next_page(request);
    }
    reply(request);
}

static void read_inline(void *context)
{
    struct request *request = context;
    enum etcd_error error = evaluate(request, NULL);
    if (request->evaluation.lacks_value || request->evaluation.lost_snapshot ||
        error == ETCD_NO_MEMORY) {
        continue_in_fiber(request, read_in_fiber);
    } else {
        finish(request, error);
    }
}

static void read_synced(void *context, enum etcd_error error)
{
    struct request *request = context;
    if (error != ETCD_OK) {
        finish(request, error);
    } else if (request->shape.has_key_range || request->shape.item_count > INLINE_READ_ITEMS) {
        continue_in_fiber(request, read_in_fiber);
    } else {
        continue_outside_fibers(request, read_inline);
    }
}

static void dispatch(struct request *request)
{
    struct etcd_keyspace *keyspace = etcd_call_keyspace(request->call);
    const struct request_shape *shape = &request->shape;
    if (request->error != ETCD_OK) {
        finish(request, request->error);
    } else if (shape->write_count > 0 && !etcd_call_may_write(request->call)) {
        finish(request, ETCD_PERMISSION_DENIED);
    } else if (shape->write_count > 0) {
        etcd_write_start(keyspace,
                         &(struct etcd_write){.evaluate = evaluate,
                                              .done = finish,
                                              .context = request,
                                              .account = etcd_call_account(request->call)});
    } else if (shape->has_serializable_read && !shape->has_linearizable_read) {
        read_synced(request, ETCD_OK);
    } else {
        etcd_keyspace_sync(keyspace, read_synced, request);
    }
}

/* ---- validation ---- */

static void check_duplicates(void *context)
{
    struct request *request = context;
    request->error = etcd_txn_has_duplicate(&request->txn) ? ETCD_DUPLICATE_KEY : ETCD_OK;
}

static void check_in_fiber(void *context)
{
    fiber_offload(check_duplicates, context);
    dispatch(context);
}

static void validate(struct request *request)
{
    request->error = etcd_validate_op(&request->op, etcd_options()->txn_ops_max, &request->shape);
    if (request->error == ETCD_OK && request->shape.write_count > INLINE_CHECK_WRITES) {
        continue_in_fiber(request, check_in_fiber);
        return;
    }
    if (request->error == ETCD_OK && request->shape.write_count > 1) {
        check_duplicates(request);
    }
    dispatch(request);
}

/* ---- methods ---- */

static struct request *create_request(struct etcd_call *call,
                                      const struct message_type *response_type)
{
    struct request *request = mem_alloc(sizeof(*request));
    *request = (struct request){.call = call, .response_type = response_type};
    return request;
}

static void handle_range(struct etcd_call *call, const void *message)
{
    struct request *request = create_request(call, &etcd_range_response_type);
    request->range = *(const struct etcd_range_request *)message;
    request->op.request_range = &request->range;
    validate(request);
}

static void handle_put(struct etcd_call *call, const void *message)
{
    struct request *request = create_request(call, &etcd_put_response_type);
    request->put = *(const struct etcd_put_request *)message;
    request->op.request_put = &request->put;
    validate(request);
}

static void handle_delete_range(struct etcd_call *call, const void *message)
{
    struct request *request = create_request(call, &etcd_delete_range_response_type);
    request->deletion = *(const struct etcd_delete_range_request *)message;
    request->op.request_delete_range = &request->deletion;
    validate(request);
}

static void handle_txn(struct etcd_call *call, const void *message)
{
    struct request *request = create_request(call, &etcd_txn_response_type);
    request->txn = *(const struct etcd_txn_request *)message;
    request->op.request_txn = &request->txn;
    validate(request);
}

static void handle_compaction(struct etcd_call *call, const void *message)
{
    struct request *request = create_request(call, &etcd_compaction_response_type);
    request->compaction = *(const struct etcd_compaction_request *)message;
    request->shape.write_count = 1;
    dispatch(request);
}

const struct etcd_method etcd_kv_methods[] = {
    {"/etcdserverpb.KV/Range", "kv/range", &etcd_range_request_type, &etcd_range_response_type,
     .handle = handle_range},
    {"/etcdserverpb.KV/Put", "kv/put", &etcd_put_request_type, &etcd_put_response_type,
     .handle = handle_put},
    {"/etcdserverpb.KV/DeleteRange", "kv/deleterange", &etcd_delete_range_request_type,
     &etcd_delete_range_response_type, .handle = handle_delete_range},
    {"/etcdserverpb.KV/Txn", "kv/txn", &etcd_txn_request_type, &etcd_txn_response_type,
     .handle = handle_txn},
    {"/etcdserverpb.KV/Compact", "kv/compaction", &etcd_compaction_request_type,
     &etcd_compaction_response_type, .handle = handle_compaction},
    {0},
};
