/* Bounds the pages of a scan, for a server that must reserve memory first. A page with a single large
 * row exceeds the size that the scan has requested. */
#ifndef CLIENT_SCAN_PAGES_H
#define CLIENT_SCAN_PAGES_H

#include "client/shardkv.h"

struct scan_page_limit {
    size_t bytes;
    uint32_t in_flight; /* at least 1 */
};

/* The scan discards a larger page, and then fetches nothing until the limit admits that page. */
void scan_limit_pages(struct skv_scan *scan, struct scan_page_limit limit);
/* The size of the largest page that has arrived, including discarded ones. */
size_t scan_largest_page_bytes(struct skv_scan *scan);

#endif
