/* Collects the answers to the parts of one Kv.Scan call (proto/ranges/scan/scan_parts.h). Any thread. */
#ifndef SHARDKV_SERVICE_SCAN_BUNDLE_H
#define SHARDKV_SERVICE_SCAN_BUNDLE_H

#include "base/rpc/rpc.h"
#include "proto/messages/messages.h"

struct scan_bundle;

struct scan_bundle *scan_bundle_create(struct rpc_call *call, uint32_t count); /* gives */
/* Whether it would discard a further answer. */
bool scan_bundle_is_full(struct scan_bundle *bundle);
/* Once for each part; `response` is NULL if it failed. The last one answers the call, and frees the bundle. */
void scan_bundle_answer(struct scan_bundle *bundle, uint32_t part,
                        const struct msg_scan_response *response);

#endif
