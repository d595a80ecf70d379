/* Feature levels: which log commands and stored formats a group may write.
 *
 * Every replica announces the level of its release. The group's level is stored in its membership.
 * It is the level of the oldest member when the upgrade is finalized, and it never decreases. A
 * leader writes only what that level allows, so every member can apply every entry.
 *
 * A leader serves only at NODE_LEVEL_OLDEST_SERVED or later, and first raises a lower level
 * (raft/replica/legacy/). Lower levels remain in stored data, and in groups that a server of 0.4.0
 * leads. A peer that announces a lower level is refused.
 *
 * There is one level per release. Gate every new command, operation and stored format on the level
 * of the release under development. The first such change after a release adds the next number.
 * The numbers appear on the wire, on disk and in JSON, so they never change.
 *
 * No release announces the levels 1 to 8. Do not reuse them. Builds between releases need not be
 * compatible with each other. A group of 0.1.0 gets its instance ID when it is finalized. */
#ifndef PROTO_NODE_LEVEL_H
#define PROTO_NODE_LEVEL_H

enum node_level {
    NODE_LEVEL_V0_1 = 0,
    /* Group instance IDs, scrub, TTLs, watches, transactions, live migration, bulk load, and
     * CONFIG_LEVEL_V0_2 for controllers. */
    NODE_LEVEL_V0_2 = 9,
    /* Cluster snapshots, key samples, version floors, and shards that migrate with their clock and
     * change history. Increment, and operations with options. */
    NODE_LEVEL_V0_3 = 10,
    /* Large transactions, and log entries with precise times. */
    NODE_LEVEL_V0_4 = 11,
    /* Only gateways and restores write the gateways' rows. Storage quotas use allowances.
     * FINISH reports and records only the version of its own part. */
    NODE_LEVEL_V0_5 = 12,
    NODE_LEVEL_OLDEST_SERVED = NODE_LEVEL_V0_4,
    NODE_LEVEL_NEWEST = NODE_LEVEL_V0_5,
};

#endif
