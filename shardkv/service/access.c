/* Batch, when rights are switched on, there are quotas, disks are nearly full, or a shard's writes are slowed down.
 * A block may hold operations on many keys, of which its client may touch some, or some now. Those are put into a block
 * of their own, which goes the way of all blocks; the others are refused, each in its place. Sequences stay as they are,
 * so a retry finds what was executed. */
#include "server/auth/auth.h"
#include "shardkv/machine/transaction/kv_renewals.h"
#include "shardkv/machine/watch/change_log.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/service/watch/key_watch.h"

#include "base/assert.h"
#include "proto/row_sum.h"
#include "proto/transaction.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

const char service_no_room_text[] = "the group's disks are nearly full: free disk space or move "
                                    "shards away; gets and deletes still work";

const char service_braked_text[] = "writes are throttled while the shard migrates: not executed, "
                                   "try again in a few milliseconds";

const char service_paused_text[] = "paused for a snapshot, a waiting writer or a lagging watcher: "
                                   "not executed, try again shortly";

const char service_snapshot_rate_text[] = "the snapshot exceeds the user's rate limit: slow down, "
                                          "or raise it with 'shardctl quota set'";

struct refusals {
    uint32_t count; /* of all operations */
    uint32_t rest;  /* of those that are not refused */
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct quota_refusal refused[]; /* by operation */
};

static struct blob *without(const struct refusals *refusals, struct bytes block, uint32_t rest)
{
    struct block_reader reader;
    struct op op;
    struct buf bytes = {0};
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    struct block_header header = reader.header;
    header.count = rest;
    block_put_header(&bytes, &header);
    for (uint32_t i = 0; i < refusals->count; i++) {
        error = block_next(&reader, &op);
        ASSERT(error == 0);
        if (refusals->refused[i].error == 0) {
            block_put_op(&bytes, &op);
        }
    }
    return blob_take_buf(&bytes);
}

/* Those that the caller has no right to; returns how many. */
static uint32_t judge_rights(struct kv_service *service, const struct rpc_caller *caller,
                             struct bytes block, struct refusals *refusals)
{
    bool *denied = mem_calloc(refusals->count, sizeof(*denied));
    uint32_t refused =
        auth_judge_block(service->options.auth, caller, block, denied, refusals->text);
    for (uint32_t i = 0; i < refusals->count; i++) {
        refusals->refused[i].error = denied[i] ? ERR_DENIED : 0;
    }
    free(denied);
    return refused;
}

/* Refuses what nearly full disks do not admit; returns how many. */
static uint32_t refuse_for_disks(struct kv_service *service, struct bytes block,
                                 struct refusals *refusals)
{
    struct block_reader reader;
    struct op op;
    uint32_t refused = 0;
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    struct disk_check check = {.space = node_space(service->options.node),
                               .now_ms = node_log_time(service->options.node),
                               .age_ms = reader.header.age_ms};
    for (uint32_t i = 0; block_next(&reader, &op) == 0; i++) {
        if (refusals->refused[i].error == 0) {
            refusals->refused[i] = disk_gate_admit(service->disks, &op, &check);
            refused += refusals->refused[i].error != 0;
        }
    }
    return refused;
}

bool service__is_braked(struct kv_service *service, const struct op *op)
{
    /* A migrating shard declines a group transaction, and throttles the two-phase commit that follows. */
    return brakes_are_on(service->brakes) && op->options != OP_OPTION_GROUP_TXN &&
           quota_op_grows(op) &&
           !brakes_let_through(service->brakes,
                               (struct shard_bytes){op->shard, op->key.size + op->value.size},
                               node_log_time(service->options.node));
}

/* Refuses with `refusal` what is not refused yet, and `is_meant`; returns how many. */
static uint32_t judge_each(struct kv_service *service, struct bytes block,
                           bool (*is_meant)(struct kv_service *service, const struct op *op),
                           int refusal, struct refusals *refusals)
{
    struct block_reader reader;
    struct op op;
    uint32_t refused = 0;
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    for (uint32_t i = 0; block_next(&reader, &op) == 0; i++) {
        if (refusals->refused[i].error == 0 && is_meant(service, &op)) {
            refusals->refused[i].error = refusal;
            refused++;
        }
    }
    return refused;
}

static bool paces_finish(struct kv_service *service)
{
    struct kv_machine *machine = service->options.machine;
    if (kv_machine_promised_bytes(machine) == 0) {
        return false;
    }
    struct kv_table *table = kv_machine_table(machine);
    const struct finish_progress progress = {
        .finished_bytes = kv_machine_finished_bytes(machine),
        .history_bytes = table->keeps_changes ? change_log_capacity(kv_machine_changes(machine)) : 0,
        .now_ms = node_log_time(service->options.node),
        .journal_lags = key_watch_journal_lags(service->watch)};
    kv_table_unref(table);
    return finish_pace_update(&service->finish_pace, progress);
}

bool service__pauses_writes(struct kv_service *service)
{
    uint64_t until_ms = kv_barriers_pause_until(service->options.machine);
    uint64_t renewal_ms = kv_renewals_pause_until(service->options.machine);
    until_ms = renewal_ms > until_ms ? renewal_ms : until_ms;
    return paces_finish(service) ||
           (until_ms != 0 && node_log_time(service->options.node) < until_ms);
}

static bool barrier_pauses(struct kv_service *service, struct bytes block)
{
    struct kv_machine *machine = service->options.machine;
    uint64_t now_ms = node_log_time(service->options.node);
    struct block_reader reader;
    struct op op;
    if (now_ms >= kv_barriers_pause_until(machine) || block_open(block, &reader) != 0) {
        return false;
    }
    const struct kv_write_time time = {.now_ms = now_ms, .age_ms = reader.header.age_ms};
    while (block_next(&reader, &op) == 0) {
        if (kv_barriers_pause(machine, &op, time)) {
            return true;
        }
    }
    return false;
}

int service__recheck_write(struct kv_service *service, struct bytes block, bool had_space)
{
    /* The waiting writes may be larger than the disk's reserve. */
    bool missed_disk_gate = had_space && !node_stores_more(service->options.node);
    return missed_disk_gate || barrier_pauses(service, block) ? ERR_BUSY : 0;
}

bool service__yields_to_writer(struct kv_service *service, const struct rpc_caller *caller,
                               const struct op *op, struct kv_write_time time)
{
    struct kv_machine *machine = service->options.machine;
    return kv_renewals_pause(machine, op, time) ||
           (auth_is_on(service->guard) && kv_renewals_delays_writer(machine, op, time.now_ms) &&
            !auth_may_write_all(service->options.auth, caller, op));
}

/* Refuses the writes that a snapshot's barrier, a waiting writer or the pace of FINISH pauses; returns how many. */
static uint32_t refuse_paused(struct kv_service *service, const struct rpc_caller *caller,
                              struct bytes block, struct refusals *refusals)
{
    struct block_reader reader;
    struct op op;
    uint32_t refused = 0;
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    const struct kv_write_time time = {.now_ms = node_log_time(service->options.node),
                                       .age_ms = reader.header.age_ms};
    for (uint32_t i = 0; block_next(&reader, &op) == 0; i++) {
        if (refusals->refused[i].error == 0 &&
            (kv_barriers_pause(service->options.machine, &op, time) ||
             service__yields_to_writer(service, caller, &op, time) ||
             finish_pace_pauses(&service->finish_pace, &op, time.now_ms, time.age_ms))) {
            refusals->refused[i] = (struct quota_refusal){ERR_BUSY, RESULT_LOCKED};
            refused++;
        }
    }
    return refused;
}

/* The block that is counted when it is answered no longer contains these. */
static void count_refused(struct kv_service *service, struct bytes block,
                          const struct refusals *refusals)
{
    struct block_reader reader;
    struct op op;
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    for (uint32_t i = 0; block_next(&reader, &op) == 0; i++) {
        if (refusals->refused[i].error != 0) {
            op_metrics_add_refused(service->operations, op.kind, refusals->refused[i].error, 1);
        }
    }
}

struct refusals *service__refuse(struct kv_service *service, const struct rpc_caller *caller,
                                 struct bytes *block, struct blob **owner, uint32_t *rest)
{
    struct block_reader reader;
    int error = block_open(*block, &reader);
    ASSERT(error == 0);
    uint32_t count = reader.header.count;
    struct refusals *refusals =
        mem_calloc(1, sizeof(*refusals) + count * sizeof(*refusals->refused));
    refusals->count = count;
    uint32_t refused =
        auth_is_on(service->guard) ? judge_rights(service, caller, *block, refusals) : 0;
    if (!node_stores_more(service->options.node)) {
        uint32_t roomless = refuse_for_disks(service, *block, refusals);
        if (refused == 0) {
            snprintf(refusals->text, sizeof(refusals->text), "%s", service_no_room_text);
        }
        refused += roomless;
    }
    if (service__pauses_writes(service)) {
        if (refused == 0) {
            snprintf(refusals->text, sizeof(refusals->text), "%s", service_paused_text);
        }
        refused += refuse_paused(service, caller, *block, refusals);
    }
    if (brakes_are_on(service->brakes)) {
        if (refused == 0) {
            snprintf(refusals->text, sizeof(refusals->text), "%s", service_braked_text);
        }
        refused += judge_each(service, *block, service__is_braked, ERR_BUSY, refusals);
    }
    if (quota_gate_is_on(service->quotas)) {
        char text[RPC_ERROR_TEXT_BYTES_MAX];
        uint32_t over =
            quota_gate_judge(service->quotas, caller, *block, clock_now_ns(service->options.clock),
                             refusals->refused, text);
        if (refused == 0) {
            snprintf(refusals->text, sizeof(refusals->text), "%s", text);
        }
        refused += over;
    }
    if (refused == 0) {
        free(refusals);
        return NULL;
    }
    if (service__begun_ns(service) != 0) {
        count_refused(service, *block, refusals);
    }
    refusals->rest = count - refused;
    *rest = refusals->rest;
    if (*rest > 0) {
        struct blob *smaller = without(refusals, *block, *rest);
        blob_unref(*owner);
        *owner = smaller;
        *block = blob_view(smaller);
    }
    return refusals;
}

bool service__answer_refused(struct refusals *refusals, bool reads, struct bytes results,
                             struct buf *out, char message[TEXT_BYTES_MAX])
{
    enum op_kind kind =
        reads ? OP_GET : OP_PUT; /* all reads answer in one form, all writes in the other */
    struct reader reader = reader_of(BYTES_EMPTY);
    uint32_t count = 0;
    bool right = refusals->rest == 0 ||
                 (results_open(results, &reader, &count) == 0 && count == refusals->rest);
    results_put_count(out, refusals->count);
    for (uint32_t i = 0; i < refusals->count && right; i++) {
        const struct quota_refusal *refusal = &refusals->refused[i];
        struct op_result result = {.error = refusal->error, .version = refusal->version};
        right = refusal->error != 0 || results_next(&reader, kind, &result) == 0;
        results_put(out, kind, &result);
    }
    snprintf(message, TEXT_BYTES_MAX, "%s", refusals->text);
    free(refusals);
    return right;
}

void service__refusals_free(struct refusals *refusals)
{
    free(refusals);
}

bool service__count_snapshot(struct kv_service *service, const struct rpc_caller *caller,
                             struct quota_snapshot snapshot)
{
    return !quota_gate_is_on(service->quotas) ||
           quota_gate_count_snapshot(service->quotas, caller, snapshot,
                                     clock_now_ns(service->options.clock));
}

uint64_t service__user_of(const struct kv_service *service, const struct rpc_caller *caller)
{
    char name[ROLES_NAME_BYTES_MAX];
    auth_user_of(service->options.auth, caller, name);
    return name[0] != '\0' ? row_sum(bytes_of(name, strlen(name)), 0, BYTES_EMPTY) : 0;
}

/* Whether the leader writes the caller into `op`, whose value is then in *part. */
static bool takes_user(const struct kv_service *service, const struct rpc_caller *caller,
                       const struct op *op, struct txn_part *part)
{
    if (op->kind != OP_TXN_PART || txn_part_of(op, part) != 0 || part->verb == TXN_RESOLVE ||
        service__check_level(service, NODE_LEVEL_V0_4) != 0) {
        return false;
    }
    /* Servers and administrators end the transactions of the user that they name, or of any. */
    return part->verb == TXN_PREPARE || part->verb == TXN_DECIDE || part->verb == TXN_BEGIN ||
           !auth_is_staff(service->options.auth, caller);
}

void service__set_user(const struct kv_service *service, const struct rpc_caller *caller,
                       struct bytes *block, struct blob **owner)
{
    if (!auth_is_on(service->guard)) {
        return;
    }
    struct block_reader reader;
    struct op op;
    struct buf copy = {0};
    const uint8_t *copied = block->data; /* `copy` has the block up to here */
    int error = block_open(*block, &reader);
    ASSERT(error == 0);
    for (const uint8_t *at = reader.reader.at; block_next(&reader, &op) == 0; at = reader.reader.at) {
        struct txn_part part;
        if (takes_user(service, caller, &op, &part)) {
            part.user = service__user_of(service, caller);
            part.yields = part.large && !auth_may_write_all(service->options.auth, caller, &op);
            buf_append(&copy, copied, (size_t)(at - copied));
            txn_part_put_op(&copy, &op, &part);
            copied = reader.reader.at;
        }
    }
    if (copy.size == 0) {
        return;
    }
    buf_append(&copy, copied, block->size - (size_t)(copied - block->data));
    ASSERT_CMP(copy.size, <=, LOG_BLOCK_BYTES_MAX);
    blob_unref(*owner);
    *owner = blob_take_buf(&copy);
    *block = blob_view(*owner);
}
