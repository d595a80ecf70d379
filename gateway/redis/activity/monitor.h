/* MONITOR. A transaction's lines wait for its commit, so each executed command appears once. Monitors
 * never delay or fail a command: one that would miss a line is disconnected. */
#ifndef REDIS_ACTIVITY_MONITOR_H
#define REDIS_ACTIVITY_MONITOR_H

#include "base/limits/budget.h"
#include "gateway/redis/commands/command.h"

/* The lines of one client in one run. Zeroed, it is empty. */
struct monitor_lines {
    struct buf records; /* { u32 scopes, sized line } */
    struct charge charge;
    uint32_t lost_scopes; /* of the lines for which there was no memory */
};

/* `sender` is the store_serial of the call's user. */
void monitor_record(struct monitor_lines *lines, const struct call *call, uint64_t sender,
                    bool in_script);
/* Call it just before the session's replies are sent. */
void monitor_deliver(const struct monitor_lines *lines, const struct session *from,
                     uint64_t sender);
void monitor_discard(struct monitor_lines *lines);
void monitor_stop(struct session *session);

#endif
