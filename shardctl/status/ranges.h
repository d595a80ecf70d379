/* The ranges in `shardctl status`. */
#ifndef SHARDCTL_STATUS_RANGES_H
#define SHARDCTL_STATUS_RANGES_H

#include "shardctl/view.h"

/* gives the range_report of a view with VIEW_RANGES. NULL: the cluster has no ordered prefix, or the
 * controllers do not answer. */
json_t *status_ranges_create(struct ctl *ctl, const struct view *view, bool are_jobs_paused);
void status_ranges_print(const json_t *ranges, const struct config *config); /* NULL is fine */

#endif
