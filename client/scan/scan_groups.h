/* The start of a scan over all shards, during which the merge has one lane for each group, and the
 * leaders merge their shards. Such a page costs the leader a seek in each shard, so a long scan
 * continues with one lane for each shard. So does a scan after any failure: that path handles
 * migrations and locked keys.
 *
 * This module maps lanes to shards, sizes the pages, and tracks which shards changed across both
 * phases. Pure; one owner at a time. */
#ifndef CLIENT_SCAN_GROUPS_H
#define CLIENT_SCAN_GROUPS_H

#include "proto/messages/messages.h"

struct scan_groups;

/* `owners`: the group of each shard. `limit`: of the scan, 0 for none. gives; NULL if a shard has
 * no owner (0), or if no group has several shards. */
struct scan_groups *scan_groups_create(const uint64_t *owners, uint32_t shard_count,
                                       uint64_t limit);
void scan_groups_destroy(struct scan_groups *groups); /* NULL is fine */
/* For a further segment of the scan: the page sizes start again, and the versions stay. */
void scan_groups_rewind(struct scan_groups *groups);
uint32_t scan_groups_lane_count(const struct scan_groups *groups);
/* Whether the limit fits into one page. The first pages then probably suffice. NULL: false. */
bool scan_groups_is_short(const struct scan_groups *groups);

/* Sets `shard` and `shards` for the lane's next page, and may lower `rows_max`. False: the scan is
 * long, and should continue by shard. */
bool scan_groups_plan(struct scan_groups *groups, uint32_t lane, struct msg_scan_request *request);

/* Records the versions of a lane's page. False: the server did not merge; discard the page. */
bool scan_groups_note_page(struct scan_groups *groups, uint32_t lane,
                           const struct msg_scan_response *response);
/* Records the version of a single shard's page. */
void scan_groups_note_shard(struct scan_groups *groups, uint32_t shard,
                            const struct msg_scan_response *response);
uint32_t scan_groups_changed(const struct scan_groups *groups); /* as skv_scan_changed */

#endif
