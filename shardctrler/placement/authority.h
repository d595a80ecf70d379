/* The built-in CA: its rotation, and the certificates that it has issued. Placement thread.
 *
 *     phase     trusted    signs nodes   signs users   ends
 *     trust     old, new   old           old           when the nodes have the bundle
 *     reissue   old, new   old           new           on the operator's command
 *     switch    old, new   new           new           when the nodes have new certificates
 *     retire    new        new           new           when the nodes have the bundle
 *
 * The topology's CA is the one that signs nodes. TOPOLOGY_SECTION_CERTIFICATES has the rest:
 *
 *     phase                empty outside a rotation
 *     finishing            true once the operator has ended `reissue`
 *     other, other_key     the second trusted CA, and its key while it is the new one
 *     retired              the IDs of former CAs
 *     handovers            of the last rotations (ca_bundle.h)
 *     nodes                node ID -> [key hash, serial] of its certificate: its *pin*
 *     enrolled             node ID -> hash of a certified key that has not sent a heartbeat yet
 *     instance             of the controllers that stored the pins; a recovery changes it
 *     recoveries           how often `instance` has changed
 *     unconfirmed          node ID -> true, if its pin is from before a recovery and may be outdated
 *     issued               the records of users' certificates (certificates/issued.h). The first
 *                          commit at NODE_LEVEL_V0_5 moves them to the record table
 *
 * A recovery that has lost the CA's key starts in `reissue`, with the new CA as the topology's. Nodes keep
 * their certificates until `switch` or their next renewal, so that applications can get the bundle.
 *
 * A node that is off does not delay a rotation, because its pin lets it catch up. When a node
 * leaves or changes its key, the pinned key is revoked. That also reaches servers without the key
 * list (server/auth/node_keys.h), such as nodes with --tls-ca. */
#ifndef SHARDCTRLER_PLACEMENT_AUTHORITY_H
#define SHARDCTRLER_PLACEMENT_AUTHORITY_H

#include "cluster/control/ca_bundle.h"
#include "cluster/policy/roles.h"
#include "server/auth/certificate.h"
#include "shardctrler/certificates/issued.h"
#include "shardctrler/placement/placement_internal.h"

struct authority {
    uint64_t version; /* of the topology that the next five are from; 0: none */
    json_t *section;
    struct buf bundle;
    struct ca_id node_ca;
    struct ca_id user_ca;
    json_t *ids; /* of the trusted and the retired CAs */

    bool has_issued; /* the next two are loaded; unlike `section`, they outlive a commit */
    struct issued_list issued;
    bool has_table; /* the record table is in use */

    json_t *seen; /* node ID -> {certificate, ca, pin, ca_crc, pushed_ns}, from its heartbeats */
    json_t *node_keys; /* for heartbeat replies; NULL after the topology or `seen` has changed */
    uint64_t tended_ns;
    uint64_t ready_ns; /* since when the phase could end; 0: it cannot */

    uint64_t retired_version; /* of the access rules that authority_retire_names has checked */
};

/* authority.c */
/* Its fields stay valid until the topology is committed. */
struct authority *authority_of(const struct placement *placement);
bool authority_is_in(const struct authority *authority, const char *phase);
/* Whether the phase is `reissue`, and the old CA can no longer sign. */
bool authority_has_lost_key(const struct authority *authority);
/* Whether records are replicated one by one, rather than in `section`. */
bool authority_uses_table(const struct placement *placement);
/* Replicates the changed `section`, `issued` and topology. After an error, all are loaded again. */
int authority_commit(struct placement *placement) MUST_USE;
struct issuer authority_signer(const struct placement *placement, bool for_user);
/* Refuses the request unless the cluster has a built-in CA, and still uses it. */
int authority_check_in_use(const struct placement *placement, struct request *request) MUST_USE;

/* authority_rotation.c */
/* The `action` of a caller that may issue certificates: rotate, exclude, import, import-lost,
 * finish, export. */
int authority_act(struct placement *placement, struct request *request) MUST_USE;
/* Enters the next phase when it is time. Regularly. */
void authority_advance(struct placement *placement, uint64_t now_ns);

/* authority_nodes.c. These return a node's address, or NULL. */
const char *authority_lagging_node(const struct placement *placement);
/* One that manages its own TLS files. With `foreign`, they must also be from another CA. */
const char *authority_unmanaged_node(const struct placement *placement, bool foreign);
/* Controller.Enroll, without a token, of a node that has missed a rotation. */
int authority_catch_up(struct placement *placement, struct request *request) MUST_USE;
/* The epoch (server/auth/node_keys.h) of a certificate or key list that is created now. */
uint64_t authority_epoch(const struct placement *placement);
/* Stores the key of the reply's certificate, so that the key list has it before any heartbeat. */
int authority_pin_enrolled(struct placement *placement, const struct request *request) MUST_USE;
/* Revokes the keys of `former` that `pins` does not have. Both map node IDs to pins. */
int authority_revoke_former(struct placement *placement, json_t *former, json_t *pins) MUST_USE;

/* dates.c */
/* ERR_BUSY until a new leader has heard enough clocks to notice that its own is wrong. */
int placement__check_time(struct placement *placement) MUST_USE;

/* authority_issued.c */
/* Replicates a record of the reply's certificate. It replaces that of the same user and key, and
 * that whose serial is the request's `replaces`. */
int authority_record(struct placement *placement, struct request *request,
                     const char *user) MUST_USE;
/* Adds an array of records to `issued`. The caller commits. If the workers' records do not fit,
 * it refuses the request and discards all changes to the authority. */
int authority_add_records(const struct placement *placement, struct request *request,
                          const json_t *records) MUST_USE;
/* Whether an array of records has a worker's certificate that is valid for the host of `address`. */
bool authority_has_worker(const struct placement *placement, const json_t *records,
                          const char *address);
/* Refuses a node's new address if `issued` has such a record. */
int authority_check_unreserved(const struct placement *placement, struct request *request,
                               const char *address) MUST_USE;
/* Retires the names (cluster/policy/user_names.h) that have a certificate, but no user. A controller
 * of 0.4.0 or a restore may have removed it. Regularly. */
void authority_retire_names(struct placement *placement);
/* gives the report's `issued`: the first certificates that applications may depend on, and the first
 * that need to be reissued. *omitted_count is the number of the others. */
json_t *authority_issued_json(const struct placement *placement, uint64_t *omitted_count);

/* credentials.c */
int placement__revoke(struct placement *placement, const struct certificate_id *id) MUST_USE;

#endif
