/* See slot.h: which task is next. */
#include "mapreduce/worker/slot.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/rng.h"
#include "mapreduce/job_permissions.h"
#include "mapreduce/job_snapshot.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    JOBS_A_LOOK = 64,
    TASKS_A_LOOK = 64, /* one of them is taken at random, so that not all slots want the same */
    SECOND_RUNNER_MS = 5000,
    SLOW_EVERY_MS = 2000, /* all that is done has to be read to tell who is slow */
    CLEAN_EVERY_MS = 1000,
};

/* ---- beats ---- */

/* Have we seen the same beat of `id` for as long as a lease? */
static bool is_unchanged(struct worker *worker, const char *id, int64_t beat)
{
    uint64_t attempt = groups_hash(bytes_of_string(id));
    pthread_mutex_lock(&worker->mutex);
    uint64_t now_ns = clock_now_ns(clock_system());
    struct seen_beat *seen = &worker->seen[0];
    for (size_t i = 0; i < SEEN_MAX && seen->attempt != attempt; i++) {
        struct seen_beat *other = &worker->seen[i];
        seen = other->attempt == attempt || other->looked_ns < seen->looked_ns ? other : seen;
    }
    if (seen->attempt != attempt || seen->beat != beat) {
        *seen = (struct seen_beat){attempt, beat, now_ns, now_ns};
    }
    seen->looked_ns = now_ns;
    bool unchanged = now_ns - seen->since_ns >= JOB_LEASE_MS * NS_PER_MS;
    pthread_mutex_unlock(&worker->mutex);
    return unchanged;
}

static const char *id_of(const json_t *runner)
{
    const char *id = json_string_value(json_object_get(runner, "id"));
    return id != NULL ? id : "";
}

static bool is_silent(struct worker *worker, const json_t *runner)
{
    return is_unchanged(worker, id_of(runner), json_integer_value(json_object_get(runner, "beat")));
}

json_t *claim_runner(json_t *task, const char *attempt, size_t *index)
{
    json_t *runner;
    size_t i;
    json_array_foreach(json_object_get(task, "runners"), i, runner)
    {
        if (strcmp(id_of(runner), attempt) == 0) {
            if (index != NULL) {
                *index = i;
            }
            return runner;
        }
    }
    return NULL;
}

/* ---- looking at a job's tasks ---- */

struct look {
    struct worker *worker;
    uint64_t seen, free;  /* tasks; none seen: the phase is over */
    uint32_t number;      /* of a free one */
    uint32_t slow_number; /* of the one that has had one runner for longest */
    json_int_t slow_ms;
};

static uint32_t number_of_row(const struct skv_row *row)
{
    char digits[9] = "";
    if (row->key_size > 8) {
        memcpy(digits, (const char *)row->key + row->key_size - 8, 8);
    }
    return (uint32_t)strtoul(digits, NULL, 10);
}

static bool look_at_task(void *context, const struct skv_row *row)
{
    struct look *look = context;
    json_t *task = job_row_json(row), *runner;
    size_t i, alive = 0;
    json_int_t ms = 0;
    look->seen++;
    json_array_foreach(json_object_get(task, "runners"), i, runner)
    {
        alive += !is_silent(look->worker, runner);
        ms = json_integer_value(json_object_get(runner, "ms"));
    }
    if (task != NULL && alive == 0 && rng_seed_from_system() % ++look->free == 0) {
        look->number = number_of_row(row);
    }
    if (alive == 1 && ms >= SECOND_RUNNER_MS && ms > look->slow_ms) {
        look->slow_number = number_of_row(row);
        look->slow_ms = ms;
    }
    json_decref(task);
    return true;
}

/* True once in every `every_ms`, for one of the slots. */
static bool is_due(struct worker *worker, uint64_t *last_ns, uint64_t every_ms)
{
    pthread_mutex_lock(&worker->mutex);
    uint64_t now_ns = clock_now_ns(clock_system());
    bool due = now_ns - *last_ns >= every_ms * NS_PER_MS;
    *last_ns = due ? now_ns : *last_ns;
    pthread_mutex_unlock(&worker->mutex);
    return due;
}

/* Does it take twice as long as those that are done did? */
static bool is_slow(struct worker *worker, const struct claim *claim, json_int_t ms)
{
    json_t *totals;
    if (!json_is_true(json_object_get(claim->spec, "second_runners")) ||
        !is_due(worker, &worker->compared_ns, SLOW_EVERY_MS) ||
        job_totals(worker->client, claim->job, &totals) != SKV_OK) {
        return false;
    }
    const json_t *phase = json_object_get(totals, job_phase_name(claim->name.phase));
    json_int_t done = json_integer_value(json_object_get(phase, "done"));
    bool slow = done > 0 && ms > 2 * json_integer_value(json_object_get(phase, "ms")) / done;
    json_decref(totals);
    return slow;
}

/* ---- taking one ---- */

struct taking {
    struct worker *worker;
    struct claim *claim;
    size_t runners_max; /* with us */
    bool taken;
};

static enum task_step take(json_t *task, void *context)
{
    struct taking *taking = context;
    json_t *runners = json_object_get(task, "runners"), *runner;
    size_t alive = 0;
    taking->taken = claim_runner(task, taking->claim->attempt, NULL) != NULL;
    if (taking->taken) { /* by a try of which we have not heard */
        return TASK_LEAVE;
    }
    if (!json_is_array(runners)) {
        runners = json_array();
        (void)json_object_set_new(task, "runners", runners);
    }
    for (size_t i = json_array_size(runners); i > 0; i--) {
        runner = json_array_get(runners, i - 1);
        if (is_silent(taking->worker, runner)) {
            (void)json_array_remove(runners, i - 1);
        } else {
            alive++;
        }
    }
    if (alive >= taking->runners_max) {
        return TASK_LEAVE;
    }
    json_decref(
        taking->claim->task); /* rows to be skipped may have been added since it was found */
    taking->claim->task = json_incref(task);
    (void)json_array_append_new(
        runners, json_pack("{s:s, s:s, s:i, s:i, s:f}", "id", taking->claim->attempt, "worker",
                           taking->worker->name, "beat", 0, "ms", 0, "share", 0.0));
    taking->taken = true;
    return TASK_PUT;
}

static bool take_task(struct worker *worker, struct claim *claim, size_t runners_max)
{
    struct taking taking = {worker, claim, runners_max, false};
    ticket_create(claim->ticket, claim->attempt);
    claim->start_ns = claim->renewed_ns = clock_now_ns(clock_system());
    claim->taken_ns = task_now_ns();
    int code = job_change_task(worker->client, &claim->name, take, &taking, NULL);
    return code == SKV_OK && taking.taken;
}

/* ---- jobs ---- */

struct live_jobs {
    struct {
        char id[JOB_ID_BYTES];
        enum job_phase phase;
    } jobs[JOBS_A_LOOK];
    size_t count;
};

static bool note_job(void *context, const struct skv_row *row)
{
    struct live_jobs *live = context;
    size_t prefix = strlen(JOB_TAG "live/");
    enum job_phase phase;
    if (row->key_size > prefix && row->key_size - prefix < JOB_ID_BYTES &&
        job_phase_parse(bytes_of(row->value, row->value_size), &phase) && phase != JOB_NEW) {
        char *id = live->jobs[live->count].id;
        memcpy(id, (const char *)row->key + prefix, row->key_size - prefix);
        id[row->key_size - prefix] = '\0';
        live->jobs[live->count].phase = phase;
        live->count += job_id_is_valid(id);
    }
    return live->count < JOBS_A_LOOK;
}

void claim_deinit(struct claim *claim)
{
    json_decref(claim->spec);
    json_decref(claim->task);
    json_decref(claim->snapshot);
    claim->spec = claim->task = claim->snapshot = NULL;
}

/* Files of the job are on a disk that this worker must see, too. */
static bool sees_folder(const struct claim *claim)
{
    const char *work = json_string_value(json_object_get(claim->spec, "work"));
    if (work == NULL || access(work, R_OK | W_OK | X_OK) == 0) {
        return true;
    }
    static _Thread_local uint64_t last_ns;
    if (log_rate_limit(&last_ns, clock_now_ns(clock_system()), 60 * NS_PER_S)) {
        log_event(LOG_WARN, "job.left_out",
                  "job=%s reason=\"its directory %s is missing or inaccessible on this worker\"",
                  claim->job, work);
    }
    return false;
}

/* A task of the phase that claim->name has; *seen: how many are open. */
static bool find_in_phase(struct worker *worker, struct claim *claim, uint64_t *seen)
{
    char row[JOB_KEY_BYTES], below[2 * JOB_KEY_BYTES];
    struct look look = {.worker = worker};
    (void)snprintf(below, sizeof(below), "%s/%s/", job_key(row, "todo", claim->job),
                   job_phase_name(claim->name.phase));
    /* The first ones are those that have runners, and a few without. */
    int code = job_scan_some(worker->client, below, TASKS_A_LOOK, look_at_task, &look);
    if (code == SKV_OK && look.free == 0 && look.seen == TASKS_A_LOOK) {
        code = job_scan(worker->client, below, look_at_task, &look);
    }
    *seen = code == SKV_OK ? look.seen : UINT64_MAX;
    bool taken = false;
    if (look.free > 0) {
        claim->name.number = look.number;
        taken = take_task(worker, claim, 1);
    } else if (look.slow_ms > 0 && is_slow(worker, claim, look.slow_ms)) {
        claim->name.number = look.slow_number;
        taken = take_task(worker, claim, 2);
    }
    return taken;
}

/* A task of the phase that the job is in; *over: there is none, nor one under way. */
static bool find_now(struct worker *worker, struct claim *claim, bool *over)
{
    enum job_phase phase = claim->name.during;
    uint64_t open = 0;
    *over = false;
    if (phase == JOB_REDUCE) { /* map tasks that have to run again come first */
        claim->name.phase = JOB_MAP;
        bool taken = find_in_phase(worker, claim, &open);
        if (taken || open > 0) {
            return taken;
        }
    }
    claim->name.phase = phase;
    bool taken = find_in_phase(worker, claim, &open);
    *over = !taken && open == 0;
    return taken;
}

/* Reads the snapshot that a task would use. False: there is none now. A pending one is replaced,
 * unless another worker began with that less than a lease ago. */
static bool find_snapshot(struct worker *worker, struct claim *claim)
{
    char key[JOB_KEY_BYTES];
    uint64_t *version = &claim->name.snapshot_version;
    if (!json_is_true(json_object_get(claim->spec, "snapshot"))) {
        return true;
    }
    (void)job_snapshot_key(key, claim->job);
    if (job_get(worker->client, key, &claim->snapshot, version) != SKV_OK) {
        return false;
    }
    if (!job_snapshot_is_pending(claim->snapshot)) {
        return true;
    }
    if (json_integer_value(json_object_get(claim->snapshot, "tries")) == 0 ||
        is_unchanged(worker, key, (int64_t)*version)) {
        int code = job_snapshot_replace(worker->client, claim->job, claim->snapshot, *version);
        log_event(LOG_INFO, "job.snapshot_replaced", "job=%s result=\"%s\"", claim->job,
                  skv_code_text(code));
        slot_wake_others(worker);
    }
    return false;
}

/* A task of this job, if need be of its next phase, which then begins. */
static bool find_in_job(struct worker *worker, struct claim *claim)
{
    char row[JOB_KEY_BYTES];
    bool taken = false, over = true;
    if (job_get(worker->client, job_key(row, "job", claim->job), &claim->spec, NULL) != SKV_OK ||
        !sees_folder(claim) || !find_snapshot(worker, claim)) {
        return false;
    }
    for (;;) {
        enum job_phase phase = claim->name.during;
        taken = find_now(worker, claim, &over);
        if (!over ||
            job_advance(worker->client, claim->job, phase, claim->name.snapshot_version) !=
                SKV_OK ||
            phase == JOB_COMMIT) {
            return taken;
        }
        slot_wake_others(worker);
        claim->name.during = phase + 1;
    }
}

void worker_renew_snapshots(struct worker *worker)
{
    struct live_jobs live = {0};
    (void)job_scan(worker->client, JOB_TAG "live/", note_job, &live);
    for (size_t i = 0; i < live.count; i++) {
        if (live.jobs[i].phase != JOB_COMMIT) { /* until then a map task may have to run again */
            job_snapshot_renew(worker->client, live.jobs[i].id);
        }
    }
}

/* ---- cleaning ---- */

/* Sorted runs of jobs that have ended. */
static void sweep_folder(struct worker *worker)
{
    char path[FOLDER_PATH_BYTES + 256], key[JOB_KEY_BYTES];
    DIR *folder = opendir(worker->folder);
    const struct dirent *entry;
    while (folder != NULL && (entry = readdir(folder)) != NULL) {
        if (entry->d_type != DT_DIR || entry->d_name[0] == '.') {
            continue;
        }
        struct skv_result result;
        (void)job_key(key, "live", entry->d_name);
        int code = skv_get(worker->client, key, strlen(key), JOB_ANSWER_MS, &result);
        skv_result_free(&result);
        if (code == SKV_NOT_FOUND) {
            (void)snprintf(path, sizeof(path), "%s/%s", worker->folder, entry->d_name);
            (void)folder_delete(path); /* a task that is about to end may have written: next time */
        }
    }
    if (folder != NULL) {
        (void)closedir(folder);
    }
}

/* job_delete_work_fn. A folder outside the writable paths is left to another worker or the submitter. */
static bool delete_work(void *context, const char *work)
{
    const struct worker *worker = context;
    char path[PATH_MAX];
    int fd = sandbox_open_work(worker->sandbox, work);
    if (fd < 0) {
        return errno == ENOENT || errno == ENOTDIR;
    }
    int parent = openat(fd, "..", O_PATH | O_CLOEXEC);
    (void)close(fd);
    if (parent < 0) {
        return false;
    }
    (void)snprintf(path, sizeof(path), "/proc/self/fd/%d%s", parent, strrchr(work, '/'));
    bool deleted = folder_delete(path);
    (void)close(parent);
    return deleted;
}

static bool clean_job(void *context, const struct skv_row *row)
{
    struct worker *worker = context;
    char id[JOB_ID_BYTES];
    size_t prefix = strlen(JOB_TAG "clean/");
    if (row->key_size > prefix && row->key_size - prefix < sizeof(id)) {
        memcpy(id, (const char *)row->key + prefix, row->key_size - prefix);
        id[row->key_size - prefix] = '\0';
        /* Its runners hear of the end within that time, and write no more rows. A folder that is gone needs no such
         * care: nothing can be written to it. What fails is tried again. */
        bool is_quiet = row->value_size > 0 || is_unchanged(worker, id, 0);
        if (is_quiet && job_id_is_valid(id)) {
            (void)job_clean(worker->client, id, delete_work, worker);
        }
    }
    return !atomic_load(&worker->stopping);
}

static void clean(struct worker *worker)
{
    static _Thread_local uint64_t warned_ns;
    if (is_due(worker, &worker->cleaned_ns, CLEAN_EVERY_MS) &&
        job_scan(worker->client, JOB_TAG "clean/", clean_job, worker) == SKV_DENIED &&
        log_rate_limit(&warned_ns, clock_now_ns(clock_system()), 60 * NS_PER_S)) {
        log_event(LOG_ERROR, "worker.denied",
                  "text=\"cannot run jobs: the worker's user needs readwrite permission for all "
                  "keys, or for '%s' together with the role '%s'\"",
                  JOB_OWN_PREFIX, JOB_WORKER_ROLE);
    }
}

bool slot_find(struct worker *worker, struct claim *claim)
{
    struct live_jobs live = {0};
    if (is_due(worker, &worker->swept_ns, CLEAN_EVERY_MS)) {
        sweep_folder(worker);
    }
    (void)job_scan(worker->client, JOB_TAG "live/", note_job, &live);
    for (size_t i = 0; i < live.count && !atomic_load(&worker->stopping); i++) {
        *claim = (struct claim){0};
        memcpy(claim->job, live.jobs[i].id, sizeof(claim->job));
        claim->name = (struct task_name){claim->job, live.jobs[i].phase, 0, live.jobs[i].phase, 0};
        if (find_in_job(worker, claim)) {
            return true;
        }
        claim_deinit(claim);
    }
    clean(worker);
    return false;
}
