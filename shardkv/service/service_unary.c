/* Kv's unary methods, one for each row of proto/operations.h. Each call is a block of one operation
 * and goes the way of all blocks. */
#include "shardkv/service/redirect.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/store/store_failure.h"

#include "base/assert.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"

#include <stdlib.h>
#include <string.h>

enum { UNCHARGED_BYTES_MAX = 1024 }; /* of a block: the call's fixed charge covers them */

struct unary {
    struct kv_service *service;
    struct rpc_call *call;
    enum op_kind kind;
    uint32_t shard;
    uint64_t begun_ns;
    uint64_t write_epoch; /* when it was checked */
    struct blob *block;   /* NULL: there is none yet */
    struct charge memory; /* of `block` */
    uint32_t rules;       /* service__rules when it arrived */
    uint8_t quota_ticket;
    bool time_passed;     /* for its sake: see service__is_over */
};

/* ---- answers ---- */

static void reply(const struct unary *unary, const struct op_result *result, const char *text)
{
    struct kv_service *service = unary->service;
    struct buf bytes = {0};
    if (op_reads(unary->kind)) {
        struct msg_get_response *response = mem_calloc(1, sizeof(*response));
        service__fill_header(service, unary->shard, result->error, text, &response->header);
        response->value = result->value;
        response->version = result->version;
        msg_get_response_encode(response, &bytes);
        free(response);
    } else {
        struct msg_write_response *response = mem_calloc(1, sizeof(*response));
        service__fill_header(service, unary->shard, result->error, text, &response->header);
        response->version = result->version;
        msg_write_response_encode(response, &bytes);
        free(response);
    }
    uint64_t took_ns = 0;
    if (unary->begun_ns != 0) {
        took_ns = service__took_ns(service, unary->begun_ns);
        op_metrics_add(service->operations, unary->kind, unary->shard, result->error, took_ns);
    }
    if (unary->block != NULL) { /* else it is refused at once */
        service__note_slow(service, blob_view(unary->block), took_ns);
    }
    if (unary->block != NULL && load_counts_result(result->error)) {
        load_sampler_add_block(service->load, blob_view(unary->block), BYTES_EMPTY);
    }
    rpc_call_outcome(unary->call, result->error);
    rpc_call_reply(unary->call, &bytes);
    buf_deinit(&bytes);
}

static void refuse(const struct unary *unary, int error, const char *text)
{
    struct op_result result = {.error = error};
    reply(unary, &result, text);
}

static void unary_destroy(struct unary *unary)
{
    quota_gate_end_write(unary->service->quotas, &unary->quota_ticket);
    blob_unref(unary->block);
    charge_release(&unary->memory);
    free(unary);
}

/* takes `unary` */
static void finish(struct unary *unary, int error, struct bytes answer)
{
    struct op_result result = {.error = error};
    uint8_t flags = 0;
    uint32_t count = 0;
    struct bytes results;
    struct reader reader;
    if (error == 0) {
        bool right = service__split_result(answer, &flags, &results) &&
                     results_open(results, &reader, &count) == 0 && count == 1 &&
                     results_next(&reader, unary->kind, &result) == 0;
        if (!right) {
            result = (struct op_result){.error = ERR_PROTOCOL};
        }
    }
    reply(unary, &result, result_has_ordered_key(&result) ? service_ordered_keys_text : NULL);
    unary_destroy(unary);
}

static void write_done(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)position;
    const struct unary *unary = context;
    const char *slow = node_slow_text();
    if (slow != NULL) {
        rpc_call_explain(unary->call, slow);
    }
    finish(context, error, result);
}

/* Also checks the permission if the rules have changed. False: the call has been refused, and has ended. */
static bool passes(struct unary *unary, unsigned checks)
{
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    checks |= unary->rules != service__rules(unary->service) ? CHECK_PERMISSIONS : 0u;
    struct quota_refusal refusal =
        service__refuse_one(unary->service, unary->call, checks, blob_view(unary->block), text);
    if (refusal.error != 0) {
        reply(unary, &(struct op_result){.error = refusal.error, .version = refusal.version}, text);
        unary_destroy(unary);
    }
    return refusal.error == 0;
}

/* admission_request.check */
static bool check(struct admission_request *request)
{
    struct unary *unary = request->context;
    bool abandoned = rpc_call_is_abandoned(unary->call);
    if (abandoned || !node_is_leader(unary->service->options.node)) {
        finish(unary, abandoned ? ERR_TIMEOUT : ERR_NOT_LEADER, BYTES_EMPTY);
        return false;
    }
    if (op_reads(unary->kind)) {
        return true;
    }
    unary->write_epoch = service__write_epoch(unary->service);
    quota_gate_begin_write(unary->service->quotas, &unary->quota_ticket);
    service__set_user(unary->service, rpc_call_caller(unary->call), &request->payload,
                      &unary->block);
    request->owner = unary->block;
    return passes(unary,
                  service__write_checks(unary->service, WRITER_UNDECLARED, 0, request->payload));
}

static bool may_continue(void *context)
{
    const struct unary *unary = context;
    return !rpc_call_is_abandoned(unary->call) &&
           unary->write_epoch == service__write_epoch(unary->service);
}

static size_t read_serve(void *context, int error);

/* takes the call */
static void submit(void *context)
{
    struct unary *unary = context;
    bool reads = op_reads(unary->kind);
    bool slow = !reads && service__check_reads_disk(unary->service, rpc_call_caller(unary->call),
                                                    blob_view(unary->block));
    const struct admission_request request = {.account = unary->memory.account,
                                              .payload = blob_view(unary->block),
                                              .owner = unary->block,
                                              .operation_count = 1,
                                              .context = unary,
                                              .check = check,
                                              .may_continue = may_continue,
                                              .check_reads_disk = slow,
                                              .done = reads ? NULL : write_done,
                                              .serve = reads ? read_serve : NULL};
    admission_submit(unary->service->admission, &request);
}

static void read_in_new_time(void *context, int error)
{
    if (error != 0) {
        finish(context, error, BYTES_EMPTY);
    } else {
        submit(context);
    }
}

/* Apply thread. */
static size_t read_serve(void *context, int error)
{
    struct unary *unary = context;
    struct kv_machine *machine = unary->service->options.machine;
    if (error == 0 && !passes(unary, 0)) {
        return 0;
    }
    struct buf answer = {0};
    if (error == 0) {
        error =
            store_failure_stop(kv_machine_read(machine, blob_view(unary->block), &answer), "get");
    }
    size_t read_bytes = error == 0 ? kv_machine_read_row_bytes(machine) : 0;
    if (error == 0 && !unary->time_passed &&
        service__is_over(unary->service, kv_machine_read_until(machine))) {
        buf_deinit(&answer);
        unary->time_passed = true;
        service__let_time_pass(unary->service, read_in_new_time, unary);
        return read_bytes;
    }
    if (error == 0) {
        switch (rpc_call_room(unary->call, answer.size, submit, unary)) {
        case RPC_ROOM_NOW:
            break;
        case RPC_ROOM_LATER:
            buf_deinit(&answer);
            return read_bytes;
        case RPC_ROOM_NONE:
            error = ERR_BUSY;
            break;
        }
    }
    finish(unary, error, buf_view(&answer));
    buf_deinit(&answer);
    return read_bytes;
}

/* ---- requests ---- */

static int check_header(const struct kv_service *service, const struct msg_request_header *header,
                        enum op_kind kind, const char **text)
{
    int error = service__check_cluster(service, header->cluster_id);
    if (error != 0 || op_reads(kind) || header->client_id == 0) {
        return error;
    }
    if (header->sequence == 0) {
        *text = "a request with a client_id needs a sequence of at least 1";
        return ERR_INVALID;
    }
    if (header->acked_below > header->sequence) {
        *text = "acked_below is above the sequence";
        return ERR_INVALID;
    }
    return header->age_ms > COMMAND_AGE_MS_MAX ? ERR_SESSION_EXPIRED : 0;
}

static struct blob *make_block(const struct msg_request_header *header, const struct op *op)
{
    bool counted = !op_reads(op->kind) && header->client_id != 0;
    struct op stamped = *op;
    stamped.sequence = counted ? header->sequence : 0;
    struct buf block = {0};
    block_put_header(&block, &(struct block_header){
                                 .client_id = counted ? header->client_id : 0,
                                 .acked_below = counted ? header->acked_below : 0,
                                 .age_ms = header->age_ms,
                                 .count = 1,
                             });
    block_put_op(&block, &stamped);
    return blob_take_buf(&block);
}

/* The op.shard that the client's own map implies. A retry must reach the session of its first attempt, even
 * if the key has become ordered since. */
static uint32_t shard_for_client(const struct shard_map *map, struct bytes key,
                                 const struct msg_request_header *header)
{
    uint32_t shard = shard_map_find(map, key);
    if (!shard_map_is_range(map, shard)) {
        return shard;
    }
    const struct shard_range *prefix = shard_map_prefix(map, shard_map_keys(map, shard));
    return prefix->version <= header->map_version ? OP_SHARD_ORDERED
                                                  : shard_of_key(key, map->hash_count);
}

/* The key and the value's size were checked by the decoder. */
static void start(struct unary *asked, const struct msg_request_header *header, struct op *op)
{
    struct kv_service *service = asked->service;
    const char *text = NULL;
    int error = check_header(service, header, op->kind, &text);
    if (error == 0 && !op_number_is_right(op->kind, op->ttl_ms)) {
        error = ERR_INVALID;
        text = "ttl_ms must be 1 to 3153600000000 (100 years); use Persist to remove a TTL";
    }
    op->options = txn_op_options(op->kind, op->value);
    if (error == 0) {
        error = service__check_level(service, op_level_with(op->kind, op->options));
    }
    if (error == 0) {
        struct kv_table *table = kv_machine_table(service->options.machine);
        op->shard = table->map != NULL ? shard_for_client(table->map, op->key, header) : 0;
        asked->shard = op_shard(op, table->map);
        error = kv_table_serves(table, asked->shard);
        kv_table_unref(table);
    }
    /* A follower may be behind in configs: where the leader is helps more than what this one
     * believes of the shard. */
    if (error != ERR_WRONG_CLUSTER && error != ERR_INVALID &&
        !node_is_leader(service->options.node)) {
        error = ERR_NOT_LEADER;
    }
    if (error != 0) {
        refuse(asked, error, text);
        return;
    }
    if (asked->begun_ns != 0) {
        op_metrics_see_key(service->operations, op->key);
    }
    size_t bytes = op->key.size + op->value.size;
    asked->memory = charge_for_memory(rpc_call_account(asked->call));
    if (bytes > UNCHARGED_BYTES_MAX && !charge_request(&asked->memory, bytes)) {
        refuse(asked, ERR_BUSY, CLIENT_MEMORY_FULL_TEXT);
        return;
    }
    struct unary *unary = mem_alloc(sizeof(*unary));
    *unary = *asked;
    unary->block = make_block(header, op);
    if (!op_reads(op->kind) || passes(unary, CHECK_QUOTAS)) {
        submit(unary);
    }
}

/* The messages of operations with the same arguments have the same fields and numbers. Views into
 * `request`. */
static int read_request(struct bytes request, struct msg_request_header *header, struct op *op)
{
    if (op_is(op->kind, OP_TAKES_NUMBER)) {
        struct msg_compare_and_set_request message;
        int error = msg_compare_and_set_request_decode(request, &message);
        if (error == 0) {
            *header = message.header;
            op->key = message.key;
            op->expected_version = message.expected_version;
            op->value = message.value;
        }
        return error;
    }
    if (op_is(op->kind, OP_TAKES_VALUE)) {
        struct msg_put_request message;
        int error = msg_put_request_decode(request, &message);
        if (error == 0) {
            *header = message.header;
            op->key = message.key;
            op->value = message.value;
        }
        return error;
    }
    struct msg_get_request message;
    int error = msg_get_request_decode(request, &message);
    if (error == 0) {
        *header = message.header;
        op->key = message.key;
    }
    return error;
}

static void handle(struct kv_service *service, struct rpc_call *call, struct bytes request,
                   enum op_kind kind)
{
    struct unary asked = {.service = service,
                          .call = call,
                          .kind = kind,
                          .rules = service__rules(service),
                          .begun_ns = service__begun_ns(service)};
    struct msg_request_header header;
    struct op op = {.kind = kind};
    int error = read_request(request, &header, &op);
    if (error != 0) {
        refuse(&asked, error, NULL);
        return;
    }
    start(&asked, &header, &op);
}

#define HANDLER(NAME, number, word, Method, access, arguments, level, others, help, more)          \
    static void handle_##word(void *context, struct rpc_call *call, struct bytes request,          \
                              struct blob *owner)                                                  \
    {                                                                                              \
        (void)owner;                                                                               \
        handle(context, call, request, OP_##NAME);                                                 \
    }
OPERATIONS_ALL(HANDLER)

int service__add_operations(struct kv_service *service, struct rpc_server *server)
{
    int error = 0;
#define ADD(NAME, number, word, Method, access, arguments, level, others, help, more)              \
    error = error != 0 ? error                                                                     \
                       : rpc_server_add_unary(server, METHOD_KV_##NAME, handle_##word, service);
    OPERATIONS_ALL(ADD)
    return error;
}
