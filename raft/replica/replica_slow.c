/* Entries that take long, and where their time went. An entry is stamped four times on the loop, and once when it is
 * applied; all of it costs five looks at the clock, however many commands it has. */
#include "raft/replica/replica_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "proto/messages/messages.h"

#include <inttypes.h>
#include <stdio.h>

#define TOLD_INTERVAL_NS (100 * NS_PER_MS)

enum { TEXT_BYTES = 160 };
/* Of the entry whose waiters are answered. */
static _Thread_local char slow_text[TEXT_BYTES];
static _Thread_local struct msg_slow_parts slow_parts;
static _Thread_local uint64_t slow_took_ms;

const char *node_slow_text(void)
{
    return slow_text[0] == '\0' ? NULL : slow_text;
}

uint64_t node_slow_parts(struct msg_slow_parts *out)
{
    ASSERT(slow_text[0] != '\0');
    *out = slow_parts;
    return slow_took_ms;
}

void replica__entries_stamp(struct replica *replica)
{
    uint64_t now_ns = 0;
    for (struct entry_waiter *waiter = replica->waiters; waiter != NULL; waiter = waiter->next) {
        bool durable = waiter->position.index <= replica->status.durable;
        bool committed = waiter->position.index <= replica->commit;
        if (!durable && !committed) {
            return;
        }
        now_ns = now_ns != 0 ? now_ns : clock_now_ns(replica->env.clock);
        if (durable && waiter->durable_ns == 0) {
            waiter->durable_ns = replica->durable_ns != 0 ? replica->durable_ns : now_ns;
        }
        waiter->committed_ns =
            committed && waiter->committed_ns == 0 ? now_ns : waiter->committed_ns;
    }
}

static uint64_t ms_between(uint64_t from_ns, uint64_t to_ns)
{
    return to_ns > from_ns ? (to_ns - from_ns) / NS_PER_MS : 0;
}

/* One thread at a time applies, so nothing is lost between the two steps. */
static void count_wait(struct replica *replica, uint64_t took_ns)
{
    uint64_t count = atomic_load_explicit(&replica->waits_count, memory_order_relaxed);
    uint64_t total_ns = atomic_load_explicit(&replica->waits_total_ns, memory_order_relaxed);
    atomic_store_explicit(&replica->waits_total_ns, total_ns + took_ns, memory_order_relaxed);
    atomic_store_explicit(&replica->waits_count, count + 1, memory_order_release);
}

struct node_waits replica_waits(const struct replica *replica)
{
    uint64_t count = atomic_load_explicit(&replica->waits_count, memory_order_acquire);
    return (struct node_waits){
        .count = count,
        .total_ns = atomic_load_explicit(&replica->waits_total_ns, memory_order_relaxed)};
}

void replica__entry_applied(struct replica *replica, const struct entry_waiter *waiter)
{
    slow_text[0] = '\0';
    if (waiter->came_ns == 0) {
        return;
    }
    uint64_t now_ns = clock_now_ns(replica->env.clock);
    if (waiter->bytes < NODE_LARGE_ENTRY_BYTES) {
        count_wait(replica, now_ns - waiter->came_ns);
    }
    uint64_t slow_ns = replica->options.slow_ns;
    if (slow_ns == 0 || now_ns - waiter->came_ns < slow_ns) {
        return;
    }
    uint64_t ready_ns =
        waiter->durable_ns > waiter->committed_ns ? waiter->durable_ns : waiter->committed_ns;
    slow_took_ms = ms_between(waiter->came_ns, now_ns);
    slow_parts = (struct msg_slow_parts){
        .gathered_ms = ms_between(waiter->came_ns, waiter->proposed_ns),
        .own_disk_ms = ms_between(waiter->proposed_ns, waiter->durable_ns),
        .majority_ms = ms_between(waiter->proposed_ns, waiter->committed_ns),
        .apply_ms = ms_between(ready_ns, now_ns),
    };
    (void)snprintf(slow_text, sizeof(slow_text),
                   "gathered_ms=%" PRIu64 " own_disk_ms=%" PRIu64 " majority_ms=%" PRIu64
                   " apply_ms=%" PRIu64,
                   slow_parts.gathered_ms, slow_parts.own_disk_ms, slow_parts.majority_ms,
                   slow_parts.apply_ms);
    if (log_rate_limit(&replica->apply.slow_told_ns, now_ns, TOLD_INTERVAL_NS)) {
        log_event(LOG_WARN, "write.slow",
                  "group=%" PRIu64 " replica=%" PRIu64 " index=%" PRIu64
                  " commands=%u took_ms=%" PRIu64 " %s",
                  replica->options.group_id, replica->options.replica_id, waiter->position.index,
                  waiter->count, slow_took_ms, slow_text);
    }
}

void replica__entry_answered(void)
{
    slow_text[0] = '\0';
}
