/* Sends concurrent short scans of one group's range shards in bundles (proto/ranges/scan/scan_parts.h),
 * because a gRPC call costs more than such a scan. A scan waits only while a bundle is in flight. One
 * that a bundle leaves unanswered is sent alone, so its retries delay no others. Any thread. */
#ifndef CLIENT_SCAN_BUNDLER_H
#define CLIENT_SCAN_BUNDLER_H

#include "client/controller/controller_client.h"

struct scan_bundler;

struct scan_bundler *scan_bundler_create(struct controller_client *calls, const struct clock *clock,
                                         uint64_t cluster_id); /* gives */
/* After `calls` has been destroyed, which ends all scans. */
void scan_bundler_destroy(struct scan_bundler *bundler);
/* As controller_client_call for Kv.Scan. */
int scan_bundler_call(struct scan_bundler *bundler, struct buf *request, uint64_t deadline_ns,
                      controller_done_fn done, void *context) MUST_USE;

#endif
