/* Slows the FINISH commands of large transactions while a watcher lags.
 *
 * At full speed, a large transaction can push its own changes out of the change log before a watcher
 * such as `backup --follow` has read them. The limit is a fixed rate, so a stuck watcher cannot stop
 * a commit. It only affects when commands enter the log. Any thread; times are log times. */
#ifndef SHARDKV_SERVICE_FINISH_PACE_H
#define SHARDKV_SERVICE_FINISH_PACE_H

#include "proto/command.h"

#include <stdatomic.h>

enum { FINISH_PACE_BYTES_PER_MS = 8 * 1024, FINISH_PACE_WAIT_MS_MAX = 1000 };

struct finish_pace { /* zeroed at first */
    _Atomic uint64_t finished_bytes;
    _Atomic uint64_t until_ms;
};

/* `finished_bytes`: kv_machine_finished_bytes. Returns whether FINISH has to wait now. */
bool finish_pace_update(struct finish_pace *pace, uint64_t finished_bytes, bool watcher_lags,
                        uint64_t now_ms);
/* Whether `op` is to be refused with BUSY. One that has waited for long is not. */
bool finish_pace_pauses(const struct finish_pace *pace, const struct op *op, uint64_t now_ms,
                        uint64_t age_ms);

#endif
