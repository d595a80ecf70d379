/* What a follower read or a stale read must check beyond its read index. Shard ownership and
 * transaction locks need nothing here, because they are part of the replicated state.
 *
 * A follower refuses keys that are about to expire, rate-limited gets, and reads during which
 * the access rules changed. The client accepts only values and NOT_FOUND from it, and otherwise
 * asks the leader. Requests that do not allow follower reads get NOT_LEADER. */
#include "shardkv/service/service_internal.h"

#include "base/metrics.h"
#include "shardkv/store/store_failure.h"

METRIC(follower_read_count, COUNTER, "gets that this replica looked up as a follower")

/* Limits how long a partitioned replica serves reads under access rules that may have changed. */
enum { STALENESS_MS_MAX = 10000 };

struct replica_read service__replica_read(const struct kv_service *service,
                                          const struct msg_batch_request *request)
{
    uint32_t staleness_ms = request->max_staleness_ms;
    return (struct replica_read){
        .allowed = request->reads && (request->follower_read || staleness_ms != 0),
        .staleness_ms = staleness_ms < STALENESS_MS_MAX ? staleness_ms : STALENESS_MS_MAX,
        .rules = service__rules(service),
    };
}

int service__replica_admit(struct kv_service *service, const struct replica_read *read,
                           const struct rpc_caller *caller, struct bytes block)
{
    if (read->staleness_ms == 0 && node_is_leader(service->options.node)) {
        return ERR_WRONG_REPLICA;
    }
    /* Only the leader has the group's share of a rate limit. It also refuses these, so that a get
     * that falls back is not charged twice. */
    bool limited =
        quota_gate_is_on(service->quotas) && quota_gate_limits_rate(service->quotas, caller, block);
    return limited ? ERR_NOT_LEADER : 0;
}

int service__replica_serve(struct kv_service *service, const struct replica_read *read,
                           struct bytes block, struct buf *answer)
{
    if (read->rules != service__rules(service)) {
        return ERR_NOT_LEADER; /* newer rules arrived with the data that the read waited for */
    }
    /* The leader's log time came with the read index. Ours is behind it by no more than that
     * reply's delay, plus the drift since then. */
    uint64_t horizon_ms =
        node_log_time(service->options.node) + NODE_READ_INDEX_TIMEOUT_MS + read->staleness_ms / 10;
    struct block_reader reader;
    if (!node_is_leader(service->options.node) && block_open(block, &reader) == 0) {
        metric_add(&follower_read_count, reader.header.count);
    }
    return store_failure_stop(
        kv_machine_read_before(service->options.machine, block, horizon_ms, answer), "get");
}
