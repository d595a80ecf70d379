/* See read_span.h.
 *
 * 1. Each replica keeps an upper bound on the log index of every key's last change
 *    (shardkv/machine/read/last_changes.h).
 * 2. A reply to Kv.Batch carries a log index that the replica has applied. A reply to gets also
 *    carries each key's bound.
 * 3. The client numbers its batches in the order of sending. For each connection, it remembers
 *    the last 32 applied indexes, each with the number of the next batch at that time.
 * 4. A get's span starts at the first batch sent after the client saw an index at or above the
 *    key's bound. It ends at the batch that answered the get.
 * 5. Gets are one read if their spans have a batch in common, or if one reply answered them all.
 *
 * The check fails if a key has changed since the client last heard from its replica, and on a
 * new connection. The replies bring the client up to date, so it reads again.
 *
 * Proof. A write or expiry takes effect when its log entry commits, and a transaction at its
 * commit point. From that point, each key that the transaction writes is locked or changed. A
 * replica does not return a locked key. Suppose that the spans overlap. Let `t` be the instant
 * at which the client sent the earliest batch that was answered. That batch is in every span,
 * and `t` is during the read. For each key:
 *
 * - The result is not newer than `t`. Before `t`, the replica reported an applied index at or
 *   above the key's bound. So the last change had committed by then. If a transaction made it,
 *   the commit point was no later.
 * - The result is not older than `t`. The get was sent at or after `t`, and is linearizable. It
 *   therefore sees every write that committed before `t`. A transaction that committed before
 *   `t` has changed the key, because the key was not locked.
 *
 * All results are thus the state at `t`. The proof uses no clock. Gets in one reply need no
 * spans, because the replica reads them at one log index.
 *
 * Log indexes may repeat after a recovery, so the client compares them only within one
 * connection. A follower read has a span, and a stale read has none. A reply has no bounds if
 * the server refuses a part of the batch; skv_snapshot then uses the snapshot protocol at once.
 * The simulation sim.MultiKeyReads checks the rule during transactions, expiries, migrations and
 * crashes. */
#include "client/router/read_span.h"

#include "base/min_max.h"
#include "base/mutant.h"

void read_overlap_add(struct read_overlap *overlap, struct read_span span)
{
    if (!overlap->has_spans) {
        *overlap = (struct read_overlap){.has_spans = true, .last_id = span.batch_id};
    }
    overlap->has_many_replies |= span.batch_id == 0 || span.batch_id != overlap->last_id;
    overlap->first_id = max_of(overlap->first_id, span.since_id != 0 ? span.since_id : UINT64_MAX);
    overlap->last_id = min_of(overlap->last_id, span.batch_id);
}

bool read_overlap_exists(const struct read_overlap *overlap)
{
    /* A replica of any version reads all gets of a batch at one log index. */
    return !overlap->has_many_replies || overlap->first_id <= overlap->last_id ||
           MUTANT(disjoint_reads_accepted);
}

void applied_history_add(struct applied_history *history, struct applied_report report)
{
    uint64_t newest = (history->count + APPLIED_HISTORY_LENGTH - 1) % APPLIED_HISTORY_LENGTH;
    if (report.index > history->reports[newest].index) {
        history->reports[history->count++ % APPLIED_HISTORY_LENGTH] = report;
    }
}

uint64_t applied_history_since(const struct applied_history *history, uint64_t index)
{
    uint64_t oldest = history->count - min_of(history->count, APPLIED_HISTORY_LENGTH);
    for (uint64_t i = oldest; i < history->count; i++) {
        const struct applied_report *report = &history->reports[i % APPLIED_HISTORY_LENGTH];
        if (report->index >= index) {
            return report->next_batch_id;
        }
    }
    return 0;
}
