/* How a server deletes the store's tables: the name goes at once, the room a little at a time.
 *
 * A merge ends with some hundred megabytes being deleted. A file system that tells its disk of each free block
 * (`discard`, as most images for clouds have it) keeps that busy for a tenth of a second or more, and each sync of the
 * log waits behind it. RocksDB can spread this out, but not through its C interface. So programs with this file have an
 * `unlink` of their own, as they have an `accept4` (server_accept.c).
 *
 * A table that has another name, or that anybody has open, stays whole. When the process ends, all room is free. */
#ifndef RAFT_NODE_SERVER_UNLINK_H
#define RAFT_NODE_SERVER_UNLINK_H

#include <stdint.h>

enum {
    SERVER_UNLINK_PIECE_BYTES = 1024 * 1024,
    SERVER_UNLINK_FILES_MAX = 32, /* that wait; further ones go at once */
};

/* From here on it is so, while the disk has 2 GiB more free than `reserve_bytes`: where room is short, none is held
 * back. A later call only changes the reserve. Any thread. */
void server_unlink_gently(uint64_t reserve_bytes);

#endif
