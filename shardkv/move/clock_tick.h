/* Decides when the leader of an idle group writes the log time to the log. Pure: no threads, clock or I/O.
 *
 * Log time survives a restart of all replicas only in log entries (raft/replica/replica_commands.c). The time since the
 * last entry is lost, and extends every TTL by as much. So while the group has expiring keys, the leader proposes a
 * tick whenever the log has been idle for one interval. A group without expiring keys writes no ticks.
 *
 * The interval is 1/CLOCK_TICK_SHARE of the time for which this replica has been the leader, within the bounds below.
 * That keeps the sum of the losses small in a group that restarts again and again. */
#ifndef SHARDKV_MOVE_CLOCK_TICK_H
#define SHARDKV_MOVE_CLOCK_TICK_H

#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/kv_machine.h"

enum { CLOCK_TICK_MIN_MS = 20, CLOCK_TICK_MAX_MS = 500, CLOCK_TICK_SHARE = 100 };

/* Zeroed at first, and whenever the replica is not the leader. All times are log time. */
struct clock_tick {
    bool leads;
    uint64_t leader_since_ms;
    uint64_t proposed_ms; /* the last tick */
    uint64_t checked_ms;  /* the last tick that checked a shard */
    uint32_t shard;       /* which that was */
};

/* `applied_ms` is the time of the newest applied command. Returns 0 if the caller must propose *command now; else the
 * milliseconds until it should ask again, or UINT64_MAX: not before the table changes. */
uint64_t clock_tick_next(struct clock_tick *tick, const struct kv_table *table, uint64_t now_ms,
                         uint64_t applied_ms, struct kv_command *command);

#endif
