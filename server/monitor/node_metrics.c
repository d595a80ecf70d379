/* See node_metrics.h. */
#include "server/monitor/node_metrics.h"

#include "base/metrics.h"

#include <inttypes.h>
#include <stdio.h>

#define FOLLOWER_LAG "shardkv_raft_follower_lag_entries"
enum { LABEL_BYTES = 96 };

static void followers_text(const struct node_status *status, const char *group, struct buf *out)
{
    metrics_head(out, FOLLOWER_LAG, METRIC_GAUGE,
                 "log entries that a follower has not yet persisted; reported by the leader");
    for (size_t i = 0; i < status->progress_count; i++) {
        const struct raft_progress *progress = &status->progress[i];
        uint64_t last = status->raft.last.index;
        if (progress->id == status->raft.id) {
            continue;
        }
        char labels[LABEL_BYTES];
        (void)snprintf(labels, sizeof(labels), "%s,replica=\"%" PRIu64 "\"", group, progress->id);
        metrics_line(out, FOLLOWER_LAG, labels,
                     last > progress->match ? (double)(last - progress->match) : 0);
    }
}

void node_metrics_text(struct node *node, uint64_t group_id, struct buf *out)
{
    struct node_status status;
    node_status(node, &status);
    const struct raft_status *raft = &status.raft;
    char group[LABEL_BYTES / 2];
    (void)snprintf(group, sizeof(group), "group=\"%" PRIu64 "\"", group_id);
    const struct {
        const char *name;
        const char *help;
        uint64_t value;
    } gauges[] = {
        {"shardkv_raft_is_leader", "1 on the replica that leads its group",
         status.role == NODE_LEADER},
        {"shardkv_raft_has_leader", "1 while this replica knows a leader",
         status.leader_address[0] != '\0'},
        {"shardkv_raft_is_sound",
         "0 while this replica needs attention; see shardctl status",
         status.attention == NODE_SOUND},
        {"shardkv_raft_term", "current Raft term", raft->term},
        {"shardkv_raft_last_index", "index of the last log entry", raft->last.index},
        {"shardkv_raft_commit_index", "index of the last committed entry", raft->commit},
        {"shardkv_raft_applied_index", "index of the last applied entry", raft->applied},
        {"shardkv_raft_commit_lag_entries", "log entries that are not yet committed",
         raft->last.index > raft->commit ? raft->last.index - raft->commit : 0},
        {"shardkv_raft_apply_lag_entries", "committed entries that are not applied yet",
         raft->commit > raft->applied ? raft->commit - raft->applied : 0},
        {"shardkv_raft_log_bytes", "size of the Raft log on disk", status.log_bytes},
        {"shardkv_raft_members", "replicas in the group, including learners",
         raft->membership.count},
    };
    for (size_t i = 0; i < sizeof(gauges) / sizeof(gauges[0]); i++) {
        metrics_head(out, gauges[i].name, METRIC_GAUGE, gauges[i].help);
        metrics_line(out, gauges[i].name, group, (double)gauges[i].value);
    }
    followers_text(&status, group, out);
}
