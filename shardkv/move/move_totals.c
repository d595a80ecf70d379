/* What the replicas of the source have of a moving shard.
 *
 * The destination compares what it received with totals that were counted independent of what Read sent. But
 * both come from one disk, and a disk that lies may lie the same way twice. So the leader has the other
 * replicas count too, at the same time, and answers when one of them has the same (comparison.h); only then
 * can anything be installed, or dropped.
 *
 * Counted are all rows of a frozen shard; or, of one that is copied while it is served, its keys at a mark,
 * after which the record keeps the sums (kv_live.c) and the rest is quick. One count of the same rows runs at a
 * time; who asks meanwhile is told BUSY. What was counted is kept, because it does not change.
 *
 * The checksum at a mark is computed in the background, or immediately under `moves limit max`. */
#include "shardkv/move/move_service_internal.h"

#include "base/log.h"
#include "base/mutant.h"
#include "shardkv/machine/checksum/kv_sample.h"
#include "shardkv/store/store_failure.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* Counted at a mark before others get their turn. Programs wait for the core and the disk meanwhile. */
#define SLICE_BYTES (512ull * 1024)

static int check_shard(const struct move_call *call)
{
    return kv_move_check(call->service->options.machine, call->request.shard,
                         call->request.config_number, call->request.to_group);
}

static struct key_sample own_sample(const struct move_call *call)
{
    struct kv_machine *machine = call->service->options.machine;
    const struct msg_peer_move_request *request = &call->request;
    return request->mark_index != 0
               ? kv_sample_check(machine, request->shard, request->mark_index)
               : kv_sample_of_frozen(machine, request->shard, request->config_number);
}

/* ---- what is known ---- */

/* The place of what the call is about, made when there is none. With the mutex held. */
static struct totals *totals_of(const struct move_call *call)
{
    struct move_service *service = call->service;
    const struct msg_peer_move_request *request = &call->request;
    bool at_mark = request->mark_index != 0;
    uint64_t number = at_mark ? request->mark_index : request->config_number;
    for (uint32_t i = 0; i < MOVE_TOTALS_KEPT; i++) {
        struct totals *totals = &service->totals[i];
        if (totals->number == number && totals->at_mark == at_mark &&
            totals->shard == request->shard) {
            return totals;
        }
    }
    struct totals *totals = &service->totals[service->next_totals];
    service->next_totals = (service->next_totals + 1) % MOVE_TOTALS_KEPT;
    *totals = (struct totals){.number = number, .at_mark = at_mark, .shard = request->shard};
    return totals;
}

/* What was known of it, and that the caller does now what is missing. */
static struct totals totals_begin(const struct move_call *call, bool compares)
{
    struct move_service *service = call->service;
    pthread_mutex_lock(&service->mutex);
    struct totals *totals = totals_of(call);
    struct totals known = *totals;
    if (!known.counting && !(compares ? known.confirmed || known.comparing : known.counted)) {
        totals->counting = !known.counted;
        totals->comparing = compares || known.comparing;
    }
    pthread_mutex_unlock(&service->mutex);
    return known;
}

static void totals_counted(const struct move_call *call, int error)
{
    struct move_service *service = call->service;
    pthread_mutex_lock(&service->mutex);
    struct totals *totals = totals_of(call);
    totals->counting = false;
    totals->counted = error == 0;
    totals->sums = call->scan.sums;
    pthread_mutex_unlock(&service->mutex);
}

static void totals_compared(const struct move_call *call, bool confirmed, bool unmarked,
                            struct key_sample sample)
{
    struct move_service *service = call->service;
    pthread_mutex_lock(&service->mutex);
    struct totals *totals = totals_of(call);
    totals->comparing = false;
    totals->confirmed = confirmed;
    totals->unmarked = unmarked;
    totals->sample = sample;
    pthread_mutex_unlock(&service->mutex);
}

/* ---- comparing ---- */

/* What the destination hears only as 'busy': a person should know what the move waits for. */
static void tell_open(const struct move_call *call, const struct group_sums *group)
{
    char others[TEXT_BYTES_MAX];
    bool soon = false; /* somebody only needs his time */
    for (uint32_t i = 1; i < group->count; i++) {
        int error = group->replicas[i].error;
        soon = soon || error == ERR_BUSY || error == ERR_CONFIG_BEHIND;
    }
    group_sums_describe(group, others, sizeof(others));
    log_event(soon ? LOG_INFO : LOG_WARN, "move.not_confirmed",
              "shard=%u config=%" PRIu64 " rows=%" PRIu64 " waits_for=\"another replica with the "
              "same checksum\" others=\"%s\"",
              (unsigned)call->request.shard, call->request.config_number,
              group->replicas[0].sums.rows, others);
}

static bool anybody_lacks_mark(const struct group_sums *group)
{
    for (uint32_t i = 0; i < group->count; i++) {
        if (group->replicas[i].answered && group->replicas[i].error == ERR_NOT_FOUND) {
            return true;
        }
    }
    return false;
}

/* comparison_done_fn */
static void compared(void *context, const struct group_sums *group)
{
    struct move_call *call = context;
    const struct replica_sums *own = &group->replicas[0];
    enum sums_verdict verdict = own->error == 0 ? group_sums_judge(group) : SUMS_OPEN;
    int error = own->error != 0 ? own->error : verdict == SUMS_CONFIRMED ? 0 : ERR_BUSY;
    bool unmarked = call->request.mark_index != 0 && error != 0 && anybody_lacks_mark(group);
    if (verdict == SUMS_REFUTED) {
        char what[TEXT_BYTES_MAX];
        snprintf(what, sizeof(what), "the rows of shard %u differ from those of the other replicas",
                 (unsigned)call->request.shard);
        error = store_failure_stop(ERR_CORRUPT, what);
    } else if (own->error == 0 && error != 0 && !unmarked) {
        tell_open(call, group);
    }
    if (call->request.mark_index == 0) { /* a mark holds up nothing before HandOver */
        move__set_delay(call, MSG_DELAY_UNCONFIRMED, error != 0);
    }
    struct key_sample sample;
    (void)group_sums_agreed_sample(group, &sample);
    totals_compared(call, error == 0, unmarked, sample);
    move__finish(call, error, &(struct totals){.sums = own->sums, .sample = sample});
}

static bool is_decided(const struct group_sums *group)
{
    struct key_sample sample;
    enum sums_verdict verdict = group_sums_judge(group);
    return verdict == SUMS_CONFIRMED ? group_sums_agreed_sample(group, &sample)
                                     : verdict != SUMS_WAIT;
}

/* ---- counting ---- */

static int count_step(struct move_call *call, bool *done)
{
    struct kv_machine *machine = call->service->options.machine;
    const struct msg_peer_move_request *request = &call->request;
    if (request->mark_index == 0) {
        int error = kv_move_scan_step(machine, &call->scan, MOVE_SCAN_ROWS);
        *done = call->scan.done;
        return error;
    }
    int error = kv_live_sums(machine, request->shard, request->mark_index, &call->scan.sums);
    *done = error == 0;
    if (error != ERR_BUSY) {
        return error;
    }
    error = kv_live_count(machine, request->shard, request->mark_index, SLICE_BYTES);
    return error == ERR_NOT_FOUND ? 0 : error; /* counted meanwhile, or gone: the next step tells */
}

static bool count_job(void *context, bool stopping)
{
    struct move_call *call = context;
    bool done = false;
    int error = stopping ? ERR_SHUTDOWN : count_step(call, &done);
    error = store_failure_stop(error, "move_totals");
    if (error == 0 && !done) {
        return false;
    }
    totals_counted(call, error);
    if (call->comparison != NULL) {
        comparison_set_own_sample(call->comparison, own_sample(call));
        comparison_add_own(call->comparison, error, &call->scan.sums);
    } else {
        move__finish(call, error,
                     &(struct totals){.sums = call->scan.sums, .sample = own_sample(call)});
    }
    return true;
}

/* Under `moves limit max`, or `backup --rate=none`, a count that gave way to programs would take longer than the copy. */
static bool is_in_a_hurry(const struct move_call *call)
{
    if (call->request.to_group == 0) { /* of a hold */
        return call->request.hurry;
    }
    struct kv_table *table = kv_machine_table(call->service->options.machine);
    bool hurry = table->config != NULL &&
                 config_share_get(table->config)->copy_bytes_per_s == CONFIG_COPY_FULL_SPEED;
    kv_table_unref(table);
    return hurry;
}

/* Has a worker count, or goes on with what was counted before. */
static void count(struct move_call *call, const struct totals *known)
{
    if (known->counted) {
        comparison_set_own_sample(call->comparison, own_sample(call));
        comparison_add_own(call->comparison, 0, &known->sums);
        return;
    }
    kv_move_scan_init(&call->scan, call->request.shard, call->request.config_number,
                      call->request.to_group);
    const struct move_service_options *options = &call->service->options;
    bool in_background =
        call->request.mark_index != 0 && options->counter != NULL && !is_in_a_hurry(call);
    int error = worker_add(in_background ? options->counter : options->worker, count_job, call);
    if (error != 0) {
        totals_counted(call, error);
        if (call->comparison != NULL) {
            comparison_add_own(call->comparison, error, NULL);
        } else {
            move__finish(call, error, NULL);
        }
    }
}

/* Has everybody count, and ends the call with what comes of it. */
static void count_and_compare(struct move_call *call, const struct totals *known)
{
    const struct msg_peer_move_request *request = &call->request;
    call->comparison = comparison_begin(call->service->options.comparer,
                                        &(struct compared_rows){
                                            .shard = request->shard,
                                            .config_number = request->config_number,
                                            .to_group = request->to_group,
                                            .mark_index = request->mark_index,
                                        },
                                        MOVE_COUNT_TIMEOUT_NS, is_decided, compared, call);
    count(call, known);
}

enum move_marked move__count_marked(struct move_service *service,
                                    const struct msg_peer_move_request *request, uint64_t index)
{
    struct move_call *call = mem_calloc(1, sizeof(*call));
    call->service = service;
    call->request = *request;
    call->request.mark_index = index;
    struct totals known = totals_begin(call, true);
    if (known.confirmed || known.unmarked || known.counting || known.comparing) {
        move__call_free(call);
        return known.confirmed  ? MOVE_MARK_CONFIRMED
               : known.unmarked ? MOVE_MARK_MISSING
                                : MOVE_MARK_COUNTING;
    }
    count_and_compare(call, &known);
    return MOVE_MARK_COUNTING;
}

/* ---- Totals ---- */

static int check_released(const struct move_call *call)
{
    bool held = kv_move_is_held(call->service->options.machine, call->request.shard,
                                call->request.config_number);
    /* asked again, it is released first */
    return held && !MUTANT(checksum_sent_before_release) ? ERR_BUSY : 0;
}

static void totals_serve(void *context, int error)
{
    struct move_call *call = context;
    error = error != 0 ? error : check_shard(call);
    error = error != 0 ? error : check_released(call);
    if (error != 0) {
        move__finish(call, error, NULL);
        return;
    }
    struct totals known = totals_begin(call, true);
    if (known.confirmed || known.counting || known.comparing) {
        move__finish(call, known.confirmed ? 0 : ERR_BUSY, &known);
        return;
    }
    count_and_compare(call, &known);
}

static void released(struct move_call *call, int error)
{
    totals_serve(call, error);
}

/* Before they are told: from then on the destination may have the shard, and it cannot be taken back. */
void move__totals(void *context, struct rpc_call *rpc_call, struct bytes request,
                  struct blob *owner)
{
    (void)owner;
    struct move_call *call = move__call_create(context, rpc_call, request, true);
    if (call == NULL) {
        return;
    }
    int error = check_released(call) == 0
                    ? node_read(call->service->options.node, totals_serve, call)
                    : move__propose(call, KV_COMMAND_RELEASE, released);
    if (error != 0) {
        move__finish(call, error, NULL);
    }
}

/* ---- Count ---- */

/* Whether what the call asks for is known. */
enum counted { COUNTED = 1, COUNT_NOW, COUNT_FAILED };

static enum counted look_up(const struct move_call *call, struct kv_sums *sums, int *error)
{
    struct kv_machine *machine = call->service->options.machine;
    const struct msg_peer_move_request *request = &call->request;
    if (request->mark_index == 0) {
        *error = check_shard(call);
        return *error == 0 ? COUNT_NOW : COUNT_FAILED;
    }
    *error = kv_live_sums(machine, request->shard, request->mark_index, sums);
    if (*error == ERR_BUSY) {
        return COUNT_NOW;
    }
    if (*error == ERR_NOT_FOUND) { /* then it is one of the scrub's, which counts by itself */
        struct kv_mark_sums marked = {0};
        *error = kv_mark_sums(machine, request->mark_index, &marked);
        *sums = marked.all;
    }
    return *error == 0 ? COUNTED : COUNT_FAILED;
}

/* There are no sums, so the answer is an error: CONFIG_BEHIND when the hold is yet to come. */
static int forget(const struct move_call *call)
{
    struct kv_machine *machine = call->service->options.machine;
    const struct msg_peer_move_request *request = &call->request;
    struct kv_sums sums;
    if (kv_live_sums(machine, request->shard, request->mark_index, &sums) == ERR_CONFIG_BEHIND) {
        return ERR_CONFIG_BEHIND;
    }
    kv_hold_forget(machine, request->shard, request->mark_index);
    return ERR_NOT_FOUND;
}

/* A replica of this group asks: what is here is this disk's, whoever leads. */
void move__count(void *context, struct rpc_call *rpc_call, struct bytes request, struct blob *owner)
{
    (void)owner;
    struct move_call *call = move__call_create(context, rpc_call, request, false);
    if (call == NULL) {
        return;
    }
    if (call->request.forget) {
        move__finish(call, forget(call), NULL);
        return;
    }
    struct kv_sums sums = {0};
    int error = 0;
    if (look_up(call, &sums, &error) != COUNT_NOW) {
        move__finish(call, error, &(struct totals){.sums = sums, .sample = own_sample(call)});
        return;
    }
    struct totals known = totals_begin(call, false);
    if (known.counted || known.counting) {
        known.sample = own_sample(call);
        move__finish(call, known.counted ? 0 : ERR_BUSY, &known);
        return;
    }
    count(call, &known);
}
