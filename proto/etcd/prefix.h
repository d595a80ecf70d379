/* Recognizes the keys of etcd keyspaces. Pure. */
#ifndef PROTO_ETCD_PREFIX_H
#define PROTO_ETCD_PREFIX_H

#include "proto/etcd/rows.h"

#include <string.h>

#define ETCD_ALL_KEYSPACES "etcd:{"

/* A view of NAME if the key starts with "etcd:{NAME}"; otherwise empty. */
static inline struct bytes etcd_keyspace_of(struct bytes key)
{
    const size_t start = sizeof(ETCD_ALL_KEYSPACES) - 1;
    if (!bytes_has_prefix(key, bytes_of(ETCD_ALL_KEYSPACES, start))) {
        return BYTES_EMPTY;
    }
    const uint8_t *end = memchr(key.data, '}', key.size);
    struct bytes name =
        bytes_of(key.data + start, end != NULL ? (size_t)(end - key.data) - start : 0);
    return etcd_name_is_valid(name) ? name : BYTES_EMPTY;
}

/* The same if it is exactly "etcd:{NAME}". */
static inline struct bytes etcd_keyspace_of_prefix(struct bytes prefix)
{
    struct bytes name = etcd_keyspace_of(prefix);
    return prefix.size == strlen(ETCD_ALL_KEYSPACES "}") + name.size ? name : BYTES_EMPTY;
}

#endif
