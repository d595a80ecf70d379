/* The keys that are reserved for the gateways' rows, and who may write them. Pure.
 *
 * A gateway's rows depend on each other, so a single foreign write can corrupt an etcd keyspace or a
 * Redis value. A leader therefore refuses every write of a reserved key with DENIED, unless the
 * request declares WRITER_GATEWAY. This holds for every user, and without authorization too. Reads,
 * conditions and reservations change nothing, and stay allowed. So do the commands that end a prepared
 * transaction, whose steps were checked when it was prepared. Expiry and migrations are not requests.
 *
 * The declaration is not a credential, and permissions apply in addition. It cannot be tied to an
 * identity, because the Redis gateway and a restore act with their user's own credentials. No public
 * API can set it, so only a program that builds its own Kv.Batch or Kv.Fill requests can lie, and only
 * about keys that its user may write.
 *
 * Servers do not know a Redis gateway's --key-prefix. They reserve the default one, and all that start
 * with "redis:@". */
#ifndef PROTO_KEYS_GATEWAY_KEYS_H
#define PROTO_KEYS_GATEWAY_KEYS_H

#include "proto/ranges/key_interval.h"

#define GATEWAY_KEYS_REDIS_PREFIX "redis:"

/* These numbers are part of the wire format: see BatchRequest.writer. */
enum writer {
    /* Programs before 0.5, and Kv's unary methods. What may be a gateway of 0.4.0 is refused only from
     * NODE_LEVEL_V0_5 on. */
    WRITER_UNDECLARED = 0,
    WRITER_APPLICATION = 1,
    WRITER_GATEWAY = 2, /* a gateway, an import, a restore, or `shardctl etcd` */
};

/* A number from a newer client grants nothing. */
static inline enum writer writer_from_wire(uint32_t number)
{
    return number <= WRITER_GATEWAY ? (enum writer)number : WRITER_APPLICATION;
}

/* A reserved prefix. It has static storage. */
struct gateway_keys {
    struct key_interval keys; /* `start` is the prefix */
    const char *refusal;      /* for people: whose keys these are, and what to use instead */
};

/* NULL: the key is not reserved. */
const struct gateway_keys *gateway_keys_find(struct bytes key);
/* The first reserved prefix that overlaps `keys` and follows `previous`, which may be NULL.
 * NULL: there is none. */
const struct gateway_keys *gateway_keys_next(struct key_interval keys,
                                             const struct gateway_keys *previous);

#endif
