/* Counts a gateway's keys once from the index (key_index.h), and builds the parts that it lacks.
 * Start it after a ReadIndex. Threads: any but the apply thread. */
#ifndef SHARDKV_MACHINE_COUNT_KV_COUNT_H
#define SHARDKV_MACHINE_COUNT_KV_COUNT_H

#include "proto/keys/key_counts.h"
#include "shardkv/machine/kv_machine.h"

struct kv_count;

struct kv_count_options {
    const struct key_counting *counting;
    /* The request has been checked. Its bytes are borrowed until the count is destroyed. */
    struct key_count_query query;
    struct bytes shards; /* a bitmap of those to count */
    uint64_t map_version;
    uint64_t started_ms;
    uint32_t readable; /* the requested databases that the caller may read */
    uint64_t account;
    uint64_t random;
    uint64_t log_time_ms;
    uint64_t unix_ms; /* by this server's clock */
    size_t index_bytes_max;
};
struct kv_count *kv_count_create(struct kv_machine *machine,
                                 const struct kv_count_options *options); /* gives */
void kv_count_destroy(struct kv_count *count);                            /* NULL is fine */

struct kv_count_progress {
    struct key_counts counts;
    struct bytes shards; /* a bitmap of those counted; it points into the count */
    uint64_t started_ms;
    bool is_building; /* false: the result is complete */
};
/* Does about a millisecond of work. Returns the errors of kv_machine_scan. */
int kv_count_step(struct kv_count *count, struct kv_count_progress *out) MUST_USE;

/* Call after the response is sent, until *is_done or an error. Each call does a step of the rebuilds
 * that the count has begun without waiting for them, unless another count is already doing that. */
int kv_count_refresh(struct kv_count *count, bool *is_done) MUST_USE;

#endif
