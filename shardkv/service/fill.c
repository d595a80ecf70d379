/* Kv.Fill: many rows at once, as one table (shardkv/machine/kv_fill.c).
 *
 *   rpc thread -> a read, so that this is the leader -> worker: checks the rows, makes the table -> log
 *              -> worker: reads the rows back, and answers
 *
 * Whatever has to look at each write (quotas, the audit log) has the call refused: the caller then puts his rows one by
 * one. Nothing is kept between two calls; one that comes twice finds its rows. */
#include "server/auth/auth.h"
#include "shardkv/service/gateway_rows.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/store/store_failure.h"

#include "base/crc32c.h"
#include "proto/fill_rows.h"
#include "proto/methods.h"
#include "proto/version_floor.h"

#include <stdlib.h>

/* The limit is just short of another call, so that the budget's reserve admits one of a second account. */
enum { CALL_SLOTS = 16, SLOTS_MAX = (FILL_CALLS_MAX + 1) * CALL_SLOTS - 1 };

struct fill {
    struct kv_service *service;
    struct rpc_call *call;
    struct blob *owner; /* of the request's bytes */
    struct blob *command; /* while it is being proposed */
    struct charge slots;
    struct charge memory; /* of `command` */
    struct msg_fill_request request;
    struct fill_rows rows;
    int outcome; /* until they are read back: 0, or ERR_EXISTS */
    bool same;
    uint64_t shard_version;
    uint64_t version_below; /* for the response */
};

/* takes `fill` */
static void finish(struct fill *fill, int error, const char *text)
{
    struct buf bytes = {0};
    if (error == ERR_SHARD_RANGE && fill->request.header.map_version == 0) {
        error = ERR_UNSUPPORTED;
        text = "the keys may be in an ordered prefix: put the rows one by one";
    }
    struct msg_fill_response *response = mem_calloc(1, sizeof(*response));
    service__fill_header(fill->service, fill->request.shard, error, text, &response->header);
    response->same = fill->same;
    response->shard_version = fill->same ? fill->shard_version : 0;
    response->version_below = fill->version_below;
    msg_fill_response_encode(response, &bytes);
    charge_release(&fill->slots);
    charge_release(&fill->memory);
    rpc_call_outcome(fill->call, error);
    rpc_call_reply(fill->call, &bytes);
    buf_deinit(&bytes);
    free(response);
    blob_unref(fill->owner);
    free(fill);
}

static void refuse(struct fill *fill, int error)
{
    finish(fill, error,
           error == ERR_UNSUPPORTED ? "keys are watched or locked, or the shard is being copied: "
                                      "put the rows one by one"
           : error == ERR_VERSION_MISMATCH ? "the shard was modified concurrently"
                                           : NULL);
}

/* ---- reading back: what is done stays done, whatever comes of this ---- */

static bool compare_job(void *context, bool stopping)
{
    struct fill *fill = context;
    struct kv_machine *machine = fill->service->options.machine;
    int error = stopping ? ERR_SHUTDOWN : kv_fill_compare(machine, &fill->rows, &fill->same);
    fill->version_below = kv_machine_shard_version(machine, fill->request.shard) + 1;
    fill->same = store_failure_stop(error, "fill") == 0 && fill->same;
    finish(fill, fill->outcome,
           fill->outcome != 0 ? "the shard already has rows in this key range"
                              : NULL);
    return true;
}

static void applied(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)position;
    struct fill *fill = context;
    blob_unref(fill->command);
    fill->command = NULL;
    charge_release(&fill->memory);
    error = error != 0 ? error : kv_command_result(result);
    if (error != 0) {
        refuse(fill, error);
    } else if (worker_add_for(fill->service->options.worker, fill->memory.account, compare_job,
                              fill) != 0) {
        finish(fill, 0, NULL);
    }
}

/* ---- the table ---- */

static int check_rows(struct fill *fill, const char **why)
{
    const struct msg_fill_request *request = &fill->request;
    struct kv_table *table = kv_machine_table(fill->service->options.machine);
    int error = kv_table_serves(table, request->shard);
    const struct shard_map *map = shard_map_ref(table->map);
    /* Checked before the rows, so that a client can probe with an empty request. */
    if (error == 0 && request->rows.size == 0 && table->keeps_changes) {
        *why = "keys are watched: put the rows one by one";
        error = ERR_UNSUPPORTED;
    }
    kv_table_unref(table);
    if (error == 0 &&
        crc32c_extend(0, request->rows.data, request->rows.size) != request->rows_crc32c) {
        *why = "rows_crc32c does not match the rows";
        error = ERR_INVALID;
    }
    fill->rows = (struct fill_rows){.packed = request->rows, .shard = request->shard};
    error = error != 0 ? error : fill_rows_check(&fill->rows, map, request->prefix, why);
    shard_map_unref(map);
    return error;
}

/* *why points to `text` after a refusal. */
static int check_writer(const struct fill *fill, char text[RPC_ERROR_TEXT_BYTES_MAX],
                        const char **why)
{
    enum writer writer = fill->request.writer;
    const struct gateway_keys *reserved =
        service__may_be_gateway(fill->service, writer, fill->request.header.map_version)
            ? NULL
            : gateway_rows_of_fill(fill->request.rows);
    if (reserved == NULL) {
        return 0;
    }
    gateway_rows_explain(reserved, writer, text);
    *why = text;
    return ERR_DENIED;
}

static int check_group(struct kv_service *service, const char **why);

/* admission_request.check */
static bool check_write(struct admission_request *request)
{
    struct fill *fill = request->context;
    const char *why = NULL;
    int error = service__reauthorize(fill->service, fill->call, METHOD_KV_FILL, fill->owner);
    error = error != 0 ? error : service__check_call(fill->call, 0);
    error = error != 0 ? error : check_group(fill->service, &why);
    if (error != 0) {
        blob_unref(fill->command);
        finish(fill, error, why);
    }
    return error == 0;
}

static bool make_job(void *context, bool stopping)
{
    struct fill *fill = context;
    const struct kv_service_options *options = &fill->service->options;
    const char *why = NULL;
    int error = stopping ? ERR_SHUTDOWN : service__check_call(fill->call, 0);
    error = error != 0
                ? error
                : service__reauthorize(fill->service, fill->call, METHOD_KV_FILL, fill->owner);
    error = error != 0 ? error : check_rows(fill, &why);
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    error = error != 0 ? error : check_writer(fill, text, &why);
    if (error == ERR_INVALID && fill->request.rows.size == 0) {
        fill->version_below = kv_machine_shard_version(options->machine, fill->request.shard) + 1;
    }
    if (error != 0) {
        finish(fill, error, why);
        return true;
    }
    struct buf command = {0};
    error = store_failure_stop(
        kv_fill_make(options->machine, &fill->rows, &command, &fill->shard_version), "fill");
    struct blob *blob = blob_take_buf(&command);
    if (error == 0 && fill->request.version_below != 0 &&
        fill->shard_version >= fill->request.version_below) {
        error = ERR_VERSION_MISMATCH;
    }
    if (error == 0) {
        const struct admission_request request = {.account = fill->memory.account,
                                                  .payload = blob_view(blob),
                                                  .owner = blob,
                                                  .context = fill,
                                                  .check = check_write,
                                                  .done = applied};
        fill->command = blob;
        admission_submit(fill->service->admission, &request);
        return true;
    }
    blob_unref(blob);
    if (error == ERR_EXISTS) {
        fill->outcome = error;
        return compare_job(fill, false);
    }
    refuse(fill, error);
    return true;
}

static void leads(void *context, int error)
{
    struct fill *fill = context;
    error = error != 0 ? error
                       : worker_add_for(fill->service->options.worker, fill->memory.account,
                                        make_job, fill);
    if (error != 0) {
        finish(fill, error, NULL);
    }
}

/* ---- the version floor (shardkv/machine/kv_floor.c) ---- */

/* *reached: the shard is served here, at or above the requested floor. */
static int check_floor(const struct fill *fill, bool *reached)
{
    uint64_t version = 0;
    int error =
        kv_machine_served_version(fill->service->options.machine, fill->request.shard, &version);
    *reached = error == 0 && version >= fill->request.version_floor;
    return error;
}

static void floor_applied(void *context, int error, struct raft_position position,
                          struct bytes result)
{
    (void)position;
    struct fill *fill = context;
    bool reached = false;
    error = error != 0 ? error : kv_command_result(result);
    error = error != 0 ? error : check_floor(fill, &reached);
    finish(fill, error == 0 && !reached ? ERR_SHARD_MOVING : error, NULL);
}

static bool floor_job(void *context, bool stopping)
{
    struct fill *fill = context;
    const struct kv_service_options *options = &fill->service->options;
    bool reached = false;
    int error = stopping ? ERR_SHUTDOWN : check_floor(fill, &reached);
    if (error != 0 || reached) {
        finish(fill, error, NULL);
        return true;
    }
    /* The later of the two clocks counts, so one of them may be behind. */
    uint64_t floor = fill->request.version_floor;
    uint64_t clock_us = options->clock != NULL ? clock_wall_ns(options->clock) / NS_PER_US : 0;
    floor = version_clock_is_plausible(clock_us) && clock_us > floor ? clock_us : floor;
    const struct kv_command command = {.kind = KV_COMMAND_RAISE_VERSIONS, .number = floor};
    error = service__propose(fill->service, &command, floor_applied, fill);
    if (error != 0) {
        finish(fill, error, NULL);
    }
    return true;
}

static int begin_floor(struct fill *fill, const char **why)
{
    struct kv_service *service = fill->service;
    const struct msg_fill_request *request = &fill->request;
    if (request->rows.size > 0 || request->prefix.size > 0 ||
        request->version_floor > VERSION_FLOOR_MAX) {
        *why = "version_floor must be at most 2^53 - 2^50, and excludes rows and a prefix";
        return ERR_INVALID;
    }
    if (!node_is_leader(service->options.node)) {
        return ERR_NOT_LEADER;
    }
    return worker_add_for(service->options.worker, fill->memory.account, floor_job, fill);
}

/* ---- requests ---- */

static int check_group(struct kv_service *service, const char **why)
{
    if (!node_is_leader(service->options.node)) {
        return ERR_NOT_LEADER;
    }
    if (quota_gate_is_on(service->quotas) || auth_audits_writes(service->options.auth)) {
        *why = "there are quotas, or writes are audited: put the rows one by one";
        return ERR_UNSUPPORTED;
    }
    if (!node_stores_more(service->options.node)) {
        *why = service_no_room_text;
        return ERR_NO_SPACE;
    }
    return 0;
}

static void handle_fill(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    struct kv_service *service = context;
    struct fill *fill = mem_calloc(1, sizeof(*fill));
    *fill = (struct fill){.service = service, .call = call, .owner = blob_ref(owner)};
    fill->memory = charge_for_memory(rpc_call_account(call));
    fill->slots = charge_for_slots(&service->fill_slots, fill->memory.account);
    bool too_many =
        !charge_set(&fill->slots, CALL_SLOTS) || !charge_request(&fill->memory, request.size);
    const char *why = NULL;
    int error = msg_fill_request_decode(request, &fill->request);
    error = error != 0 ? error : service__check_cluster(service, fill->request.header.cluster_id);
    if (error == 0 && fill->request.version_floor != 0) {
        error = too_many ? ERR_BUSY : begin_floor(fill, &why);
        if (error != 0) {
            finish(fill, error, why);
        }
        return;
    }
    error = error != 0 ? error : check_group(service, &why);
    error = error != 0 ? error
            : too_many ? ERR_BUSY
                       : node_read(service->options.node, leads, fill);
    if (error != 0) {
        finish(fill, error, why);
    }
}

int service__add_fill(struct kv_service *service, struct rpc_server *server)
{
    service->fill_slots = (struct budget)BUDGET_INITIALIZER(SLOTS_MAX);
    return rpc_server_add_unary(server, METHOD_KV_FILL, handle_fill, service);
}
