/* Distinguishes a data directory from its copies. A copy of the files has another inode, and a clone
 * of the whole disk runs on a machine with another MAC address. Thread-safe; may block on DNS. */
#ifndef BASE_NODE_FINGERPRINT_H
#define BASE_NODE_FINGERPRINT_H

#include <stdint.h>

/* A hash of the device, inode and creation time of `dir`, and of the MAC address of the interface that
 * has the IP address of `host`. If no such interface has one, as behind NAT or in a tunnel, those of
 * all interfaces count. `host` is NULL for a node on loopback, which no other machine reaches.
 * 0: unknown. */
uint32_t node_fingerprint(const char *dir, const char *host);

#endif
