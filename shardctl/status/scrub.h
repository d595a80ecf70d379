/* The comparison of the rows that a group's replicas have on their disks, in words and for
 * programs. */
#ifndef CLIENT_CTL_SCRUB_H
#define CLIENT_CTL_SCRUB_H

#include "shardctl/ctl.h"

/* "never compared", "5 of 16 shards compared", "rows compared 2026-12-21 04:10 UTC: all alike", in
 * `out`, which is returned. */
enum { SCRUB_TEXT_BYTES_MAX = 512 };
const char *scrub_text(const struct msg_scrub_status *scrub, char out[SCRUB_TEXT_BYTES_MAX]);
json_t *scrub_json(const struct msg_scrub_status *scrub);

#endif
