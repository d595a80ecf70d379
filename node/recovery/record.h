/* A *record* states that a group was recovered. The node that has recovered it signs the record with
 * its TLS key. A lost machine trusts that key, whatever happens to the cluster afterwards.
 * proto/control.proto describes its fields.
 *
 * A set of records is an object, with `to` in hexadecimal as the key. Any thread. */
#ifndef NODE_RECOVERY_RECORD_H
#define NODE_RECOVERY_RECORD_H

#include "node/agent_internal.h"

enum { RECORDS_MAX = 2048 }; /* their keys fit into a heartbeat */

const json_t *record_body(const json_t *record);
bool record_lists_lost(const json_t *record, const char *address);
/* Whether the signer of `record` was lost in the recovery `other`, and did not know that. */
bool record_ignores(const json_t *record, const json_t *other);
/* Whether the signer is a node of this cluster, according to this node's CA and access rules. */
bool record_is_authentic(const struct agent *agent, const json_t *record);

bool records_have(const json_t *records, uint64_t to);
/* Copies the record. False: it is known or malformed, or the set is full. */
bool records_add(json_t *records, const json_t *record);
/* Signs and adds a record. `plan` has `from`, `lost` and `kept`. Main thread. */
bool records_create(json_t *records, const struct agent *agent, const json_t *plan, uint64_t to);
/* gives the instance IDs whose replicas must not run. */
json_t *records_superseded(json_t *records);

#endif
