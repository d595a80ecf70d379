/* Memory that `shardkv node` shares with its child processes. It needs no disk space, and is lost
 * with the node. In any other process, the functions that read it return their defaults.
 *
 * It carries the **cluster time**, which the controllers derive from all nodes' clocks. Credentials
 * expire by that time, so one machine's wrong clock locks nobody out.
 *
 * Only the node's main thread writes. Any thread may read. */
#ifndef BASE_NODE_LINK_H
#define BASE_NODE_LINK_H

#include "base/clock.h"
#include "base/error.h"

#include <stdbool.h>
#include <stddef.h>

/* Begins the common name of a node. A user's name has no spaces, so that never selects a user. */
#define NODE_LINK_NAME_PREFIX "node "

enum {
    NODE_LINK_PEERS_BYTES_MAX = 16 * 1024,
    NODE_LINK_KEYS_MAX = 12288,
    NODE_LINK_KEY_BYTES = 16
};

/* In the node, before it starts any thread. Its children find the link in their environment. */
int node_link_create(void) MUST_USE;
/* In any server, before it accepts connections. */
void node_link_attach(void);
bool node_link_exists(void);

/* The cluster time as Unix time. `clock`'s own if the last report is ten seconds old. */
uint64_t node_link_time_ms(const struct clock *clock);
void node_link_set_time(uint64_t unix_ms);

bool node_link_has_builtin_ca(void);
void node_link_set_builtin_ca(void);

/* Whether the certificate with this common name (or NULL) may be accepted after its expiry. Nodes
 * need each other to renew theirs, so that is true of a node's certificate from the built-in CA,
 * except while all nodes are known to have valid ones. It must also pass node_link_knows_key. */
bool node_link_waives_expiry(const char *common_name);
/* Whether the key list (server/auth/node_keys.h) has this SHA-256. True while there is no list. */
bool node_link_knows_key(const uint8_t hash[NODE_LINK_KEY_BYTES]);
/* Read it before the keys, which are then at least as new. 0: the list refuses no certificate. */
uint64_t node_link_keys_epoch(void);
/* Of the cluster that has sent the list; 0: unknown. */
uint64_t node_link_keys_cluster_uid(void);
void node_link_set_keys_cluster_uid(uint64_t cluster_uid);
/* Changes with each node_link_set_keys. */
uint32_t node_link_keys_version(void);
/* The first NODE_LINK_KEY_BYTES of each hash. A count of 0 removes the list. */
void node_link_set_keys(uint64_t epoch, const uint8_t *hashes, size_t count);
/* True lapses after ten seconds. */
void node_link_set_all_certified(bool all_certified);

/* What node/discovery.c has found, as text. False: there is none, or it is being written. */
bool node_link_peers(char out[NODE_LINK_PEERS_BYTES_MAX]);
void node_link_set_peers(const char *text);

#endif
