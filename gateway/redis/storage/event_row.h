/* A record holds consecutive keyspace events of one key. A commit puts it into the key's event row,
 * and deletes that row again, so only watchers see it.
 *
 *   key     HEAD 00 01 [ "{" HEAD "}" ] [ DIGITS ] 00 02 "e"
 *   value   u32 index, u32 count, u8 channels, and for each event: u8 class, sized name
 *
 * Where no tag is possible, the digits are chosen to put the row into the head's shard. */
#ifndef REDIS_STORAGE_EVENT_ROW_H
#define REDIS_STORAGE_EVENT_ROW_H

#include "base/codec.h"
#include "gateway/redis/storage/store.h"

struct event_record {
    uint32_t index; /* among the `count` records of its commit */
    uint32_t count;
    uint8_t channels; /* EVENT_CHANNELS; 0: the subscriber's gateway must apply the setting */
    struct bytes events;
};

/* Replaces `out`. Returns the effort for fiber_work. */
size_t event_row_key(struct buf *out, const struct store *store, struct bytes head);

/* These append. */
void event_record_encode(struct buf *out, const struct event_record *record);
void event_encode(struct buf *out, int class, const char *name);
/* The events of a head's expiry. The start of its value is enough. */
void event_encode_expiry(struct buf *out, struct bytes head_value);

/* These return views. Any bytes are safe. */
bool event_record_decode(struct bytes value, struct event_record *out);
bool event_decode(struct reader *events, int *class, struct bytes *name);

#endif
