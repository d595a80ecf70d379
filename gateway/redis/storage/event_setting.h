/* The notify-keyspace-events setting of each database. It is a row that holds the letters.
 *
 * A gateway may rely on a value for EVENT_LEASE_MS from the start of its read, and CONFIG SET waits
 * that long before it replies. All times are from loop_monotonic_ms. */
#ifndef REDIS_STORAGE_EVENT_SETTING_H
#define REDIS_STORAGE_EVENT_SETTING_H

#include "gateway/redis/storage/store.h"

enum { EVENT_LEASE_MS = 1000, EVENT_LETTERS_MAX = 16 };

/* A setting has a flag for each letter. These two are stored in event rows. */
enum { EVENT_KEYSPACE = 1, EVENT_KEYEVENT = 2, EVENT_CHANNELS = EVENT_KEYSPACE | EVENT_KEYEVENT };

uint32_t event_flag(int letter); /* 0: there is no such letter */
/* Whether the setting has this class, and a channel for it. */
bool event_flags_enable(uint32_t flags, int letter);
/* False: it has skipped an unknown letter. */
bool event_flags_parse(struct bytes text, uint32_t *flags);
struct bytes event_flags_format(uint32_t flags, char text[EVENT_LETTERS_MAX]);

void event_setting_key(struct buf *out, uint32_t db); /* appends */

struct event_setting {
    uint32_t flags;
    bool is_read_only; /* import_mark.h */
    uint64_t version;
    uint64_t expires_ms; /* of the lease */
    uint64_t seen_ms;    /* when this gateway first saw this version */
};
/* The last value that was read, however long ago. */
const struct event_setting *event_setting_of(uint32_t db);
/* Records the result of a read or a write that started at `started_ms`. */
void event_setting_learn(uint32_t db, struct bytes text, uint64_t version, uint64_t started_ms);

/* Whether that value is valid for what happened by `since_ms`. Renews the lease in the background. */
bool event_setting_is_valid(struct store *store, uint32_t db, uint64_t since_ms);
/* Suspends until it is, and returns SKV_OK. Returns another code if the read has failed, or has been
 * in flight for `patience_ms`. */
int event_setting_await(struct store *store, uint32_t db, uint64_t since_ms, uint32_t patience_ms);

#endif
