/* Backpressure from `backup --follow` on large transactions.
 *
 * A journal reader is a watch stream that reports how far its client has read (WatchKeysRequest.progress).
 * It lags while it has not read everything before the newest quarter of the change log. FINISH waits
 * while a reader lags (finish_pace.h), so a large transaction cannot evict changes that a journal
 * needs. The other three quarters absorb commands in flight and other clients' writes.
 *
 * The wait is bounded. A reader that has lagged for JOURNAL_PATIENCE_MS is ignored until it has caught
 * up. A reader outlives its stream by the same time, because the connection to a frozen process breaks
 * after a few seconds, possibly before it lags. Its ID identifies it on the next stream. No change is
 * kept longer for a reader.
 *
 * A reader can claim any ID and position, so the group also has one budget for all waits. It starts at
 * JOURNAL_PATIENCE_MS, which is also its maximum. Time counts against it from a lag until the next
 * FINISH is applied, and only applied bytes refill it. So no reports can stall FINISH for longer than
 * JOURNAL_PATIENCE_MS, or keep it below JOURNAL_BYTES_PER_MS_MIN.
 *
 * Any thread. Places are those of change_log.h, and times are log times. */
#ifndef SHARDKV_SERVICE_JOURNAL_READERS_H
#define SHARDKV_SERVICE_JOURNAL_READERS_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

enum {
    JOURNAL_READERS_MAX = 32, /* further ones are ignored */
    JOURNAL_PATIENCE_MS = 20000,
    JOURNAL_BYTES_PER_MS_MIN = 256,
};

struct journal_report {
    const void *stream; /* is only compared */
    uint64_t id;
    uint64_t unread; /* the place of the oldest change that the reader has not read */
};

struct journal_reader {
    struct journal_report last; /* its stream is NULL once closed */
    uint64_t patience_ms;       /* when the wait for it ends; 0: it does not lag */
    uint64_t expires_ms;        /* of a closed one */
};

struct journal_readers {
    pthread_mutex_t mutex; /* guards the rest */
    struct journal_reader items[JOURNAL_READERS_MAX];
    uint32_t count;
    uint64_t spent_ms;       /* of the group's budget */
    bool stalled;            /* a reader has lagged since the last FINISH */
    uint64_t updated_ms;     /* when the budget was last updated, */
    uint64_t finished_bytes; /* and the horizon's count at that time */
};

struct journal_horizon {
    uint64_t recent;         /* change_log_recent */
    uint64_t finished_bytes; /* kv_machine_finished_bytes */
    uint64_t now_ms;
};

void journal_readers_init(struct journal_readers *readers);
void journal_readers_deinit(struct journal_readers *readers);
/* Replaces the last report with the same stream or, failing that, the same ID. */
void journal_readers_report(struct journal_readers *readers, struct journal_report report,
                            struct journal_horizon horizon);
/* Does nothing if the stream has not reported. */
void journal_readers_close(struct journal_readers *readers, const void *stream, uint64_t now_ms);
/* Whether FINISH has to wait now. */
bool journal_readers_lag(struct journal_readers *readers, struct journal_horizon horizon);

#endif
