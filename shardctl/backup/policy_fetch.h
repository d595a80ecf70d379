/* Reads the cluster's policy (backup/files/saved_policy.h) from the controllers. */
#ifndef SHARDCTL_BACKUP_POLICY_FETCH_H
#define SHARDCTL_BACKUP_POLICY_FETCH_H

#include "backup/files/saved_policy.h"
#include "shardctl/ctl.h"

/* Updates the initialized *policy, and returns an exit code. If the user is no administrator, the
 * result is a denied policy. */
int policy_fetch(struct ctl *ctl, struct saved_policy *policy);
/* Prints a warning if a backup of `policy` lacks the users. */
void policy_warn_if_denied(const struct saved_policy *policy);

/* Polls the policy for `backup --follow` on a thread of its own, until the process exits. */
struct policy_tracker;

/* `ctl` is connected, and the journal has the changes up to `since_ms`. Returns NULL if the thread
 * cannot be started. */
struct policy_tracker *policy_tracker_start(const struct ctl *ctl, uint64_t since_ms,
                                            uint64_t poll_every_ns);
/* Waits until every change made before the call is known. Does not wait while the controllers are
 * unreachable, so that the journal of rows continues without them. Any thread. */
void policy_tracker_sync(struct policy_tracker *tracker);
/* Writes the changes since the last call, as saved_policy_write does. With `new_file`, it first
 * repeats the last record, because older files may be pruned. One thread at a time. */
void policy_tracker_write(struct policy_tracker *tracker, struct journal_writer *writer,
                          uint64_t group, bool new_file);

#endif
