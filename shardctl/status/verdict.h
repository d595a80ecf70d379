/* The first line of `shardctl status`: healthy, degraded or unavailable, and why. Thread: main. */
#ifndef SHARDCTL_STATUS_VERDICT_H
#define SHARDCTL_STATUS_VERDICT_H

#include "shardctl/view.h"

#define VERDICT_NO_REPORT                                                                          \
    "the controllers give no cluster report, so the state of the nodes is unknown; try again"

/* gives an object with the `health` and `reasons` of the cluster report. For a cluster of nodes it is
 * the whole report, unless `view` shows something worse. */
json_t *verdict_create(struct ctl *ctl, const struct view *view);

#endif
