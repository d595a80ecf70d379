/* Limits the rate of the FINISH commands of large transactions while the group keeps changes.
 *
 * At full speed, a large transaction can push its own changes out of the change log before a watcher
 * has read them. So FINISH waits while a journal lags (watch/journal_readers.h). Other watchers do not
 * report their progress, and neither does a journal that has yet to find a new leader. For them the
 * rate is limited to half of the change log per second. Both only affect when commands enter the log.
 * Any thread; times are log times. */
#ifndef SHARDKV_SERVICE_FINISH_PACE_H
#define SHARDKV_SERVICE_FINISH_PACE_H

#include "proto/command.h"

#include <stdatomic.h>

enum {
    FINISH_PACE_BYTES_PER_MS_MIN = 4 * 1024,
    FINISH_PACE_BURST_MS = 250, /* what takes this long at the rate is not delayed */
    FINISH_PACE_WAIT_MS_MAX = 2000,
};

struct finish_pace { /* zeroed at first */
    _Atomic uint64_t finished_bytes;
    _Atomic uint64_t due_ms; /* when those are due at the rate */
    atomic_bool journal_lags;
};

struct finish_progress {
    uint64_t finished_bytes; /* kv_machine_finished_bytes */
    uint64_t history_bytes;  /* the change log's capacity; 0: no changes are kept */
    uint64_t now_ms;
    bool journal_lags; /* key_watch_journal_lags */
};

/* Returns whether FINISH has to wait now. */
bool finish_pace_update(struct finish_pace *pace, struct finish_progress progress);
/* Whether `op` is to be refused with BUSY. One that has waited for long is exempt from the rate. */
bool finish_pace_pauses(const struct finish_pace *pace, const struct op *op, uint64_t now_ms,
                        uint64_t age_ms);

#endif
