/* Which ordered keys a watch may match. Clients and servers must agree on it. Pure. */
#ifndef PROTO_RANGES_WATCH_SCOPE_H
#define PROTO_RANGES_WATCH_SCOPE_H

#include "proto/messages/messages.h"

struct watch_scope {
    enum watch_what what;
    struct bytes name;
};

/* The smallest interval with all of its keys. The result borrows from the name and from `storage`. */
struct key_interval watch_scope_keys(struct watch_scope scope, struct buf *storage);
/* Whether that interval overlaps the nonempty `keys`. */
bool watch_scope_overlaps(struct watch_scope scope, struct key_interval keys);
bool watch_scope_reaches_prefix(struct watch_scope scope, const struct shard_range *prefix);
/* The map version of the newest ordered prefix that it reaches; 0: none. */
uint64_t watch_scope_prefix_version(struct watch_scope scope, const struct shard_map *map);

#endif
