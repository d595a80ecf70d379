/* What the controllers store about ranges outside of configs: settings and recent events. It has no keys. */
#ifndef PROTO_RANGES_RANGE_INFO_H
#define PROTO_RANGES_RANGE_INFO_H

#include "proto/config.h"

enum {
    RANGE_EVENTS_MAX = 256,
    RANGE_TARGET_BYTES_DEFAULT = 64 * 1024 * 1024,
    RANGE_TARGET_BYTES_MIN = 16 * 1024,
    RANGE_HOT_PER_SECOND_DEFAULT = 250,
    RANGE_MERGE_AFTER_MS_DEFAULT = 10 * 60 * 1000,
    /* If the TTL clocks of two ranges differ by more, their merge rewrites rows. */
    RANGE_CLOCK_GAP_MS_MAX = 1000,
};
#define RANGE_SETTING_MAX (UINT64_C(1) << 40)

struct range_settings {
    bool paused;             /* only an operator splits and merges */
    uint64_t target_bytes;   /* a larger range splits */
    uint64_t hot_per_second; /* a range with more operations may split */
    uint64_t merge_after_ms; /* small neighbors merge when they have been idle for this long */
};

enum range_event_kind {
    RANGE_EVENT_SPLIT = 1,
    RANGE_EVENT_MERGE,
    /* How a fence ended: */
    RANGE_EVENT_ADDED,
    RANGE_EVENT_NOT_EMPTY,
    RANGE_EVENT_TIMED_OUT,
};

struct range_event {
    enum range_event_kind kind;
    enum config_job_why why; /* CONFIG_JOB_MOVE: an operator asked for it */
    uint32_t from;           /* the shard that gave keys, or 0 */
    uint32_t to;             /* the shard that received them, or 0 */
    uint64_t group;          /* of both shards, or 0 */
    uint64_t config_number;
};

struct range_info {
    struct range_settings settings;
    uint32_t event_count;
    struct range_event events[RANGE_EVENTS_MAX]; /* oldest first */
};

void range_info_init(struct range_info *info);
/* Drops the oldest event if the list is full. */
void range_info_add(struct range_info *info, struct range_event event);
const char *range_event_name(const struct range_event *event);   /* "split" */
const char *range_event_reason(const struct range_event *event); /* "manual", "split-size" */

void range_info_encode(const struct range_info *info, struct buf *out);
/* Empty bytes give the defaults. ERR_PROTOCOL. */
int range_info_decode(struct bytes bytes, struct range_info *out) MUST_USE;

#endif
