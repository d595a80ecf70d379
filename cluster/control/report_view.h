/* What a user who is neither an administrator nor a server sees of the cluster report
 * (docs/reference/cluster-report.md). Pure. */
#ifndef CLUSTER_CONTROL_REPORT_VIEW_H
#define CLUSTER_CONTROL_REPORT_VIEW_H

#include <jansson.h>

/* Removes the certificates of all users but `user`, which may be "". */
void report_view_restrict(json_t *report, const char *user);

#endif
