/* Chooses the gateways for the member list. Pure.
 *
 * A gateway that is *down* has not renewed its row for a minute. It stays listed, so that clients
 * keep its address. But each dead address delays a client's failover, so it leaves the list if a
 * gateway with a new address has replaced it, or if too many are down. */
#ifndef GATEWAY_ETCD_SERVER_ROSTER_H
#define GATEWAY_ETCD_SERVER_ROSTER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct roster_member {
    const char *url;
    uint64_t age_ms;    /* since it first joined */
    uint64_t silent_ms; /* since it last renewed its row */
    bool is_successor;  /* set by roster_select: it has replaced another */
    bool is_listed;     /* set by roster_select */
};

/* Reorders the members. Takes quadratic time if most are down. */
void roster_select(struct roster_member *members, size_t count);

#endif
