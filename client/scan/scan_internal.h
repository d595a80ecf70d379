/* What scan.c, which fetches pages, shares with scan_plan.c, which chooses segments and their lanes. */
#ifndef CLIENT_SCAN_INTERNAL_H
#define CLIENT_SCAN_INTERNAL_H

#include "client/client_internal.h"
#include "client/scan/scan_groups.h"
#include "client/scan/scan_merge.h"
#include "client/scan/scan_pages.h"
#include "client/scan/scan_pin.h"
#include "client/scan/scan_segment.h"

enum { SCAN_ALL_SHARDS = -1 };

enum scan_phase { /* what the lanes of the merge are: see scan_groups.h */
                  BY_SHARD,
                  BY_GROUP,
                  LEAVING_GROUPS, /* BY_SHARD follows when the pages already requested are used up */
                  BY_RANGE,       /* one lane reads the range shards in turn */
};

struct skv_scan {
    struct skv_client *client;
    struct scan_range range;
    int64_t only; /* the shard to read, or SCAN_ALL_SHARDS */
    uint64_t limit;
    uint64_t bytes_max;
    struct buf cursor;
    struct skv_row row;
    bool keys_only;
    bool consistent;
    bool *wanted;         /* of a consistent scan over one hash shard; else NULL */
    struct scan_pin *pin; /* of a consistent scan */

    pthread_mutex_t mutex; /* guards all below */
    pthread_cond_t changed;
    struct scan_segment segment;
    struct scan_merge *merge; /* of that segment */
    uint32_t hash_count;
    uint64_t given_count;
    uint32_t changed_count; /* in earlier segments, other than those that `groups` counts */
    bool has_read_hashed;   /* in an earlier segment */
    bool is_outdated;       /* the segment may need a newer map, so nothing is fetched */
    enum scan_phase phase;
    struct scan_groups *groups; /* NULL: no segment began BY_GROUP */
    uint32_t references;
    bool closed;
    struct scan_page_limit page_limit;
    size_t largest_page_bytes;
    void (*notify)(void *context); /* or NULL */
    void *notify_context;
    uint32_t timeouts; /* questions without an answer since there was one */
    int last_error;    /* of what was asked since a row was given; 0: nothing has failed */
    char last_text[RPC_ERROR_TEXT_BYTES_MAX];
    int refusal; /* an error that does not pass, not yet told */
    /* Of a consistent scan: */
    const struct cluster_snapshot *snapshot; /* NULL: not taken yet */
    int failure;                             /* that ends the scan */
};

/* All with the mutex held. */

/* gives the snapshot's map, or else the newest. */
const struct shard_map *scan__map(const struct skv_scan *scan);
/* Each replaces the merge, which must have no fetch in flight. The first starts after the key `last`. */
void scan__plan_first(struct skv_scan *scan, struct bytes last);
/* False: the scan is complete. */
bool scan__plan_next(struct skv_scan *scan);
/* After SCAN_WAIT: replaces an outdated segment, or leaves the groups. False: nothing has changed. */
bool scan__plan_again(struct skv_scan *scan);
uint32_t scan__changed_count(const struct skv_scan *scan); /* as skv_scan_changed */

#endif
