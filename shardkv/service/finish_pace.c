/* See finish_pace.h. Two threads that update at once may lose one's wait, which is harmless. */
#include "shardkv/service/finish_pace.h"

#include "proto/transaction.h"

bool finish_pace_update(struct finish_pace *pace, uint64_t finished_bytes, bool watcher_lags,
                        uint64_t now_ms)
{
    uint64_t before = atomic_exchange(&pace->finished_bytes, finished_bytes);
    uint64_t until_ms = atomic_load(&pace->until_ms);
    uint64_t wait_ms = until_ms > now_ms ? until_ms - now_ms : 0;
    wait_ms += finished_bytes > before ? (finished_bytes - before) / FINISH_PACE_BYTES_PER_MS : 0;
    wait_ms = wait_ms < FINISH_PACE_WAIT_MS_MAX ? wait_ms : FINISH_PACE_WAIT_MS_MAX;
    atomic_store(&pace->until_ms, watcher_lags ? now_ms + wait_ms : 0);
    return watcher_lags && wait_ms > 0;
}

bool finish_pace_pauses(const struct finish_pace *pace, const struct op *op, uint64_t now_ms,
                        uint64_t age_ms)
{
    struct txn_part part;
    return op->options == OP_OPTION_LARGE_TXN && now_ms < atomic_load(&pace->until_ms) &&
           age_ms <= FINISH_PACE_WAIT_MS_MAX && txn_part_read(op->value, &part) == 0 &&
           part.verb == TXN_FINISH;
}
