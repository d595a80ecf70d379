/* Which certificates of the built-in CA belong to current nodes. Thread-safe.
 *
 * A certificate that names a node's host may be that of a former machine, of which the cluster has no
 * record. So the controllers send every node the *key list*, with a hash of each current node's public
 * key. If they cannot know a node's key yet, the list has the hash of its common name instead.
 *
 * The list of a node that was off or reverted lacks the later nodes, which it must still accept. So
 * lists and certificates have an *epoch*: the version of the access rules when they were created. It
 * increases whenever a node joins or moves, and leaps in a recovery. A list refuses only
 * certificates of earlier epochs. Those that 0.3.0 has issued have the epoch 0. A list of epoch 0,
 * which a controller of 0.4.0 sends until it is finalized, refuses none.
 *
 * A restore shares the CA between two clusters, whose epochs are not comparable. So the epoch of
 * another cluster's certificate counts as 0. */
#ifndef AUTH_NODE_KEYS_H
#define AUTH_NODE_KEYS_H

#include "cluster/policy/revocations.h"

/* True while there is no list. */
bool node_keys_contain(const struct certificate_id *id, const char *common_name);
/* Whether this is a node's certificate that is older than the list, and is not in it. */
bool node_keys_refuse(const struct certificate_id *id, const char *common_name);

#endif
