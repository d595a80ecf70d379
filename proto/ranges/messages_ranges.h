/* Controller.ChangeRanges. The rules of messages.h apply. */
#ifndef PROTO_RANGES_MESSAGES_RANGES_H
#define PROTO_RANGES_MESSAGES_RANGES_H

#include "proto/messages/messages.h"

enum range_action {
    RANGE_ACTION_FENCE = 1, /* the controller leader follows it with one of the next two */
    RANGE_ACTION_ADD,
    RANGE_ACTION_UNFENCE,
    RANGE_ACTION_STEPS,
    RANGE_ACTION_PAUSE,
    RANGE_ACTION_RESUME,
    RANGE_ACTION_SET,
    RANGE_ACTION_AGE, /* shard_map_age; `fence_version` is the version of the newest prefix */
};

enum range_step_kind { RANGE_STEP_SPLIT = 1, RANGE_STEP_MERGE, RANGE_STEP_MOVE };
enum { RANGE_STEPS_MAX = 64, RANGE_NEW_SHARD = 0 };

struct range_step {
    enum range_step_kind kind;
    uint32_t shard;
    uint32_t to;      /* SPLIT: a spare of the same group, or RANGE_NEW_SHARD; MERGE: a neighbor */
    struct bytes key; /* SPLIT: the first key that `to` receives */
    uint64_t group;   /* MOVE: the destination */
    enum config_job_why why; /* from CONFIG_JOB_MOVE, which means an operator's request */
    /* The config_number of the Status in which the owner reported both shards as transferable. A move
     * needs no report, and may name the config that it was planned from. The step is refused if a
     * later config changed the bounds, owner or migration of either shard. */
    uint64_t reported_config;
};

/* Answered with a msg_change_response.
 *
 * STEPS makes one config from all valid steps, and fails only if there is none. A shard takes part in
 * at most one of them. ERR_VERSION_MISMATCH means that the caller should look again and retry. */
struct msg_change_ranges_request {
    struct msg_request_header header;
    enum range_action action;
    struct bytes prefix;        /* FENCE; changes nothing if it is already fenced or ordered */
    uint64_t fence_version;     /* ADD, UNFENCE: the version of the map that has the fence */
    uint64_t first_row_version; /* ADD */
    bool is_watched;            /* ADD */
    bool has_keys;              /* UNFENCE: the reason; otherwise a timeout */
    uint64_t target_bytes;      /* SET, as the next two; 0: unchanged */
    uint64_t hot_per_second;
    uint64_t merge_after_ms;
    bool manual; /* STEPS: also while paused */
    uint32_t step_count;
    struct range_step steps[RANGE_STEPS_MAX];
};

void msg_change_ranges_request_encode(const struct msg_change_ranges_request *message,
                                      struct buf *out);
int msg_change_ranges_request_decode(struct bytes bytes,
                                     struct msg_change_ranges_request *out) MUST_USE;

#endif
