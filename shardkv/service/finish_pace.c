/* See finish_pace.h. Two threads that update at once may lose one's wait, which is harmless.
 *
 * The rate limit is at least 4 MiB/s. A leader that finishes for a failed client is limited too,
 * and sends at most one chunk every 40 ms. A journal reader reports its position ten times a
 * second. */
#include "shardkv/service/finish_pace.h"

#include "proto/transaction.h"

enum { HISTORY_LASTS_MS = 2000 };

bool finish_pace_update(struct finish_pace *pace, struct finish_progress progress)
{
    uint64_t before = atomic_exchange(&pace->finished_bytes, progress.finished_bytes);
    uint64_t bytes = progress.finished_bytes > before ? progress.finished_bytes - before : 0;
    uint64_t bytes_per_ms = progress.history_bytes / HISTORY_LASTS_MS;
    if (bytes_per_ms < FINISH_PACE_BYTES_PER_MS_MIN) {
        bytes_per_ms = FINISH_PACE_BYTES_PER_MS_MIN;
    }
    uint64_t due_ms = atomic_load(&pace->due_ms);
    uint64_t wait_ms = due_ms > progress.now_ms ? due_ms - progress.now_ms : 0;
    wait_ms = progress.history_bytes == 0 ? 0 : wait_ms + bytes / bytes_per_ms;
    wait_ms = wait_ms < FINISH_PACE_WAIT_MS_MAX ? wait_ms : FINISH_PACE_WAIT_MS_MAX;
    atomic_store(&pace->due_ms, progress.now_ms + wait_ms);
    bool journal_lags = progress.journal_lags && progress.history_bytes != 0;
    atomic_store(&pace->journal_lags, journal_lags);
    return journal_lags || wait_ms > FINISH_PACE_BURST_MS;
}

bool finish_pace_pauses(const struct finish_pace *pace, const struct op *op, uint64_t now_ms,
                        uint64_t age_ms)
{
    struct txn_part part;
    if (op->options != OP_OPTION_LARGE_TXN) {
        return false;
    }
    bool too_fast = now_ms + FINISH_PACE_BURST_MS < atomic_load(&pace->due_ms) &&
                    age_ms <= FINISH_PACE_WAIT_MS_MAX;
    return (too_fast || atomic_load(&pace->journal_lags)) && txn_part_read(op->value, &part) == 0 &&
           part.large && part.verb == TXN_FINISH;
}
