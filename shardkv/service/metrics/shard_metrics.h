/* The shards of this replica, as metrics: in which state they are, how much they hold, what they
 * answered. */
#ifndef SHARDKV_SERVICE_SHARD_METRICS_H
#define SHARDKV_SERVICE_SHARD_METRICS_H

#include "base/clock.h"
#include "shardkv/machine/kv_machine.h"
#include "shardkv/service/metrics/op_metrics.h"

struct shard_metrics;

/* To estimate the shards' sizes costs some microseconds each, so it is done this often at most. */
#define SHARD_SIZES_EVERY_NS (30 * NS_PER_S)

/* gives */
struct shard_metrics *shard_metrics_create(struct kv_machine *machine, const struct op_metrics *ops,
                                           const struct clock *clock);
void shard_metrics_destroy(struct shard_metrics *metrics); /* NULL is fine */
/* One thread. */
void shard_metrics_text(struct shard_metrics *metrics, struct buf *out);

#endif
