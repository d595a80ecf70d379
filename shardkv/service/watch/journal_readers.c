/* See journal_readers.h. */
#include "shardkv/service/watch/journal_readers.h"

#include <stddef.h>

void journal_readers_init(struct journal_readers *readers)
{
    *readers = (struct journal_readers){0};
    pthread_mutex_init(&readers->mutex, NULL);
}

void journal_readers_deinit(struct journal_readers *readers)
{
    pthread_mutex_destroy(&readers->mutex);
}

static struct journal_reader *find(struct journal_readers *readers, const void *stream)
{
    for (uint32_t i = 0; i < readers->count; i++) {
        if (readers->items[i].last.stream == stream) {
            return &readers->items[i];
        }
    }
    return NULL;
}

static void remove_expired(struct journal_readers *readers, uint64_t now_ms)
{
    for (uint32_t i = readers->count; i-- > 0;) {
        if (readers->items[i].last.stream == NULL && readers->items[i].expires_ms <= now_ms) {
            readers->items[i] = readers->items[--readers->count];
        }
    }
}

void journal_readers_report(struct journal_readers *readers, struct journal_report report,
                            struct journal_horizon horizon)
{
    pthread_mutex_lock(&readers->mutex);
    remove_expired(readers, horizon.now_ms);
    struct journal_reader *reader = find(readers, report.stream);
    for (uint32_t i = 0; reader == NULL && i < readers->count; i++) {
        reader = readers->items[i].last.id == report.id ? &readers->items[i] : NULL;
    }
    if (reader == NULL && readers->count < JOURNAL_READERS_MAX) {
        reader = &readers->items[readers->count++];
        *reader = (struct journal_reader){0};
    }
    if (reader != NULL) {
        reader->last = report;
        reader->patience_ms = report.unread < horizon.recent ? reader->patience_ms : 0;
    }
    pthread_mutex_unlock(&readers->mutex);
}

void journal_readers_close(struct journal_readers *readers, const void *stream, uint64_t now_ms)
{
    pthread_mutex_lock(&readers->mutex);
    struct journal_reader *reader = find(readers, stream);
    if (reader != NULL) {
        reader->last.stream = NULL;
        reader->expires_ms = now_ms + JOURNAL_PATIENCE_MS;
    }
    pthread_mutex_unlock(&readers->mutex);
}

/* Threads may bring their horizons out of order. */
static void update_budget(struct journal_readers *readers, struct journal_horizon horizon)
{
    if (horizon.now_ms > readers->updated_ms) {
        uint64_t spent_ms =
            readers->spent_ms + (readers->stalled ? horizon.now_ms - readers->updated_ms : 0);
        readers->spent_ms = spent_ms < JOURNAL_PATIENCE_MS ? spent_ms : JOURNAL_PATIENCE_MS;
        readers->updated_ms = horizon.now_ms;
    }
    if (horizon.finished_bytes > readers->finished_bytes) {
        uint64_t earned_ms =
            (horizon.finished_bytes - readers->finished_bytes) / JOURNAL_BYTES_PER_MS_MIN;
        readers->spent_ms -= earned_ms < readers->spent_ms ? earned_ms : readers->spent_ms;
        readers->finished_bytes = horizon.finished_bytes;
        readers->stalled = false;
    }
}

bool journal_readers_lag(struct journal_readers *readers, struct journal_horizon horizon)
{
    bool lag = false;
    pthread_mutex_lock(&readers->mutex);
    remove_expired(readers, horizon.now_ms);
    for (uint32_t i = 0; i < readers->count; i++) {
        struct journal_reader *reader = &readers->items[i];
        if (reader->last.unread < horizon.recent && reader->patience_ms == 0) {
            reader->patience_ms = horizon.now_ms + JOURNAL_PATIENCE_MS;
        }
        lag = lag || horizon.now_ms < reader->patience_ms;
    }
    update_budget(readers, horizon);
    readers->stalled = readers->stalled || lag;
    lag = lag && readers->spent_ms < JOURNAL_PATIENCE_MS;
    pthread_mutex_unlock(&readers->mutex);
    return lag;
}
