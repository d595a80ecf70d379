/* Translates the cluster report (docs/reference/cluster-report.md) into Prometheus metrics.
 *
 * The metrics port has no authorization. The only text that is copied from the report is therefore
 * the nodes' addresses: no user name, backup destination or error message. */
#ifndef AGENT_WEB_CLUSTER_METRICS_H
#define AGENT_WEB_CLUSTER_METRICS_H

#include "base/bytes.h"

#include <jansson.h>

/* Appends the metrics. `report` is NULL if the controllers did not answer. A field that the report
 * lacks, as that of an older controller does, yields no sample. */
void cluster_metrics_write(const json_t *report, struct buf *out);

#endif
