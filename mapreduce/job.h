/* Jobs as rows of the cluster. Thread-safe; every call waits for the cluster.
 *
 * There is no coordinator. All that one would know are rows, and whoever has a worker takes tasks by
 * changing them, if they are still as it read them. So no process is needed for a job but any worker,
 * two that do the same thing do no harm, and what keeps the state is what keeps everything else here:
 * replicas and their log. All rows share the tag {mapreduce}, so that one transaction can change them:
 *
 *   {mapreduce}job/ID                what was submitted; never changes
 *   {mapreduce}live/ID               the phase: new, map, reduce, commit; gone when the job has ended
 *   {mapreduce}todo/ID/PHASE/NUMBER  a task that is not done: its input, its runners, what failed
 *   {mapreduce}done/ID/PHASE/NUMBER  the run that counts, with its counters; of a map task also what it was, and which
 *                                    worker has its sorted runs
 *   {mapreduce}moment/ID/snapshot    the cluster snapshot from which rows are read (mapreduce/job_snapshot.h)
 *   {mapreduce}log/ID/...            errors, and what user code wrote to standard error
 *   {mapreduce}ended/ID              outcome and totals
 *   {mapreduce}clean/ID              rows and files are still to be deleted; the value: the folder they are in, if any
 *
 * With authorization, the ID names the submitter, and the servers keep other users out (proto/keys/job_keys.h).
 *
 * States of a job, with who changes them:
 *
 *   new --job_begin--> map --job_advance--> reduce --> commit --job_end--> done
 *   each of them, but not commit --job_end, by shardctl--> canceled;  each --job_end--> failed
 *
 * Each change of a task has the phase as a condition, and the version of the task's row. So what belongs to
 * a phase that is over, and a runner that lost its task, change nothing any more. A phase has its tasks
 * before it begins and never gets others: it is over when there is no row below todo/.
 *
 * Map tasks whose sorted runs are gone, with the worker that had them, are open once more while the job is in its
 * reduce phase (job_rerun_maps). No reduce task begins before they are done; those under way may not need them.
 * When the snapshot of the input is lost, all finished map and reduce tasks are reopened (job_snapshot_replace). */
#ifndef MAPREDUCE_JOB_H
#define MAPREDUCE_JOB_H

#include "base/bytes.h"
#include "base/error.h"
#include "client/shardkv.h"
#include "proto/keys/job_keys.h"
#include <jansson.h>

enum {
    JOB_ANSWER_MS = 5000, /* that a call waits for */
    JOB_LEASE_MS = 10000, /* a runner that says nothing for so long has lost its task */
    JOB_RENEW_MS = 2500,
    JOB_ID_BYTES = 48,
    JOB_KEY_BYTES = 160,
};

enum job_phase { JOB_NEW, JOB_MAP, JOB_REDUCE, JOB_COMMIT };
enum { JOB_PHASE_COUNT = JOB_COMMIT + 1 };
const char *job_phase_name(enum job_phase phase);
/* False: the bytes name none. */
bool job_phase_parse(struct bytes name, enum job_phase *out);

struct task_name {
    const char *job;
    enum job_phase phase;
    uint32_t number;
    enum job_phase during; /* the job's phase: for a map task that runs again, that is JOB_REDUCE */
    /* The task changes only while the job's snapshot row has this version; 0: no such condition. */
    uint64_t snapshot_version;
};

/* "{mapreduce}KIND/ID" in `out`, which is returned; with a NULL id the prefix of all. */
const char *job_key(char out[JOB_KEY_BYTES], const char *kind, const char *id);
const char *job_task_key(char out[JOB_KEY_BYTES], const char *kind, const struct task_name *name);

/* All that follow return SKV_OK or another code of shardkv.h. */

/* gives *out. SKV_INVALID: the row is no JSON object. */
int job_get(struct skv_client *client, const char *key, json_t **out, uint64_t *version);
int job_put(struct skv_client *client, const char *key, const json_t *value);
/* Rows below a prefix in the order of their keys, until `each` returns false; the first `limit`, or with 0 all. */
typedef bool (*job_row_fn)(void *context, const struct skv_row *row);
int job_scan(struct skv_client *client, const char *prefix, job_row_fn each, void *context);
int job_scan_some(struct skv_client *client, const char *prefix, uint64_t limit, job_row_fn each,
                  void *context);
/* A row's value; NULL: no JSON object. gives. */
json_t *job_row_json(const struct skv_row *row);

/* ---- submitting ---- */

/* The id must be a new one: SKV_VERSION_MISMATCH. */
int job_create(struct skv_client *client, const char *id, const json_t *job);
int job_add_tasks(struct skv_client *client, const char *id, enum job_phase phase, json_t *tasks);
/* From now on workers take its tasks. */
int job_begin(struct skv_client *client, const char *id);

/* ---- tasks ---- */

enum task_step {
    TASK_PUT,    /* write what it was changed to */
    TASK_FINISH, /* it is done, with `result` */
    TASK_LEAVE,  /* all is as it should be */
};
/* May be called again with a newer state, so it depends on nothing else. */
typedef enum task_step (*task_change_fn)(json_t *task, void *context);
/* SKV_NOT_FOUND: the task is not open any more, or its job has another phase or snapshot. `result` is for TASK_FINISH. */
int job_change_task(struct skv_client *client, const struct task_name *name, task_change_fn change,
                    void *context, const json_t *result);

/* The runs that `worker` has made cannot be had, and an open reduce task needs them: all of its map tasks are open
 * again. SKV_OK also when somebody else has done that. */
int job_rerun_maps(struct skv_client *client, const struct task_name *reduce, const char *worker);

/* The phase has no open task: goes on to the next one. Another worker may have done that, or the snapshot has changed
 * (`snapshot_version` as in task_name): SKV_OK. */
int job_advance(struct skv_client *client, const char *id, enum job_phase phase,
                uint64_t snapshot_version);

/* ---- the end ---- */

/* `outcome`: done, failed, canceled. SKV_NOT_FOUND: there is no such job, or it has ended. SKV_BUSY: it is too late
 * to cancel it, as its output is being put in place. */
int job_end(struct skv_client *client, const char *id, const char *outcome, const char *error);
/* Tasks by phase, counters and the slowest tasks, of a job that has not ended. gives *out. */
int job_totals(struct skv_client *client, const char *id, json_t **out);
/* Deletes what an ended job needs no more, rows and files. SKV_IO: files are left; to be tried again.
 * `delete_work` deletes the work folder, whose path the submitter chose. False: it is left. */
typedef bool (*job_delete_work_fn)(void *context, const char *work);
int job_clean(struct skv_client *client, const char *id, job_delete_work_fn delete_work,
              void *context);
/* Deletes all that is left of it: what it was, how it ended, its logs. SKV_NOT_FOUND: there is no such job. SKV_BUSY:
 * it has not ended, or is still being cleaned up. */
int job_forget(struct skv_client *client, const char *id);

#endif
