/* What was asked of this replica's keys: operations by kind and outcome, how long they took, and
 * how many each shard answered. An operation counts the same whether it came alone or in a
 * block. Any thread.
 *
 * To look at each operation of a block once more costs a busy leader some of its time, so that is
 * done only while somebody wants to know: always with --metrics, else for a while after each Status
 * that asks for it. */
#ifndef SHARDKV_SERVICE_OP_METRICS_H
#define SHARDKV_SERVICE_OP_METRICS_H

#include "base/clock.h"
#include "proto/command.h"
#include "proto/messages/messages.h"
#include "shardkv/service/metrics/hot_keys.h"

struct op_metrics;

#define OP_METRICS_WANTED_NS (60 * NS_PER_S) /* after it was asked for */

struct op_metrics *op_metrics_create(void); /* gives */
void op_metrics_destroy(struct op_metrics *metrics);

/* Counts until then; UINT64_MAX: for ever. Never less than was wanted before. */
void op_metrics_want(struct op_metrics *metrics, uint64_t until_ns);
/* For an operation or a block that has just come: when, or 0 if it is not to be counted. */
uint64_t op_metrics_begin(struct op_metrics *metrics, const struct clock *clock);
void op_metrics_add(struct op_metrics *metrics, enum op_kind kind, uint32_t shard, int error,
                    uint64_t ns);
/* Counts operations without recording a latency. */
void op_metrics_add_refused(struct op_metrics *metrics, enum op_kind kind, int error,
                            uint64_t count);
/* The key of a lone operation, for the sample of hot ones. */
void op_metrics_see_key(struct op_metrics *metrics, struct bytes key);
/* A block that was answered: with `error`, or with `results`, which are empty when all of it ended
 * well. What of it cannot be read is not counted. `map` may be NULL. */
void op_metrics_add_block(struct op_metrics *metrics, const struct shard_map *map,
                          struct bytes block, int error, struct bytes results, uint64_t ns);

/* Operations that read or wrote the shard's rows, or found that there was nothing to do. */
uint64_t op_metrics_of_shard(const struct op_metrics *metrics, uint32_t shard);
struct hot_keys *op_metrics_hot_keys(struct op_metrics *metrics);
/* All kinds together, with the latency of successful operations only; `clock_ns` is left alone. */
void op_metrics_sum(const struct op_metrics *metrics, struct msg_operation_counts *out);
void op_metrics_text(const struct op_metrics *metrics, struct buf *out);

#endif
