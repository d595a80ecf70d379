/* The hosts that run the cluster's servers, and the hosts that have left. The list is part of the
 * access rules (cluster/policy/roles.h), and the leading controller maintains it. Pure. */
#ifndef POLICY_HOSTS_H
#define POLICY_HOSTS_H

#include "base/codec.h"

#define HOSTS_GROUP_NODES UINT64_MAX /* stands for a node, whichever replicas it has */

struct host {
    char *name;            /* an address without its port */
    uint64_t group_id;     /* 0: the controllers */
    uint64_t left_version; /* the version of the rules at which it left; 0: it is a member */
};
/* A member has one entry for each of its groups. Sorted by name and group. */
struct hosts {
    uint32_t count;
    struct host *items;
};

void hosts_deinit(struct hosts *hosts);
/* Copies `host`, unless its name and group are listed already. */
void hosts_add(struct hosts *hosts, const struct host *host);
void hosts_add_address(struct hosts *hosts, const char *address, uint64_t group_id);
/* Makes `members` the members. Any other member is recorded as having left at `version`. */
void hosts_update(struct hosts *hosts, const struct hosts *members, uint64_t version);
bool hosts_have_members(const struct hosts *hosts, const struct hosts *members); /* exactly these */
/* varint count x { sized name, varint group_id, varint left_version } */
void hosts_encode(const struct hosts *hosts, struct buf *out);
/* `out` starts empty, and must be deinitialized even after a failure. */
bool hosts_decode(struct reader *reader, struct hosts *out);

#endif
