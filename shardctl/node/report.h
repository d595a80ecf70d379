/* Fetches, awaits and prints the cluster report (docs/reference/cluster-report.md). Functions that
 * return int return CTL_DONE, or an exit code that has been reported. Thread: main. */
#ifndef SHARDCTL_NODE_REPORT_H
#define SHARDCTL_NODE_REPORT_H

#include "cluster/control/json_call.h"
#include "shardctl/ctl.h"

/* A call to the controllers. takes `body`; gives *reply. */
int report_call(struct ctl *ctl, const char *method, json_t *body, json_t **reply);
int report_fetch(struct ctl *ctl, json_t **out); /* gives */

/* True: the awaited state is reached. Otherwise it writes what is missing. */
typedef bool (*report_goal_fn)(const json_t *report, const void *context, char *missing,
                               size_t size);
/* Polls through failovers, and prints progress to standard error. gives the last report in *out. */
int report_await(struct ctl *ctl, report_goal_fn goal, const void *context, uint64_t timeout_ns,
                 json_t **out);
/* What the cluster is doing or waiting for, in a few words. */
void report_activity(const json_t *report, char *out, size_t size);

/* "90m" in `out`, which is returned. */
const char *report_duration_text(uint64_t ms, char out[32]);
/* The health, followed by its reasons, the notes and the jobs in progress. */
/* Prints the reasons why the cluster is not healthy, if any, on standard error. */
void report_warn(const json_t *report);
void report_print_health(const json_t *report);
void report_print_nodes(const json_t *report);
void report_print_jobs(const json_t *jobs);
void report_print_settings(const json_t *settings);

#endif
