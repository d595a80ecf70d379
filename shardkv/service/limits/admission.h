/* Shares the Raft log and the apply thread among accounts (base/limits/budget.h).
 *
 * Both serve requests in their order of arrival. So each account may have only a *window* of writes,
 * and one of reads, in flight there. Its further requests wait here, in order. The window is narrow
 * while several users are active, and otherwise wide. It always admits one request.
 *
 * A write is checked when it leaves the queue, because permissions, quotas and pauses may change while
 * it waits. Writes that have waited are checked on a worker, so that the apply thread is not delayed.
 *
 * The cost of a read is known only afterward. An account that has used a *slice* of the apply thread
 * while another has requests therefore yields: its remaining reads start again.
 *
 * A small write can be costly too, if it reads a large value. The state machine reports that cost,
 * which then counts for each of the account's writes in flight. If it cuts a block (cut_block.h),
 * the request waits here again for each further part.
 *
 * A single large write cannot be divided, and delays everyone. While several users are active, its
 * account then *backs off* for as long as the write took, which also lets the store flush it.
 *
 * Requests of ACCOUNT_CLUSTER never wait. The caller charges a request's memory. Any thread. */
#ifndef SHARDKV_SERVICE_LIMITS_ADMISSION_H
#define SHARDKV_SERVICE_LIMITS_ADMISSION_H

#include "base/threads/worker.h"
#include "shardkv/machine/kv_machine.h"
#include "shardkv/service/deferral.h"

struct admission;

struct admission_request {
    uint64_t account;
    struct bytes payload; /* borrowed until the last callback, as is `owner` */
    struct blob *owner;
    uint32_t operation_count;
    void *context;
    /* Called just before each start. It may replace `payload` and `owner`. False: it has answered the
     * request, and no other callback runs. */
    bool (*check)(struct admission_request *request);
    /* Replaces `check` before each further part of a cut block, which has been counted already.
     * False: its remaining operations get ERR_BUSY, and their retries are checked. */
    bool (*may_continue)(void *context);
    bool check_reads_disk; /* of a write: check it on the worker even if it need not wait */

    /* A write, as for node_propose: */
    node_done_fn done;

    /* Or a read, as for kv_machine_read_soon. Returns the number of bytes that it has read. */
    size_t (*serve)(void *context, int error);
    bool any_role; /* as for node_read_any */
    uint32_t staleness_ms;
};

/* gives. `rpc` is for a timer; NULL: no account backs off. */
struct admission *admission_create(struct node *node, struct kv_machine *machine,
                                   struct deferral *deferral, struct worker *worker,
                                   struct rpc *rpc);
/* From now on, a request fails with ERR_SHUTDOWN instead of starting, and the worker gets no new job. */
void admission_stop(struct admission *admission);
/* Every request must have ended. */
void admission_destroy(struct admission *admission);

/* `done` or `serve` runs exactly once, unless `check` answers. With an error, it may run before this returns. */
void admission_submit(struct admission *admission, const struct admission_request *request);
/* Whether another user has sent the latest request, or a recent one. */
bool admission_is_shared(struct admission *admission, uint64_t account);

#endif
