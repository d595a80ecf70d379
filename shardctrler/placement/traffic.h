/* Turns the operation counters of replicas into the report's `samples` and `hot_shards`
 * (docs/reference/cluster-report.md). One thread. */
#ifndef SHARDCTRLER_PLACEMENT_TRAFFIC_H
#define SHARDCTRLER_PLACEMENT_TRAFFIC_H

#include "cluster/placement/plan.h"
#include "proto/messages/messages.h"

#include <jansson.h>

/* Operations per second. The arrays are by latency bucket (OperationTimes of shardkv.proto). */
struct traffic {
    double reads[OPERATION_TIMES_COUNT];
    double writes[OPERATION_TIMES_COUNT];
    double failed;
};

struct shard_traffic {
    uint32_t shard;
    uint64_t count;
    double per_s;
};

/* One replica's rates in the last interval, and its counters at the end of it. Zeroed: empty. */
struct traffic_meter {
    struct msg_operation_counts counts;
    struct traffic rates;
    struct shard_traffic *shards; /* ascending */
    uint32_t shard_count;
};

/* Ignores a status that follows the previous one too closely for a steady rate. */
void traffic_meter_update(struct traffic_meter *meter, const struct msg_status_response *status);
bool traffic_meter_is_idle(const struct traffic_meter *meter);
void traffic_meter_deinit(struct traffic_meter *meter); /* leaves it empty */

struct traffic_sample {
    uint64_t at_ms;
    struct traffic rates;
};

/* The sums of all replicas. Zeroed: empty. */
struct traffic_history {
    ARRAY(struct traffic_sample) samples; /* oldest first */
    ARRAY(double) shard_rates;            /* of the newest sample, by shard */
};

/* Starts a sample, to which traffic_history_add then adds each replica. */
void traffic_history_begin(struct traffic_history *history, uint64_t at_ms);
void traffic_history_add(struct traffic_history *history, const struct traffic_meter *meter);
/* Sets `samples` and `hot_shards` in `report`. */
void traffic_history_report(const struct traffic_history *history, const struct config *config,
                            json_t *report);
void traffic_history_deinit(struct traffic_history *history);

#endif
