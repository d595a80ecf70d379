/* What the groups say of themselves, asked without the controllers. Thread: main. */
#ifndef CLIENT_CTL_CONFIG_GROUPS_H
#define CLIENT_CTL_CONFIG_GROUPS_H

#include "cluster/policy/config_plan.h"
#include "shardctl/view.h"

struct config_groups {
    struct view view;          /* all that were asked; `config` is NULL */
    struct plan_group *groups; /* those with a leader, by id; they point into `view` */
    size_t group_count;
    size_t leaderless; /* replicas that answered, and whose group has no leader now */
};

/* Asks the replicas at `addresses` ("host:port,...", may be NULL) and those that two configs list (may be
 * NULL), and all that these know as members. CTL_DONE also when some are silent, or it is said already.
 * config_groups_deinit frees *out in any case. */
int config_groups_ask(struct ctl *ctl, const char *addresses, const struct config *saved,
                      const struct config *present, struct config_groups *out);
void config_groups_deinit(struct config_groups *groups);

#endif
