/* Kv.Scan: rows of one shard, or of several (kv_group_scan.h), in key order, up or down, a piece a call.
 *
 * A call goes rpc thread -> ReadIndex -> apply thread (this replica holds everything acknowledged
 * before the call, and serves the shard) -> worker (reads the disk) -> answer. The piece is one
 * moment: an iterator is a consistent view. That the moment was this group's is checked afterwards:
 * a shard that is still serving under the same config number has not been frozen since, so nobody
 * else can have acknowledged anything for it meanwhile. An apply that is under way may have deleted
 * rows of a shard that left before it tells so: the check waits for it.
 *
 * Scans that come while others are on that way wait until the last of those begins to read. Then one ReadIndex is for
 * all of them: its round of heartbeats costs the group as much as reading a hundred rows. Only scans of one
 * account wait for each other like this.
 *
 * Pieces of one moment that is held (kv_hold.c) need none of that. */
#include "shardkv/machine/read/kv_scan.h"
#include "shardkv/service/redirect.h"
#include "shardkv/service/scan_bundle.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/store/store_failure.h"

#include "proto/methods.h"
#include "proto/ranges/scan/scan_parts.h"

#include <stdlib.h>

enum { ANSWER_BYTES = 32 * 1024 }; /* enough for the usual piece */
/* Each holds a page while it yields the worker, so further ones wait. */
enum { GROUP_SCANS_MAX = 16 };

struct scan {
    struct scan *next; /* which is read together with it */
    struct kv_service *service;
    struct rpc_call *call;
    struct scan_bundle *bundle; /* NULL: it has the call to itself */
    uint32_t part;              /* of the bundle */
    uint32_t rules;             /* service__rules when it arrived */
    uint64_t account;
    struct msg_scan_request request; /* its keys point into `owner` */
    struct blob *owner;
    uint64_t number; /* of the shard's record when the read was served */
    /* the shard's version tells of all that changes: of deletes, too, and no row expires */
    bool versioned;
    bool is_range;               /* shard */
    bool time_passed;            /* for its sake: see service__is_over */
    struct kv_group_scan *group; /* while several shards are being read */
    struct charge group_slot;
    struct charge group_memory;
};

struct scan_rows {
    struct msg_scan_response response;
    struct buf bytes; /* keys and values, behind each other */
    size_t bytes_max;
    uint32_t rows_max;
    bool keys_only;
    uint64_t known_version;
};

/* ---- the answer ------------------------------------------------------------------------------ */

static void answer(struct kv_service *service, struct rpc_call *call, uint32_t shard, int error,
                   const char *text, struct msg_scan_response *response)
{
    struct buf bytes = {0};
    if (error != 0) {
        response->row_count = 0;
        response->end = false;
        response->shard_version = 0;
        response->agreed = (struct msg_agreed_rows){0};
    }
    if (text == NULL && error == ERR_SHARD_RANGE) {
        text = "some of the keys are in another shard: fetch the current shard map";
    }
    response->ranged = true;
    service__fill_header(service, shard, error, text, &response->header);
    if (error == ERR_SHARD_MOVING || error == ERR_WRONG_GROUP) {
        struct kv_table *table = kv_machine_table(service->options.machine);
        (void)service__fill_source(service, table, shard, &response->header.route);
        kv_table_unref(table);
    }
    msg_scan_response_encode(response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
}

/* takes `scan` */
static void finish(struct scan *scan, int error, struct msg_scan_response *response)
{
    struct msg_scan_response *empty = response == NULL ? mem_calloc(1, sizeof(*empty)) : NULL;
    response = response != NULL ? response : empty;
    if (scan->bundle != NULL) {
        response->ranged = true;
        scan_bundle_answer(scan->bundle, scan->part, error == 0 ? response : NULL);
    } else if (error == ERR_UNSUPPORTED) {
        error = scan->request.bytes_max == 0 && scan->request.moment == 0 ? error : ERR_DENIED;
        answer(scan->service, scan->call, scan->request.shard, error, service_ordered_keys_text,
               response);
    } else {
        answer(scan->service, scan->call, scan->request.shard, error, NULL, response);
    }
    if (error == 0 && response->row_count > 0) {
        load_sampler_add_scan(scan->service->load, response->rows[0].key, response->row_count);
    }
    free(empty);
    blob_unref(scan->owner);
    free(scan);
}

/* ---- reading, worker thread ------------------------------------------------------------------ */

/* kv_row_fn: takes a row in; false when it does not fit behind those that are there. */
static bool take_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    struct scan_rows *out = context;
    if (out->keys_only || (version <= out->known_version && end_ms == UINT64_MAX)) {
        value = BYTES_EMPTY;
    }
    size_t more = key.size + value.size;
    uint32_t count = out->response.row_count;
    if (count == out->rows_max || (count > 0 && (out->bytes.size >= out->bytes_max ||
                                                 more > out->bytes_max - out->bytes.size))) {
        return false;
    }
    /* Sizes now, addresses when the buffer has stopped growing. */
    out->response.rows[count] = (struct msg_scan_row){.key = bytes_of(NULL, key.size),
                                                      .version = version,
                                                      .value = bytes_of(NULL, value.size),
                                                      .ttl_ms = end_ms == UINT64_MAX ? 0 : end_ms};
    buf_append_bytes(&out->bytes, key);
    buf_append_bytes(&out->bytes, value);
    out->response.row_count++;
    return true;
}

/* `log_time_ms`: now. */
static void place_rows(struct scan_rows *out, uint64_t log_time_ms)
{
    const uint8_t *at = out->bytes.data;
    for (uint32_t i = 0; i < out->response.row_count; i++) {
        struct msg_scan_row *row = &out->response.rows[i];
        row->key.data = at;
        at += row->key.size;
        row->value.data = at;
        at += row->value.size;
        if (row->ttl_ms != 0) { /* when it ends, so far */
            row->ttl_ms = row->ttl_ms > log_time_ms ? row->ttl_ms - log_time_ms : 1;
        }
    }
}

static uint32_t limit(uint32_t wanted, uint32_t max)
{
    return wanted == 0 || wanted > max ? max : wanted;
}

/* What was agreed upon is this shard's only while it has not been away. */
static int fill_agreed(struct kv_machine *machine, uint32_t shard, uint64_t number,
                       struct msg_agreed_rows *out)
{
    struct agreed_rows agreed;
    int error = store_failure_stop(kv_machine_agreed(machine, shard, &agreed), "scan");
    if (error == 0 && agreed.number == number) {
        *out = (struct msg_agreed_rows){.version = agreed.version,
                                        .rows = agreed.keys.rows,
                                        .bytes = agreed.keys.bytes,
                                        .checksum = agreed.keys.checksum};
    }
    return error == ERR_NOT_FOUND ? 0 : error;
}

static void scan_serve(void *context, int error);

static void read_alone(void *context, int error)
{
    struct scan *scan = context;
    error = error != 0 ? error : node_read(scan->service->options.node, scan_serve, scan);
    if (error != 0) {
        finish(scan, error, NULL);
    }
}

static void rows_free(struct scan_rows *rows)
{
    free(rows->response.rows);
    buf_deinit(&rows->bytes);
    free(rows);
}

static struct scan_rows *rows_create(const struct scan *scan)
{
    struct scan_rows *rows = mem_calloc(1, sizeof(*rows));
    rows->rows_max = scan->request.rows_max;
    rows->bytes_max = scan->request.bytes_max;
    rows->response.rows = mem_calloc(rows->rows_max, sizeof(struct msg_scan_row));
    (void)buf_reserve(&rows->bytes, ANSWER_BYTES); /* to grow there would copy it several times */
    rows->keys_only = scan->request.keys_only;
    rows->known_version = scan->request.moment != 0 ? scan->request.known_version : 0;
    return rows;
}

/* takes `scan` */
static void finish_group(struct scan *scan, struct kv_group_scan *group)
{
    struct kv_service *service = scan->service;
    struct scan_rows *rows = rows_create(scan);
    struct kv_group_page page;
    bool current = scan->request.moment == 0;
    int error = kv_group_scan_finish(group, take_row, rows, &page);
    if (error == ERR_SHARD_MOVING || error == ERR_BUSY) {
        finish(scan, 0, NULL); /* not merged: the client asks each shard, and learns which it is */
    } else if (error != 0) {
        error = store_failure_stop(error, "scan");
        finish(scan, current ? error : service__view_error(service, error), NULL);
    } else if (current && !scan->time_passed && service__is_over(service, page.until_ms)) {
        scan->time_passed = true;
        service__let_time_pass(service, read_alone, scan);
    } else {
        place_rows(rows, current ? node_log_time(service->options.node) : 0);
        rows->response.end = page.end;
        rows->response.shard_versions = page.versions;
        finish(scan, 0, &rows->response);
    }
    rows_free(rows);
}

/* An `error` ends the scan. */
static bool group_scan_job(struct scan *scan, int error)
{
    struct kv_service *service = scan->service;
    if (scan->group == NULL) {
        /* A scan waits only if its thread can advance another of the account. Otherwise it would spin. */
        if (budget_held(scan->group_slot.budget, scan->group_slot.account) <
            ACCOUNT_READ_THREADS_MAX) {
            charge_force(&scan->group_slot, 1);
        } else if (!charge_set(&scan->group_slot, 1)) {
            return false;
        }
        scan->group =
            kv_group_scan_create(service->options.machine, service->scan_hints, &scan->request);
    }
    if (error == 0 && !kv_group_scan_step(scan->group)) {
        charge_force(&scan->group_memory, scan->request.bytes_max);
        return false;
    }
    struct kv_group_scan *group = scan->group;
    scan->group = NULL;
    charge_release(&scan->group_slot);
    charge_release(&scan->group_memory);
    if (error != 0) {
        finish(scan, error, NULL);
    } else {
        finish_group(scan, group);
    }
    kv_group_scan_destroy(group);
    return true;
}

/* Whether to go on after a wait. */
static int check_again(struct scan *scan)
{
    int error = service__check_call(scan->call, scan->group == NULL ? scan->request.bytes_max : 0);
    if (error != 0) {
        return error;
    }
    if (scan->bundle == NULL) {
        return service__reauthorize(scan->service, scan->call, METHOD_KV_SCAN, scan->owner);
    }
    return scan->rules != service__rules(scan->service) || scan_bundle_is_full(scan->bundle)
               ? ERR_BUSY
               : 0;
}

static bool scan_job(void *context, bool stopping)
{
    struct scan *scan = context;
    int error = stopping ? ERR_SHUTDOWN : check_again(scan);
    if (error != 0 && scan->group == NULL) {
        finish(scan, error, NULL);
        return true;
    }
    if (scan->request.shards.size > 0) {
        return group_scan_job(scan, error);
    }
    struct scan_rows *rows = rows_create(scan);
    struct kv_machine *machine = scan->service->options.machine;
    uint64_t version = kv_machine_shard_version(machine, scan->request.shard);
    const struct kv_range range = kv_range_of_request(&scan->request);
    uint64_t until_ms = 0;
    error = kv_machine_scan(machine, scan->request.shard, &range, take_row, rows,
                            &rows->response.end, &until_ms);
    error = store_failure_stop(error, "scan");
    if (range.moment != 0) { /* was this group's, whatever became of the shard since */
        place_rows(rows, 0);
        const struct clock *clock = scan->service->options.clock;
        rows->response.strained =
            clock != NULL && service__is_slowed(scan->service, clock_now_ns(clock));
        finish(scan, service__view_error(scan->service, error), &rows->response);
        rows_free(rows);
        return true;
    }
    if (error == 0 && !scan->time_passed && service__is_over(scan->service, until_ms)) {
        rows_free(rows);
        scan->time_passed = true;
        service__let_time_pass(scan->service, read_alone, scan);
        return true;
    }
    place_rows(rows, node_log_time(scan->service->options.node));
    uint64_t number = 0;
    if (error == 0) {
        error = kv_machine_serves(machine, scan->request.shard, &number);
    }
    if (error == 0 && number != scan->number) {
        /* Meanwhile it was away and came back, or its bounds changed: read it again. */
        error = scan->is_range ? ERR_SHARD_RANGE : ERR_SHARD_MOVING;
    }
    if (error == 0 && scan->versioned &&
        kv_machine_shard_version(machine, scan->request.shard) == version) {
        rows->response.shard_version = version;
    }
    bool whole = range.before_key.size == 0 && range.prefix.size == 0 && !range.backward;
    if (error == 0 && rows->response.end && whole && scan->versioned) {
        error = fill_agreed(machine, scan->request.shard, number, &rows->response.agreed);
    }
    finish(scan, error, &rows->response);
    rows_free(rows);
    return true;
}

/* ---- requests ---- */

/* Apply thread. */
static void scan_serve(void *context, int error)
{
    struct scan *scan = context;
    if (error == 0) {
        struct kv_table *table = kv_machine_table(scan->service->options.machine);
        error = kv_table_serves_under(table, scan->request.shard, &scan->number);
        scan->versioned = error == 0 && table->deletes_numbered &&
                          table->shards[scan->request.shard].first_end_ms == 0;
        scan->is_range = error == 0 && shard_map_is_range(table->map, scan->request.shard);
        if (error == 0 && scan->request.shards.size > 0) { /* its hints may spare every read */
            const struct kv_range range = kv_range_of_request(&scan->request);
            error = kv_range_check(&range, table->map, scan->request.shard,
                                   table->shards[scan->request.shard].bounds);
        }
        kv_table_unref(table);
    }
    if (error == 0) {
        error = worker_add_for(scan->service->options.worker, scan->account, scan_job, scan);
    }
    if (error != 0) {
        finish(scan, error, NULL);
    }
}

static void read_next(struct kv_service *service);

static bool next_job(void *context, bool stopping)
{
    (void)stopping; /* then the node says so */
    read_next(context);
    return true;
}

/* For the scan and those behind it. Apply thread. */
static void serve_together(void *context, int error)
{
    struct scan *scan = context;
    struct kv_service *service = scan->service;
    bool waits = false; /* somebody else will go on with the next */
    while (scan != NULL) {
        struct scan *next = scan->next;
        waits = next == NULL &&
                worker_add_for(service->options.worker, scan->account, next_job, service) == 0;
        scan_serve(scan, error);
        scan = next;
    }
    if (!waits) {
        read_next(service);
    }
}

/* All that have come meanwhile. */
static void read_next(struct kv_service *service)
{
    pthread_mutex_lock(&service->mutex);
    struct scan *scans = service->scans_first;
    service->scans_first = NULL;
    service->scans_last = NULL;
    service->scans_are_read = scans != NULL;
    pthread_mutex_unlock(&service->mutex);
    int error = scans != NULL ? node_read(service->options.node, serve_together, scans) : 0;
    if (error != 0) {
        serve_together(scans, error);
    }
}

/* takes the list of scans from `scan` to `last`, which are of one account */
static void read_soon(struct scan *scan, struct scan *last)
{
    struct kv_service *service = scan->service;
    pthread_mutex_lock(&service->mutex);
    if (service->scans_are_read && service->scans_account != scan->account) {
        pthread_mutex_unlock(&service->mutex);
        while (scan != NULL) {
            struct scan *next = scan->next;
            read_alone(scan, 0);
            scan = next;
        }
        return;
    }
    service->scans_account = scan->account;
    if (service->scans_last != NULL) {
        service->scans_last->next = scan;
    } else {
        service->scans_first = scan;
    }
    service->scans_last = last;
    bool waits = service->scans_are_read;
    service->scans_are_read = true;
    pthread_mutex_unlock(&service->mutex);
    if (!waits) {
        read_next(service);
    }
}

static int check_request(const struct kv_service *service, const struct msg_scan_request *request,
                         const char **text)
{
    int error = service__check_cluster(service, request->header.cluster_id);
    if (error != 0) {
        return error;
    }
    if (request->moment == 0 && !node_is_leader(service->options.node)) {
        return ERR_NOT_LEADER;
    }
    struct kv_table *table = kv_machine_table(service->options.machine);
    if (table->shard_count > 0 && request->shard >= table->shard_count) {
        *text = "there is no such shard";
        /* A group that lags sends the client to the shard's former owner. */
        error =
            request->header.map_version > table->map->version ? ERR_WRONG_GROUP : ERR_SHARD_RANGE;
    } else if (request->shards.size > 0 && !msg_scan_has_shard(request->shards, request->shard)) {
        *text = "the bitmap 'shards' must include 'shard'";
        error = ERR_INVALID;
    }
    kv_table_unref(table);
    return error;
}

static struct scan *scan_create(struct kv_service *service, struct rpc_call *call,
                                const struct msg_scan_request *request, struct blob *owner)
{
    struct scan *scan = mem_alloc(sizeof(*scan));
    *scan = (struct scan){.service = service,
                          .call = call,
                          .rules = service__rules(service),
                          .account = rpc_call_account(call),
                          .request = *request,
                          .owner = blob_ref(owner)};
    scan->request.rows_max = limit(request->rows_max, SCAN_ROWS_MAX);
    scan->request.bytes_max = limit(request->bytes_max, SCAN_BYTES_MAX);
    scan->group_slot = charge_for_slots(&service->group_scan_slots, scan->account);
    scan->group_memory = charge_for_memory(scan->account);
    return scan;
}

static void start_bundle(struct kv_service *service, struct rpc_call *call,
                         const struct scan_parts *parts, struct blob *owner)
{
    struct scan_bundle *bundle = scan_bundle_create(call, parts->count);
    struct scan *first = NULL;
    struct scan *last = NULL;
    for (uint32_t i = 0; i < parts->count; i++) {
        struct msg_scan_request request = {0};
        if (msg_scan_request_decode(parts->items[i], &request) != 0 || request.moment != 0 ||
            request.shards.size > 0) {
            scan_bundle_answer(bundle, i, NULL);
            continue;
        }
        struct scan *scan = scan_create(service, call, &request, owner);
        scan->bundle = bundle;
        scan->part = i;
        *(last != NULL ? &last->next : &first) = scan;
        last = scan;
    }
    if (first != NULL) {
        read_soon(first, last);
    }
}

static void handle_scan(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    struct kv_service *service = context;
    struct msg_scan_request message = {0};
    const char *text = NULL;
    struct scan_parts parts;
    int error = scan_parts_decode(request, &parts);
    error = error != 0 ? error : msg_scan_request_decode(request, &message);
    if (error == 0) {
        error = check_request(service, &message, &text);
    }
    if (error != 0) {
        struct msg_scan_response *response = mem_calloc(1, sizeof(*response));
        answer(service, call, message.shard, error, text, response);
        free(response);
        return;
    }
    if (parts.count > 0) {
        start_bundle(service, call, &parts, owner);
        return;
    }
    struct scan *scan = scan_create(service, call, &message, owner);
    if (message.moment == 0) {
        read_soon(scan, scan);
        return;
    }
    /* A moment that is held is in the log, and over: nobody need be asked whether it is the newest. */
    error = worker_add_for(service->options.worker, scan->account, scan_job, scan);
    if (error != 0) {
        finish(scan, error, NULL);
    }
}

int service__add_scan(struct kv_service *service, struct rpc_server *server)
{
    service->group_scan_slots = (struct budget)BUDGET_INITIALIZER(GROUP_SCANS_MAX);
    return rpc_server_add_unary(server, METHOD_KV_SCAN, handle_scan, service);
}
