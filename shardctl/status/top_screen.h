/* What `shardctl top` shows, worked out of two looks at the servers, and how it is laid out. Nothing
 * here asks anybody, or knows a terminal.
 *
 * Rates are differences between two answers of one server, by that server's own clock, so a look that
 * came late distorts nothing. What a group did is the sum over its replicas, so that a change of the
 * leader between the looks hides nothing. Who did not answer both times has no rates: "-". */
#ifndef CLIENT_CTL_TOP_SCREEN_H
#define CLIENT_CTL_TOP_SCREEN_H

#include "shardctl/cluster/moves.h"

enum {
    TOP_SHARDS_MAX = 8, /* those with the most operations */
    TOP_MOVES_MAX = 8,  /* shown; all are counted */
    TOP_KEYS_MAX = 8,
    TOP_SLOW_MAX = 8,
};

struct top_times {
    double per_second;
    double mean_ms;   /* from an operation's arrival to its answer; 0 without any */
    double within_ms; /* 99 of 100 took no longer; negative: longer than the histogram goes */
};

struct top_rates {
    bool known;
    struct top_times reads;
    struct top_times writes;
    double failed; /* per second; see OperationCounts of shardkv.proto */
};

struct top_replica {
    uint64_t group_id; /* 0: a controller */
    uint64_t id;       /* 0: not known */
    char address[ADDRESS_BYTES_MAX];
    char role[ROLE_BYTES_MAX]; /* "-" when it does not answer */
    bool has_lag;
    uint64_t lag; /* entries that the leader has and this one is not known to have */
    uint64_t log_bytes;
    char note[TEXT_BYTES_MAX]; /* what is wrong with it; "" */
};

struct top_group {
    uint64_t id;
    uint64_t leader_id; /* 0: none answers */
    uint32_t shards;
    uint64_t keys, bytes; /* about */
    struct top_rates rates;
};

struct top_shard {
    uint32_t shard;
    char prefix[64]; /* of a range, possibly cut short; else "" */
    uint64_t group_id;
    double per_second;
};

struct top_key {
    struct msg_hot_key hot;
    uint64_t group_id;
    double per_second; /* about: a share of a sample */
};

struct top_slow {
    struct msg_slow_call call;
    uint64_t group_id;
    uint64_t replica_id;
};

struct top_screen {
    uint64_t config;
    uint32_t shard_count; /* hash shards, also in the groups */
    uint32_t range_count;
    bool controllers_answer;
    struct top_rates all;
    size_t group_count;
    struct top_group *groups;
    size_t replica_count;
    struct top_replica *replicas; /* controllers first */
    size_t busy_count;
    struct top_shard busy[TOP_SHARDS_MAX]; /* the busiest first */
    size_t key_count;
    struct top_key keys[TOP_KEYS_MAX]; /* the hottest first */
    size_t slow_count;
    struct top_slow slow[TOP_SLOW_MAX]; /* the latest first */
    size_t move_count;
    struct move moves[TOP_MOVES_MAX];
};

/* `before`: the look before this one, NULL: none. */
void top_screen_make(const struct view *before, const struct view *now, bool controllers_answer,
                     struct top_screen *out);
void top_screen_deinit(struct top_screen *screen);

/* Sizes of shards are asked for now and then only: gives those of `before` to `now`, which has none.
 * False: not all groups had a leader both times, and what they hold is not known. */
bool top_keep_sizes(const struct view *before, struct view *now);

struct top_page {
    const char *cluster;
    uint32_t width;  /* longer lines are cut; 0: none is */
    uint32_t height; /* more lines than that are left out, and the last one says so; 0: none */
};
/* Appends lines, each with its end. */
void top_screen_text(const struct top_screen *screen, const struct top_page *page, struct buf *out);
json_t *top_screen_json(const struct top_screen *screen); /* gives */

#endif
