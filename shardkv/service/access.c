/* Checks operations against permissions, reserved keys, disk space, pauses, migration brakes and quotas.
 *
 * Each operation of a batch is refused by itself, and the others are copied into a smaller block. Their
 * sequence numbers stay the same, so a retry finds what was executed. */
#include "server/auth/auth.h"
#include "shardkv/machine/transaction/kv_renewals.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"
#include "shardkv/machine/watch/change_log.h"
#include "shardkv/service/gateway_rows.h"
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

static const char braked_text[] = "writes are throttled while the shard migrates: not executed, "
                                  "try again in a few milliseconds";

static const char paused_text[] = "paused for a snapshot, a waiting writer or a lagging watcher: "
                                  "not executed, try again shortly";

static const char transfer_text[] =
    "the range is being split or merged: not executed, try again shortly";

static const char audited_text[] = "--audit-writes records each key, so delete the keys singly";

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

static void refuse_gateway_rows(enum writer writer, struct block_reader reader,
                                struct refusals *refusals)
{
    struct op op;
    for (uint32_t i = 0; block_next(&reader, &op) == 0; i++) {
        const struct gateway_keys *reserved = gateway_rows_of_op(&op);
        if (reserved != NULL && refusals->refused[i].error == 0) {
            refusals->refused[i].error = ERR_DENIED;
            if (refusals->rest-- == refusals->count) {
                gateway_rows_explain(reserved, writer, refusals->text);
            }
        }
    }
}

static bool is_braked(struct kv_service *service, const struct shard_map *map, const struct op *op)
{
    /* A migrating shard declines a group transaction, and throttles the two-phase commit that follows. */
    return brakes_are_on(service->brakes) && op->options != OP_OPTION_GROUP_TXN &&
           quota_op_grows(op) &&
           !brakes_let_through(
               service->brakes,
               (struct shard_bytes){op_shard(op, map), op->key.size + op->value.size},
               node_log_time(service->options.node));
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

static bool pauses_writes(struct kv_service *service)
{
    uint64_t until_ms = kv_barriers_pause_until(service->options.machine);
    uint64_t renewal_ms = kv_renewals_pause_until(service->options.machine);
    until_ms = renewal_ms > until_ms ? renewal_ms : until_ms;
    return paces_finish(service) ||
           (until_ms != 0 && node_log_time(service->options.node) < until_ms);
}

static bool is_paused(struct kv_service *service, const struct op *op, struct kv_write_time time)
{
    return kv_barriers_pause(service->options.machine, op, time) ||
           kv_renewals_pause(service->options.machine, op, time) ||
           finish_pace_pauses(&service->finish_pace, op, time.now_ms, time.age_ms);
}

static bool evades_audit(const struct kv_service *service, const struct op *op)
{
    struct txn_part part;
    return op->kind == OP_TXN_PART && auth_audits_writes(service->options.auth) &&
           txn_part_of(op, &part) == 0 && part.verb == TXN_DELETE_RANGE;
}

static void refuse_writes(struct kv_service *service, const struct rpc_caller *caller,
                          struct block_reader reader, struct refusals *refusals)
{
    struct node *node = service->options.node;
    bool is_full = !node_stores_more(node);
    bool pauses = pauses_writes(service);
    const struct kv_write_time time = {.now_ms = node_log_time(node),
                                       .age_ms = reader.header.age_ms};
    struct disk_check disk = {.space = node_space(node),
                              .account = is_full ? auth_account(service->options.auth, caller) : 0,
                              .now_ms = time.now_ms,
                              .age_ms = time.age_ms};
    struct kv_table *table = kv_machine_table(service->options.machine);
    struct op op;
    for (uint32_t i = 0; block_next(&reader, &op) == 0; i++) {
        struct quota_refusal *refusal = &refusals->refused[i];
        const char *text = service_no_room_text;
        if (refusal->error != 0) {
            continue;
        }
        /* The disk comes last, so that retries do not use up its overdraft. */
        if (evades_audit(service, &op)) {
            refusal->error = ERR_DENIED;
            text = audited_text;
        } else if (pauses &&
                   kv_txns_would_block_transfer(service->options.machine, &op, time.now_ms)) {
            refusal->error = ERR_SHARD_RANGE;
            text = transfer_text;
        } else if (pauses && is_paused(service, &op, time)) {
            *refusal = (struct quota_refusal){ERR_BUSY, RESULT_LOCKED};
            text = paused_text;
        } else if (is_braked(service, table->map, &op)) {
            refusal->error = ERR_BUSY;
            text = braked_text;
        } else if (is_full) {
            *refusal = disk_gate_admit(service->disks, &op, &disk);
        }
        if (refusal->error != 0 && refusals->rest-- == refusals->count) {
            snprintf(refusals->text, sizeof(refusals->text), "%s", text);
        }
    }
    kv_table_unref(table);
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

bool service__may_be_gateway(const struct kv_service *service, enum writer writer,
                             uint64_t map_version)
{
    return writer == WRITER_GATEWAY || (writer == WRITER_UNDECLARED && map_version != 0 &&
                                        service__check_level(service, NODE_LEVEL_V0_5) != 0);
}

unsigned service__write_checks(const struct kv_service *service, enum writer writer,
                               uint64_t map_version, struct bytes block)
{
    unsigned checks = CHECK_PERMISSIONS | CHECK_WRITES | CHECK_QUOTAS;
    if (writer != WRITER_GATEWAY && gateway_rows_of_block(block) != NULL &&
        !service__may_be_gateway(service, writer, map_version)) {
        checks |= CHECK_GATEWAY_ROWS | (writer == WRITER_UNDECLARED ? CHECK_UNDECLARED : 0u);
    }
    return checks;
}

/* Those of `checks` that could refuse an operation now. */
static unsigned active_checks(struct kv_service *service, unsigned checks)
{
    bool writes = (checks & CHECK_WRITES) != 0 &&
                  (!node_stores_more(service->options.node) || brakes_are_on(service->brakes) ||
                   pauses_writes(service) || auth_audits_writes(service->options.auth));
    return checks &
           ((auth_is_on(service->guard) ? CHECK_PERMISSIONS : 0u) | (writes ? CHECK_WRITES : 0u) |
            (quota_gate_is_on(service->quotas) ? CHECK_QUOTAS : 0u) | CHECK_GATEWAY_ROWS |
            CHECK_UNDECLARED);
}

/* gives. NULL: every operation is admitted. */
static struct refusals *run_checks(struct kv_service *service, const struct rpc_caller *caller,
                                   unsigned checks, struct bytes block)
{
    struct block_reader reader;
    int error = block_open(block, &reader);
    ASSERT(error == 0);
    uint32_t count = reader.header.count;
    struct refusals *refusals =
        mem_calloc(1, sizeof(*refusals) + count * sizeof(*refusals->refused));
    refusals->count = count;
    refusals->rest = count;
    if ((checks & CHECK_PERMISSIONS) != 0) {
        refusals->rest -= judge_rights(service, caller, block, refusals);
    }
    if ((checks & CHECK_GATEWAY_ROWS) != 0) {
        bool is_undeclared = (checks & CHECK_UNDECLARED) != 0;
        refuse_gateway_rows(is_undeclared ? WRITER_UNDECLARED : WRITER_APPLICATION, reader,
                            refusals);
    }
    if ((checks & CHECK_WRITES) != 0) {
        refuse_writes(service, caller, reader, refusals);
    }
    if ((checks & CHECK_QUOTAS) != 0) {
        char unused[RPC_ERROR_TEXT_BYTES_MAX];
        char *text = refusals->rest == count ? refusals->text : unused;
        refusals->rest -=
            quota_gate_judge(service->quotas, caller, block, clock_now_ns(service->options.clock),
                             refusals->refused, text);
    }
    if (refusals->rest == count) {
        free(refusals);
        return NULL;
    }
    return refusals;
}

struct quota_refusal service__refuse_one(struct kv_service *service, struct rpc_call *call,
                                         unsigned checks, struct bytes block,
                                         char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    checks = active_checks(service, checks);
    struct refusals *found =
        checks != 0 ? run_checks(service, rpc_call_caller(call), checks, block) : NULL;
    struct quota_refusal refusal = {0};
    if (found != NULL) {
        refusal = found->refused[0];
        memcpy(text, found->text, sizeof(found->text));
        free(found);
    }
    return refusal;
}

/* takes `later`, which is about the operations that `earlier` has left. */
static struct refusals *merge(struct refusals *earlier, struct refusals *later)
{
    ASSERT_CMP(earlier->rest, ==, later->count);
    for (uint32_t i = 0, next = 0; i < earlier->count; i++) {
        if (earlier->refused[i].error == 0) {
            earlier->refused[i] = later->refused[next++];
        }
    }
    earlier->rest = later->rest;
    memcpy(earlier->text, later->text, sizeof(later->text));
    free(later);
    return earlier;
}

bool service__refuse(struct kv_service *service, const struct rpc_caller *caller, unsigned checks,
                     struct bytes *block, struct blob **owner, struct refusals **refusals)
{
    checks = active_checks(service, checks);
    struct refusals *found = checks != 0 ? run_checks(service, caller, checks, *block) : NULL;
    if (found == NULL) {
        return true;
    }
    if (service__begun_ns(service) != 0) {
        count_refused(service, *block, found);
    }
    if (found->rest > 0) {
        struct blob *smaller = without(found, *block, found->rest);
        blob_unref(*owner);
        *owner = smaller;
        *block = blob_view(smaller);
    }
    *refusals = *refusals != NULL ? merge(*refusals, found) : found;
    return (*refusals)->rest > 0;
}

bool service__check_reads_disk(struct kv_service *service, const struct rpc_caller *caller,
                               struct bytes block)
{
    return !node_stores_more(service->options.node) ||
           (quota_gate_is_on(service->quotas) &&
            quota_gate_may_measure(service->quotas, caller, block));
}

uint32_t service__rules(const struct kv_service *service)
{
    return service->guard != NULL ? service->guard->rules : 0;
}

uint64_t service__write_epoch(const struct kv_service *service)
{
    return (uint64_t)service__rules(service) << 1 | node_stores_more(service->options.node);
}

int service__reauthorize(const struct kv_service *service, struct rpc_call *call,
                         const char *method, struct blob *request)
{
    const struct rpc_guard *guard = service->guard;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    if (!auth_is_on(guard)) {
        return 0;
    }
    return guard->admit(guard->context, method, rpc_call_caller(call), blob_view(request), NULL,
                        text);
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

/* Whether the leader writes the caller into the OP_TXN_PART `op`, whose value is then in *part. */
static bool takes_user(const struct op *op, bool is_staff, struct txn_part *part)
{
    if (txn_part_of(op, part) != 0 || part->verb == TXN_RESOLVE) {
        return false;
    }
    /* Servers and administrators end the transactions of the user that they name, or of any. */
    return part->verb == TXN_PREPARE || part->verb == TXN_DECIDE || part->verb == TXN_BEGIN ||
           part->verb == TXN_RESERVE || !is_staff;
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
    bool is_identified = false;          /* once for the block, because a token must be hashed */
    bool is_staff = false;
    uint64_t user = 0;
    int error = block_open(*block, &reader);
    ASSERT(error == 0);
    for (const uint8_t *at = reader.reader.at; block_next(&reader, &op) == 0; at = reader.reader.at) {
        if (op.kind != OP_TXN_PART) {
            continue;
        }
        if (!is_identified) {
            is_identified = true;
            is_staff = auth_is_staff(service->options.auth, caller);
            user = service__user_of(service, caller);
        }
        struct txn_part part;
        if (takes_user(&op, is_staff, &part)) {
            part.user = user;
            part.yields = (part.verb == TXN_PREPARE || part.verb == TXN_RESERVE) &&
                          !auth_may_write_all(service->options.auth, caller, &op);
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
