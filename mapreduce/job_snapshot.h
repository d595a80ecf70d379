/* The cluster snapshot (client/snapshot/cluster_snapshot.h) from which all map tasks of a job read their rows.
 * A job whose description has "snapshot": true keeps it in the row {mapreduce}moment/ID/snapshot:
 *
 *   pinned     {"id", "groups": [{"id", "index", "addresses"}], "shards": [group of each shard]}
 *   pending    {"tries"}            a worker has to take one; no task may start
 *
 * With ordered prefixes, a pinned row also has the "map_version", and the "ranges" that overlap the input:
 * [{"shard", "start", "end"}], with bounds as in hex_key.h. "ordered": true means that no hash shard has input.
 *
 * In each state the row also has "prefix", of the input's keys, and the number of "restarts".
 *
 *   job_snapshot_create --> pinned or pending
 *   pinned --job_snapshot_discard--> pending --job_snapshot_replace--> pinned
 *
 * The output never mixes two snapshots, because:
 *
 *   1. A worker reads the row before it claims a task. Finishing the task and advancing the phase
 *      are conditional on that version of the row (task_name.snapshot_version).
 *   2. The row leaves the pending state only after every finished map and reduce task is reopened.
 *
 * Thread-safe. Functions return a code of shardkv.h, and wait for the cluster. */
#ifndef MAPREDUCE_JOB_SNAPSHOT_H
#define MAPREDUCE_JOB_SNAPSHOT_H

#include "mapreduce/job.h"

struct cluster_snapshot;

/* The row's key in `out`, which is returned. */
const char *job_snapshot_key(char out[JOB_KEY_BYTES], const char *id);
bool job_snapshot_is_pending(const json_t *row);
/* gives *out, for cluster_snapshot_free; its range borrows from `row`. False: the row holds no pinned
 * snapshot. */
bool job_snapshot_decode(const json_t *row, struct cluster_snapshot *out);

/* For a worker with a token, before it starts threads. The submitter writes the row's addresses, and
 * must not receive the token. A snapshot is then lost once the shard map omits one of its groups. */
void job_snapshot_ignore_addresses(void);

/* For a job that is being submitted. If the cluster does not answer in time, the row is pending.
 * SKV_UNSUPPORTED, SKV_DENIED: it refuses snapshots, for the reason in `why`. */
int job_snapshot_create(struct skv_client *client, const char *id, const char *prefix,
                        char why[SKV_ERROR_TEXT_BYTES]);
/* The map task `name` found the snapshot `row` lost, for the reason `why`. Fails the job if that has
 * happened too often. SKV_OK also if another worker was first, or the task is done. */
int job_snapshot_discard(struct skv_client *client, const struct task_name *name, const json_t *row,
                         const char *why);
/* Reopens the finished tasks and takes a new snapshot. `row` is pending, and has `version`. Only one
 * of several callers proceeds; the others get SKV_VERSION_MISMATCH. After any error the row is still
 * pending, or the job has failed: too many tries, or a refusal. */
int job_snapshot_replace(struct skv_client *client, const char *id, const json_t *row,
                         uint64_t version);

/* Best effort, and nothing happens if the job has no pinned snapshot. */
void job_snapshot_renew(struct skv_client *client, const char *id);
void job_snapshot_unpin(struct skv_client *client, const char *id);

#endif
