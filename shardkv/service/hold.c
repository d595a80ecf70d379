/* Kv.Hold: a moment of one shard, for who reads all its rows (shardkv/machine/read/kv_hold.c).
 *
 *   without a moment   rpc thread -> log -> apply thread, which answers with the entry's index
 *   with one           rpc thread -> another is asked what he counts there, and the worker counts here what was not
 *                      counted while it was read, a slice at a time -> whoever is last judges and answers
 *
 * A disk that lies may tell its reader and its counter the same. So sums are told only when another replica has
 * them, too (comparison.h); a leader that the majority refutes ends, as when a shard moves. Nothing is kept between
 * two calls but what the machine has counted. */
#include "shardkv/machine/checksum/kv_sample.h"
#include "shardkv/service/checksum/comparison.h"
#include "shardkv/service/redirect.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/store/store_failure.h"

#include "proto/methods.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define COUNT_SLICE_BYTES (1ull * 1024 * 1024) /* before others get their turn */
#define COUNT_TIMEOUT_NS  (60 * NS_PER_S)      /* for another replica to count a shard */

struct hold {
    struct kv_service *service;
    struct rpc_call *call;
    uint32_t shard;
    uint64_t moment;
    uint64_t user; /* kv_pin.user */
    struct comparison *comparison;
    struct kv_hold_sums sums; /* this replica's; once its own are added to the comparison */
};

/* takes `hold` */
static void finish(struct hold *hold, int error, const char *text)
{
    struct buf bytes = {0};
    struct msg_hold_response *response = mem_calloc(1, sizeof(*response));
    service__fill_header(hold->service, hold->shard, error, text, &response->header);
    if (error == ERR_SHARD_MOVING || error == ERR_WRONG_GROUP) {
        struct kv_table *table = kv_machine_table(hold->service->options.machine);
        (void)service__fill_source(hold->service, table, hold->shard, &response->header.route);
        kv_table_unref(table);
    }
    if (error == 0) {
        response->moment = hold->moment;
        response->rows = (struct msg_agreed_rows){.version = hold->sums.version,
                                                  .rows = hold->sums.keys.rows,
                                                  .bytes = hold->sums.keys.bytes,
                                                  .checksum = hold->sums.keys.checksum};
    }
    msg_hold_response_encode(response, &bytes);
    rpc_call_outcome(hold->call, error);
    rpc_call_reply(hold->call, &bytes);
    buf_deinit(&bytes);
    free(response);
    free(hold);
}

/* ---- a new moment ---- */

static void held(void *context, int error, struct raft_position position, struct bytes result)
{
    struct hold *hold = context;
    error = error != 0 ? error : kv_command_result(result);
    if (error == 0) {
        hold->moment = position.index;
        kv_hold_keep(hold->service->options.machine, hold->moment);
        kv_pin_adopt(hold->service->options.machine,
                     (struct kv_pin){.moment = hold->moment, .user = hold->user});
    }
    finish(hold, error, NULL);
}

/* A prefix that is added before the entry is applied makes the scans of the view fail instead. */
static int check_map(const struct hold *hold, uint64_t known_version, const char **text)
{
    struct kv_table *table = kv_machine_table(hold->service->options.machine);
    int error =
        table->map != NULL ? shard_map_check(table->map, 0, KEY_INTERVAL_ALL, known_version) : 0;
    kv_table_unref(table);
    *text = error == ERR_UNSUPPORTED ? service_ordered_keys_text : NULL;
    return error == ERR_SHARD_MOVING ? ERR_BUSY : error;
}

static int begin(struct hold *hold, const struct msg_hold_request *request, const char **text)
{
    struct node *node = hold->service->options.node;
    if (!node_is_leader(node)) {
        return ERR_NOT_LEADER;
    }
    int error = check_map(hold, request->header.map_version, text);
    if (error != 0) {
        return error;
    }
    struct kv_service *service = hold->service;
    const struct rpc_caller *caller = rpc_call_caller(hold->call);
    if (!service__count_snapshot(service, caller, (struct quota_snapshot){.is_new = true})) {
        *text = service_snapshot_rate_text;
        return ERR_BUSY;
    }
    hold->user = service__user_of(service, caller);
    return service__propose(hold->service,
                            &(struct kv_command){.kind = KV_COMMAND_HOLD,
                                                 .shard = hold->shard,
                                                 .number = request->until_shard},
                            held, hold);
}

/* ---- what the replicas count there ---- */

static bool is_decided(const struct group_sums *group)
{
    return group_sums_judge(group) != SUMS_WAIT;
}

/* comparison_done_fn */
static void compared(void *context, const struct group_sums *group)
{
    struct hold *hold = context;
    const struct replica_sums *own = &group->replicas[0];
    char text[TEXT_BYTES_MAX] = "";
    int error = service__view_error(hold->service, own->error);
    if (error == 0 && group_sums_sample_mismatch(group)) {
        error = service__report_mismatch(hold->service, hold->shard, text);
    }
    if (error == 0) {
        switch (group_sums_judge(group)) {
        case SUMS_CONFIRMED:
            break;
        case SUMS_REFUTED:
            snprintf(text, sizeof(text),
                     "the rows of shard %u differ from those of the other replicas",
                     (unsigned)hold->shard);
            error = store_failure_stop(ERR_CORRUPT, text);
            break;
        case SUMS_WAIT:
        case SUMS_OPEN:
            error = group_sums_lost(group) ? ERR_NOT_FOUND : ERR_BUSY;
            group_sums_describe(group, text, sizeof(text));
            break;
        }
    }
    finish(hold, error, text[0] != '\0' ? text : NULL);
}

static bool count_job(void *context, bool stopping)
{
    struct hold *hold = context;
    struct kv_machine *machine = hold->service->options.machine;
    int error = stopping ? ERR_SHUTDOWN : service__check_call(hold->call, 0);
    error = error != 0 ? error : kv_hold_sums(machine, hold->shard, hold->moment, &hold->sums);
    if (error == ERR_BUSY) {
        error = kv_live_count(machine, hold->shard, hold->moment, COUNT_SLICE_BYTES);
        error = store_failure_stop(error, "hold");
        if (error == 0 ||
            error == ERR_NOT_FOUND) { /* counted meanwhile, or gone: the next look tells */
            return false;
        }
    }
    comparison_set_own_sample(hold->comparison,
                              kv_sample_check(machine, hold->shard, hold->moment));
    comparison_add_own(hold->comparison, error, &hold->sums.rows);
    return true;
}

static void count(struct hold *hold, bool hurry)
{
    hold->comparison = comparison_begin(
        hold->service->options.comparer,
        &(struct compared_rows){
            .shard = hold->shard, .mark_index = hold->moment, .held = true, .hurry = hurry},
        COUNT_TIMEOUT_NS, is_decided, compared, hold);
    int error = worker_add_for(hold->service->options.worker, rpc_call_account(hold->call),
                               count_job, hold);
    if (error != 0) {
        comparison_add_own(hold->comparison, error, &hold->sums.rows);
    }
}

/* ---- requests ---- */

static void handle_hold(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_hold_request message = {0};
    const char *text = NULL;
    int error = msg_hold_request_decode(request, &message);
    error = error != 0 ? error : service__check_cluster(service, message.header.cluster_id);
    struct hold *hold = mem_calloc(1, sizeof(*hold));
    *hold = (struct hold){
        .service = service, .call = call, .shard = message.shard, .moment = message.moment};
    if (error == 0 && message.moment == 0) {
        error = message.release ? ERR_INVALID : begin(hold, &message, &text);
    } else if (error == 0 && message.release) {
        kv_hold_release(service->options.machine, message.shard, message.moment);
        finish(hold, 0, NULL);
    } else if (error == 0) {
        count(hold, message.hurry);
    }
    if (error != 0) {
        finish(hold, error, text);
    }
}

int service__add_hold(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_KV_HOLD, handle_hold, service);
}
