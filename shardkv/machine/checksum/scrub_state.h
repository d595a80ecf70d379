/* The scrub: the replicas of a group compare what each has on its own disk, shard by shard. This is what
 * the group's log says of it, the same on every replica; the value of `ms`. Pure data.
 *
 *   a MARK is applied        each replica holds on to the shard's rows as they are at that very entry of the
 *                            log, and counts them in the background (kv_scrub.c)
 *   the leader asks all      comparison.h
 *   a JUDGE is applied       which replicas differ from the majority; the next shard's turn */
#ifndef SHARDKV_MACHINE_SCRUB_STATE_H
#define SHARDKV_MACHINE_SCRUB_STATE_H

#include "base/error.h"
#include "proto/limits.h"
#include "shardkv/machine/checksum/kv_sums.h"

struct scrub_difference {
    uint32_t shard;
    uint64_t replica_id;
};

struct scrub_state {
    /* unix time at which the newest round began, and its name; 0: there was none */
    uint64_t round_ms;
    uint64_t finished_ms; /* when one last got to its end; 0: never */
    bool running;
    uint32_t next_shard; /* of a running round: those before it are done */
    uint64_t mark_index; /* the mark that waits for its judgement; 0: none does */
    uint32_t mark_shard;
    /* the shard's record as it was there: the config since which it has its state, */
    uint64_t mark_number;
    uint64_t mark_version; /* and its newest version */
    uint32_t difference_count;
    struct scrub_difference differences[SCRUB_DIFFERENCES_MAX]; /* found and not healed yet */
    bool samples_enabled; /* since KV_COMMAND_SAMPLE_ENABLE: kv_sample.c */
};

void scrub_state_encode(const struct scrub_state *state, struct buf *out);
int scrub_state_decode(struct bytes bytes, struct scrub_state *out) MUST_USE; /* ERR_CORRUPT */
bool scrub_state_differs(const struct scrub_state *state, uint32_t shard, uint64_t replica_id);
/* From now on `replica_ids` are those that differ in this shard. What has no room is left out. */
void scrub_state_set_differences(struct scrub_state *state, uint32_t shard,
                                 const uint64_t *replica_ids, uint32_t count);

/* What most replicas had of a shard's keys when they were last compared; the value of `mv<shard>`. While the
 * shard's newest version is `version` under the same config, it must have exactly these rows. */
struct agreed_rows {
    uint64_t number; /* config since which the shard had its state */
    uint64_t version;
    struct kv_sums keys; /* checksum: of proto/row_sum.h */
};
void agreed_rows_encode(const struct agreed_rows *agreed, struct buf *out);
int agreed_rows_decode(struct bytes bytes, struct agreed_rows *out) MUST_USE; /* ERR_CORRUPT */

#endif
