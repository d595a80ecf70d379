/* SLOWLOG. Each token has its own entries and settings, so one user cannot displace or erase those of
 * another. A user who may write all Redis data changes and resets them for everybody. */
#ifndef REDIS_ACTIVITY_SLOWLOG_H
#define REDIS_ACTIVITY_SLOWLOG_H

#include "gateway/redis/commands/command.h"

/* Logs the call if it was slow. `sender` is the store_serial of its user. */
void slowlog_consider(const struct call *call, uint64_t sender, uint64_t duration_us);

/* For CONFIG. The values must be integers. The setters suspend. */
struct bytes slowlog_get_threshold(struct call *call);
void slowlog_set_threshold(struct call *call, struct bytes value);
struct bytes slowlog_get_length(struct call *call);
void slowlog_set_length(struct call *call, struct bytes value);

#endif
