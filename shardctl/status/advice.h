/* What `status` and `health` advise when a cluster of nodes has lost a quorum. */
#ifndef SHARDCTL_STATUS_ADVICE_H
#define SHARDCTL_STATUS_ADVICE_H

#include "shardctl/view.h"

/* Whether one of the given addresses is a node. Needs no controllers. */
bool advice_reaches_node(struct ctl *ctl);
/* Prints the advice on standard error if the controllers or a group have no leader, and one of the
 * given addresses is a node. `view` is NULL if the controllers did not answer. */
void advice_print(struct ctl *ctl, const struct view *view);

#endif
