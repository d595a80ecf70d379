/* Delivers a stream's new entries to a consumer, and takes them back if its client has left. */
#ifndef REDIS_COMMANDS_STREAMS_DELIVERY_H
#define REDIS_COMMANDS_STREAMS_DELIVERY_H

#include "gateway/redis/commands/streams/group.h"

struct delivery {
    struct rank_range entries; /* the group's next ones; not empty */
    uint64_t owner;            /* NO_CONSUMER: they need no acknowledgement */
    /* The fields below are set by delivery_apply. */
    int64_t time_ms;
    uint64_t group_epoch;
    struct stream_id first_id;
    struct stream_id last_id;
    struct stream_id previous_id; /* the group's */
    int64_t previous_read_count;
};

void delivery_apply(struct delivery *delivery, struct stream_group *group);
/* If the client does not receive the reply, the group moves back. It cannot after the group has read
 * on, was repositioned, or has used one of the entries again. As after a crash of the client, they then
 * stay pending, or with NOACK are lost. */
void delivery_undo_if_lost(struct call *call, const struct delivery *delivery,
                           const struct stream_group *group);

#endif
