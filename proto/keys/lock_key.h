/* The key of the distributed lock NAME is NAME followed by this suffix (docs/guide/locks.md). */
#ifndef PROTO_LOCK_KEY_H
#define PROTO_LOCK_KEY_H

#define LOCK_KEY_SUFFIX ".lock"

#endif
