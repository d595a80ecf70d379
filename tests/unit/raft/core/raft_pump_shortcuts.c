/* What tests say most, in terms of raft_pump.c: elect, commit, wait, look, compact. See
 * raft_pump.h. */
#include "unit/raft/core/raft_pump.h"

struct raft_status pump_status(const struct pump *pump, uint64_t id)
{
    struct raft_status status;
    raft_core_status(pump->nodes[id].core, &status);
    return status;
}

size_t pump_voter_count(const struct pump *pump, uint64_t id)
{
    struct raft_status status = pump_status(pump, id);
    return raft_membership_voter_count(&status.membership);
}

struct raft_progress pump_progress(const struct pump *pump, uint64_t leader, uint64_t id)
{
    struct raft_progress rows[RAFT_MEMBERS_MAX];
    size_t count = raft_core_progress(pump->nodes[leader].core, rows);
    for (size_t i = 0; i < count; i++) {
        if (rows[i].id == id) {
            return rows[i];
        }
    }
    fail_msg("replica %u has no progress of %u", (unsigned)leader, (unsigned)id);
    return rows[0];
}

void pump_elect(struct pump *pump, uint64_t id)
{
    for (size_t i = 0; i < 100 && pump_status(pump, id).state != RAFT_LEADER; i++) {
        pump_tick(pump, id);
        pump_settle(pump);
    }
    assert_int_equal(pump_status(pump, id).state, RAFT_LEADER);
}

uint64_t pump_wait_leader(struct pump *pump)
{
    for (size_t i = 0; i < 500; i++) {
        pump_tick_all(pump, 1);
        for (uint64_t id = 1; id <= PUMP_NODES_MAX; id++) {
            if (pump->nodes[id].core != NULL && pump_status(pump, id).read_ready) {
                size_t followers = 0;
                size_t voters = pump_voter_count(pump, id);
                for (uint64_t other = 1; other <= PUMP_NODES_MAX; other++) {
                    followers += pump->nodes[other].core != NULL &&
                                 pump_status(pump, other).leader == id &&
                                 pump_status(pump, other).term == pump_status(pump, id).term;
                }
                if (followers > voters / 2) {
                    return id;
                }
            }
        }
    }
    fail_msg("no leader after 500 ticks");
    return 0;
}

struct raft_position pump_propose(struct pump *pump, uint64_t id, const char *text)
{
    struct blob *owner = blob_copy(bytes_of_string(text));
    struct raft_position position;
    assert_int_equal(raft_core_propose(pump->nodes[id].core, blob_view(owner), owner, &position),
                     0);
    blob_unref(owner);
    pump_collect(pump, id);
    return position;
}

struct raft_position pump_commit(struct pump *pump, uint64_t id, const char *text)
{
    struct raft_position position = pump_propose(pump, id, text);
    pump_settle(pump);
    assert_true(pump->nodes[id].applied >= position.index);
    return position;
}

struct raft_snapshot pump_snapshot(struct pump *pump, uint64_t id, uint64_t snapshot_id,
                                   uint64_t size)
{
    struct pump_node *node = &pump->nodes[id];
    struct raft_snapshot *snapshot = &node->offered;
    snapshot->position = pump->truth[node->applied];
    assert_true(raft_core_membership_at(node->core, node->applied, &snapshot->membership));
    snapshot->size_bytes = size;
    snapshot->id = snapshot_id;
    raft_core_snapshot_made(node->core, snapshot);
    raft_core_check(node->core);
    return *snapshot;
}

void pump_compact(struct pump *pump, uint64_t id, uint64_t index)
{
    struct pump_node *node = &pump->nodes[id];
    raft_core_compact(node->core, index, 0);
    raft_core_check(node->core);
    struct raft_position start = pump_status(pump, id).log_start;
    uint64_t base = node->snapshot.position.index;
    if (start.index <= base) {
        return;
    }
    size_t gone = (size_t)(start.index - base);
    assert_true(gone <= node->log_count);
    for (size_t i = 0; i < gone; i++) {
        blob_unref(node->log[i].owner);
    }
    node->log_count -= gone;
    memmove(node->log, node->log + gone, node->log_count * sizeof(node->log[0]));
    node->snapshot.position = start;
    assert_true(raft_core_membership_at(node->core, start.index, &node->snapshot.membership));
}
