/* Sends the encoded events of a page to one watcher. */
#ifndef GATEWAY_ETCD_WATCH_RESPONSE_H
#define GATEWAY_ETCD_WATCH_RESPONSE_H

#include "gateway/etcd/transport/call.h"
#include "gateway/etcd/watch/feed.h"

size_t delivery_bytes(const struct delivery *delivery);
/* Suspends for a large delivery. The stream must send nothing else meanwhile, because clients expect
 * fragments in a row. False: the response exceeds the client's budget, and nothing was sent. */
bool watch_send_events(struct etcd_call *call, int64_t watch_id, bool may_fragment,
                       const struct delivery *delivery);

#endif
