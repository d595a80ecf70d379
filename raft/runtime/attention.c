/* What a replica's status means, in the words of people and of other rooms. Any thread; see node.h. */
#include "raft/runtime/node.h"

#include "base/assert.h"
#include "proto/instance_id.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

uint64_t node_foundation(struct node *node)
{
    struct node_status status;
    node_status(node, &status);
    return status.foundation;
}

int node_check_instance(struct node *node, uint64_t instance_id)
{
    if (instance_id == 0) {
        return 0;
    }
    struct node_status status;
    node_status(node, &status);
    uint64_t former = status.raft.membership.former;
    bool is_ancestor = former != 0 && ((instance_id ^ former) & INSTANCE_ID_LINEAGE_MASK) == 0;
    bool matches = status.foundation == 0 || instance_id == status.foundation || is_ancestor;
    return matches ? 0 : ERR_WRONG_CLUSTER;
}

uint32_t node_members_level(struct node *node)
{
    struct node_status status;
    node_status(node, &status);
    return status.raft.membership.level;
}

void node_attention_text(const struct node_status *status, char *out, size_t size)
{
    uint64_t peer = status->attention_peer;
    bool is_on_node = getenv("SHARDKV_RUN_BY_NODE") != NULL;
    const char *recover = is_on_node ? "`shardkv node recover --help`" : "`recover --help`";
    switch (status->attention) {
    case NODE_SOUND:
        snprintf(out, size, "%s", "");
        return;
    case NODE_SEEKS_FIRST_MEMBER:
        snprintf(out, size,
                 "is new and waits for replica %" PRIu64 ": start all members of --peers to "
                 "bootstrap the group",
                 peer);
        return;
    case NODE_ASKS_WHO_KNOWS:
        snprintf(out, size,
                 "is new and waits for the controllers to confirm that this group does not "
                 "already exist");
        return;
    case NODE_KNOWN_ELSEWHERE:
        snprintf(out, size,
                 "has no data, but the controllers know this group: restore a data directory, or "
                 "run 'shardctl leave --force' and join the group again");
        return;
    case NODE_PERHAPS_KNOWN:
        snprintf(out, size,
                 "has no data, but the controllers list this group: restore a data directory, "
                 "or, if the group never had data, start its replicas with --new-group");
        return;
    case NODE_HAS_NOTHING:
        snprintf(out, size,
                 "has no data, but replica %" PRIu64 " does. Wait for a leader to resynchronize "
                 "this replica; if quorum is lost, see %s%s",
                 peer, is_on_node ? "" : "the server's ", recover);
        return;
    case NODE_LIES_ASIDE:
        snprintf(
            out, size,
            "moved its corrupt data to the directory damaged-data and waits for a copy from its "
            "group; if quorum is lost, see %s",
            recover);
        return;
    case NODE_WAITS_TO_BE_ADDED:
        snprintf(out, size, "has no data and waits to be added to its group; %s",
                 is_on_node ? "if quorum is lost, see `shardkv node recover --help`"
                            : "run 'shardctl member add'");
        return;
    case NODE_CATCHES_UP:
        snprintf(out, size, "restarted with an empty disk; it votes again once it has caught up");
        return;
    case NODE_REPLACED:
        snprintf(out, size,
                 "was replaced by another disk under the same id: stop it, and remove its data "
                 "directory");
        return;
    case NODE_APPLY_STALLED:
        snprintf(out, size,
                 "has stopped applying its log: check its disk, and restart it if this persists");
        return;
    case NODE_LOST_ENTRIES:
        snprintf(out, size,
                 "has lost log entries that it had acknowledged, as after a revert to a disk "
                 "snapshot; it votes again once it has caught up. If the group has no leader, start "
                 "all its replicas, or see %s",
                 recover);
        return;
    case NODE_DIVERGED:
        snprintf(out, size,
                 "has committed entries that its leader, replica %" PRIu64 ", lacks: the other "
                 "disks were reverted. Save its data directory, which has the lost writes; then "
                 "restart it with an empty one",
                 peer);
        return;
    case NODE_SPLIT:
        snprintf(out, size,
                 "has diverged: its disk was reverted to when it was the only voter. Save its data "
                 "directory, which has any writes since the revert; then restart it with an empty "
                 "one. If the group has no leader, see %s",
                 recover);
        return;
    case NODE_BEHIND:
        snprintf(out, size,
                 "is behind: it has applied %" PRIu64 " of %" PRIu64 " log entries; if it does not "
                 "catch up, check its disk and its log",
                 status->raft.applied, status->group_commit);
        return;
    case NODE_STRANGER:
        snprintf(out, size,
                 "belongs to a different instance of this group than replica %" PRIu64 ": one of "
                 "the two data directories is obsolete",
                 peer);
        return;
    }
    UNREACHABLE();
}
