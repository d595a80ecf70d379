/* A watch whose owner must grant its memory. If a change is refused, its shard pauses, and the leader's
 * change log keeps the change. */
#ifndef CLIENT_WATCH_MEMORY_H
#define CLIENT_WATCH_MEMORY_H

#include "client/shardkv.h"
#include "proto/redis/row_keys.h"

#include <stdbool.h>

/* Sets the total that the watch may hold; a reduction must succeed. The first call is for the idle
 * watch. `context` is the options' `ready_context`. Calls never overlap, and must not use the library. */
typedef bool (*watch_reserve_fn)(void *context, uint64_t bytes);

/* As watch_start. SKV_BUSY: the first reservation was refused. */
int watch_start_bounded(struct skv_client *client, const struct skv_watch_options *given,
                        watch_reserve_fn reserve, struct skv_watch **out, char *why,
                        size_t why_size);
/* The same with a filter. */
int watch_start_filtered(struct skv_client *client, const struct skv_watch_options *given,
                         watch_reserve_fn reserve, enum watch_filter filter, struct skv_watch **out,
                         char *why, size_t why_size);
/* Frees the last change of skv_watch_next, returns unused memory, and resumes the paused shards whose
 * memory is now granted. While one is paused, skv_watch_next reports SKV_UNAVAILABLE. */
void watch_adjust_memory(struct skv_watch *watch);

#endif
