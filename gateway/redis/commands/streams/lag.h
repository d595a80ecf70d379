/* How far a group has read. An entry's *position* counts the entries ever added up to it, and a
 * group's read count is the position of its last ID. XDEL can make positions unknown, because a stream
 * remembers only the largest deleted ID. */
#ifndef REDIS_COMMANDS_STREAMS_LAG_H
#define REDIS_COMMANDS_STREAMS_LAG_H

#include "gateway/redis/commands/streams/group.h"

/* Or READ_COUNT_UNKNOWN. It gives the read count for a group from Redis 6, which has none. */
int64_t stream_position_of(const struct redis_stream *stream, struct stream_id id);
/* Moves the group past its next entry, in memory. */
void stream_group_advance(struct stream_group *group, struct stream_id id);
/* The number of entries that were added after the group's last ID. False: it is unknown. */
bool stream_group_lag(const struct stream_group *group, int64_t *out);

#endif
