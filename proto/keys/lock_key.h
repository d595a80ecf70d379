/* The key of the distributed lock NAME is NAME followed by this suffix (docs/guide/locks.md). */
#ifndef PROTO_LOCK_KEY_H
#define PROTO_LOCK_KEY_H

#include "base/bytes.h"

#define LOCK_KEY_SUFFIX ".lock"

static inline bool is_lock_key(struct bytes key)
{
    const struct bytes suffix = bytes_of(LOCK_KEY_SUFFIX, sizeof(LOCK_KEY_SUFFIX) - 1);
    return key.size > suffix.size &&
           bytes_equal(bytes_of(key.data + key.size - suffix.size, suffix.size), suffix);
}

#endif
