/* How an event of the log looks to machines: log.c's own, no other room sees it. */
#ifndef BASE_LOG_FORMAT_H
#define BASE_LOG_FORMAT_H

#include "base/log.h"
#include "base/log/log_queue.h"

#include <stddef.h>

struct log_record {
    const char *time;
    const char *level;
    const char *context; /* key=value pairs, or "" */
    const char *event;
    const char *pairs; /* key=value pairs, or ""; a value may be in quotes, or have blanks */
    enum log_level severity;
};

/* One object, without a newline: time, level, event, and a member for each pair, numbers as numbers. What does
 * not fit is left out, and `"cut":true` says so. Never a NUL at the end; gives the size. */
size_t log_format_json(const struct log_record *record, char *out, size_t size);

/* The journal's own protocol (systemd.journal-fields(7)): MESSAGE as people read it, PRIORITY, EVENT, and
 * SHARDKV_<KEY> for each pair. */
size_t log_format_journal(const struct log_record *record, char *out, size_t size);

/* The `log.dropped` line for `count` lines, in the current format and with its newline. Returns its size. */
size_t log__format_gap(uint64_t count, char out[LOG_QUEUE_NOTICE_BYTES]);

#endif
