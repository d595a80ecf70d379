/* Restores the policy (backup/files/saved_policy.h) in two steps. Users, roles and the
 * authorization switch come before the first row. Quotas come after the last, because they would
 * throttle or refuse the restore. A repeated restore recognizes the state in between.
 *
 * The functions return an exit code and have reported any failure. Thread: main. */
#ifndef SHARDCTL_BACKUP_RESTORE_POLICY_H
#define SHARDCTL_BACKUP_RESTORE_POLICY_H

#include "backup/files/saved_policy.h"
#include "base/containers/array.h"
#include "cluster/policy/roles.h"
#include "shardctl/ctl.h"

/* The values of --users; docs/operations/restore.md describes them. */
enum policy_mode { POLICY_AUTO, POLICY_REPLACE, POLICY_SKIP };

struct policy_request {
    const struct saved_policy *saved;
    const char *ca; /* saved_ca.h; NULL: none */
    enum policy_mode mode;
    bool has_prefix;
    bool same_cluster; /* the target is the cluster that was backed up */
    bool dry_run;      /* a refusal is only a warning */
};

enum policy_action { POLICY_NOT_SAVED, POLICY_KEEP, POLICY_EQUAL, POLICY_RESTORE, POLICY_REFUSE };

struct policy_plan {
    enum policy_action action;
    struct roles wanted;
    bool compared;               /* with the cluster's users */
    ARRAY(const char *) missing; /* POLICY_KEEP: the names in `wanted` that the cluster lacks */
    const char *ca;              /* to restore; NULL: none */
    bool is_new_cluster;         /* it has no users of its own */
    const char *ca_outcome;      /* for JSON output */
};

/* Changes nothing. Fails if the restore would expose protected rows or lock out the operator.
 * Call policy_plan_deinit in either case. */
int policy_plan_init(struct policy_plan *plan, struct ctl *ctl,
                     const struct policy_request *request);
void policy_plan_deinit(struct policy_plan *plan); /* also of a zeroed one */
/* Returns when every group's leader, and every other replica that answers, enforces the users. */
int policy_restore_users(const struct policy_plan *plan, struct ctl *ctl);
int policy_restore_quotas(const struct policy_plan *plan, struct ctl *ctl);
/* Last, because it closes all connections. The CA is restored only together with the users. */
int policy_restore_ca(struct policy_plan *plan, struct ctl *ctl);

/* For JSON output. Static storage. */
const char *policy_action_name(enum policy_action action, bool dry_run);
json_t *policy_plan_missing_json(const struct policy_plan *plan); /* gives an array of names */
/* Prints a line that starts with `verb` if the plan changes the policy, or one that names the users
 * that it leaves out. */
void policy_plan_print(const struct policy_plan *plan, const char *verb, FILE *out);

#endif
