/* The gRPC services of a server, from the tables of its methods. */
#ifndef MONITOR_SERVICES_H
#define MONITOR_SERVICES_H

#include "base/bytes.h"
#include "proto/methods.h"

enum { SERVICES_MAX = 16 };
struct served_service {
    struct bytes name; /* "shardkv.v1.Kv"; static */
    bool needs_leader; /* some of its methods do, and so a group that has one */
};
/* Returns how many. */
size_t services_list(enum method_server server, struct served_service out[SERVICES_MAX]);

#endif
