/* What took long of late: a ring of SLOW_CALLS_MAX. What holds one call up often holds up a thousand, so of those that end
 * within SLOW_CALLS_SPAN_NS the slowest stands for all. Any thread. */
#ifndef SHARDKV_SERVICE_SLOW_CALLS_H
#define SHARDKV_SERVICE_SLOW_CALLS_H

#include "base/clock.h"
#include "proto/messages/messages.h"

struct slow_calls;

#define SLOW_CALLS_SPAN_NS (100 * NS_PER_MS)

struct slow_calls *slow_calls_create(void); /* gives */
void slow_calls_destroy(struct slow_calls *calls);

/* `call` has just been answered; its `ago_ms` says nothing yet. */
void slow_calls_add(struct slow_calls *calls, const struct msg_slow_call *call, uint64_t now_ns);
/* The latest first; returns how many. Without `with_keys` none has its key. */
uint32_t slow_calls_look(struct slow_calls *calls, uint64_t now_ns, bool with_keys,
                         struct msg_slow_call out[SLOW_CALLS_MAX]);

#endif
