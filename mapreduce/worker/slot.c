/* See slot.h: a slot's life, and what becomes of a task when its process has ended. */
#include "mapreduce/worker/slot.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/log.h"
#include "mapreduce/job_snapshot.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum {
    IDLE_MS =
        100, /* at first, as one job often follows another; up to IDLE_MS_MAX after some seconds */
    IDLE_MS_MAX = 800,
    BAD_ROW_CRASHES = 3,  /* then --skip-bad leaves it out */
    FINISH_TRY_MS = 60000 /* work that is done is not thrown away because the cluster is busy */
};

/* ---- what others are told ---- */

/* JSON has UTF-8 only, and programs write what they like. */
static json_t *make_text(struct buf *said)
{
    json_t *text = json_stringn(said->size > 0 ? (const char *)said->data : "", said->size);
    for (size_t i = 0; text == NULL && i < said->size; i++) {
        said->data[i] = said->data[i] < 0x80 ? said->data[i] : '?';
    }
    return text != NULL ? text : json_stringn((const char *)said->data, said->size);
}

static void write_log(struct worker *worker, struct claim *claim, struct ending *ending,
                      const char *error, const char *row)
{
    char key[JOB_KEY_BYTES], whole[JOB_KEY_BYTES + sizeof(claim->attempt)];
    json_t *entry =
        json_pack("{s:s, s:i, s:s, s:I, s:s, s:s*, s:s*, s:o}", "job", claim->job, "phase_number",
                  (int)claim->name.phase, "phase", job_phase_name(claim->name.phase), "task",
                  (json_int_t)claim->name.number, "worker", worker->name, "error", error, "row",
                  row, "said", make_text(&ending->said));
    (void)snprintf(whole, sizeof(whole), "%s/%s", job_task_key(key, "log", &claim->name),
                   claim->attempt);
    int code = job_put(worker->client, whole, entry);
    if (code != SKV_OK) {
        log_event(LOG_WARN, "task.log_lost", "job=%s reason=\"%s\"", claim->job,
                  skv_code_text(code));
    }
    json_decref(entry);
}

/* ---- done ---- */

static enum task_step finish(json_t *task, void *context)
{
    (void)task;
    (void)context;
    return TASK_FINISH; /* also when it was taken from us: whoever is first counts */
}

static json_t *make_result(const struct worker *worker, const struct claim *claim,
                           const struct ending *ending)
{
    const struct task_page *page = ending->page;
    json_t *counters = json_object();
    for (uint32_t i = 0; i < page->counter_count && i < TASK_COUNTERS_MAX; i++) {
        char name[TASK_COUNTER_NAME_BYTES];
        (void)snprintf(name, sizeof(name), "%.*s", TASK_COUNTER_NAME_BYTES - 1,
                       page->counters[i].name);
        (void)json_object_set_new(counters, name,
                                  json_integer((json_int_t)page->counters[i].value));
    }
    uint64_t ms = (clock_now_ns(clock_system()) - claim->start_ns) / NS_PER_MS;
    json_t *result =
        json_pack("{s:s, s:s, s:I, s:I, s:o}", "attempt", claim->attempt, "worker", worker->name,
                  "ms", (json_int_t)ms, "files", (json_int_t)page->files, "counters", counters);
    if (claim->name.phase == JOB_MAP) { /* its runs are with us, and it may have to run again */
        json_t *task = json_copy(claim->task);
        (void)json_object_del(task, "runners");
        (void)json_object_set_new(result, "task", task);
        (void)json_object_set_new(result, "attempt", json_string(claim->ticket));
        (void)json_object_set_new(result, "address", json_string(worker->address));
    }
    return result;
}

/* False: the result does not count, or it is not known whether it does. */
static bool task_done(struct worker *worker, struct claim *claim, struct ending *ending)
{
    json_t *result = make_result(worker, claim, ending);
    uint64_t start_ns = clock_now_ns(clock_system());
    int code;
    do {
        code = job_change_task(worker->client, &claim->name, finish, NULL, result);
    } while (code != SKV_OK && code != SKV_NOT_FOUND && code != SKV_INVALID &&
             !atomic_load(&worker->stopping) &&
             clock_now_ns(clock_system()) - start_ns < FINISH_TRY_MS * NS_PER_MS);
    json_decref(result);
    log_event(LOG_INFO, "task.done", "job=%s phase=%s task=%u result=\"%s\"", claim->job,
              job_phase_name(claim->name.phase), claim->name.number, skv_code_text(code));
    return code == SKV_OK;
}

/* ---- not done ---- */

struct failure {
    const struct claim *claim;
    const struct task_page *page;
    bool counts;
    bool skips; /* if the row is to blame, it may be left out */
    /* the next run is to find out which rows a program fails at (mapreduce/worker/program.h) */
    bool careful;
    json_int_t failures;
};

/* A row that has crashed often enough is left out from now on. True: the crash is the row's. */
static bool blame_row(json_t *task, const struct failure *failure)
{
    char id[32];
    json_t *crashes = json_object_get(task, "crashes"), *skip = json_object_get(task, "skip");
    if (failure->careful) {
        (void)json_object_set_new(task, "careful", json_true());
    }
    if (!failure->skips || !atomic_load(&failure->page->in_row)) {
        return false;
    }
    if (crashes == NULL) {
        (void)json_object_set_new(task, "crashes", crashes = json_object());
        (void)json_object_set_new(task, "skip", skip = json_array());
    }
    (void)snprintf(id, sizeof(id), "%llu", (unsigned long long)failure->page->row_id);
    json_int_t count = json_integer_value(json_object_get(crashes, id)) + 1;
    (void)json_object_set_new(crashes, id, json_integer(count));
    if (count == BAD_ROW_CRASHES) {
        (void)json_array_append_new(skip, json_integer((json_int_t)failure->page->row_id));
    }
    return true;
}

/* Gives the task back. */
static enum task_step give_back(json_t *task, void *context)
{
    struct failure *failure = context;
    size_t index = 0;
    failure->failures = json_integer_value(json_object_get(task, "failures"));
    if (claim_runner(task, failure->claim->attempt, &index) == NULL) {
        return TASK_LEAVE; /* given back by a try of which we have not heard, or taken from us */
    }
    (void)json_array_remove(json_object_get(task, "runners"), index);
    if (failure->counts && !blame_row(task, failure)) {
        (void)json_object_set_new(task, "failures", json_integer(++failure->failures));
    }
    return TASK_PUT;
}

static void task_failed(struct worker *worker, struct claim *claim, struct ending *ending)
{
    char row[TASK_TEXT_BYTES] = "", text[2 * TASK_TEXT_BYTES + 256];
    struct failure failure = {.claim = claim, .page = ending->page, .counts = !ending->stopped};
    bool skip_bad = json_is_true(json_object_get(claim->spec, "skip_bad"));
    failure.skips = ending->crashed && skip_bad;
    failure.careful = failure.counts && !json_is_true(json_object_get(claim->spec, "object"));
    int code = job_change_task(worker->client, &claim->name, give_back, &failure, NULL);
    if (atomic_load(&ending->page->in_row)) {
        task_page_show_row(ending->page, row);
    }
    /* Of a job that is over nothing should be left. */
    if (failure.counts && code != SKV_NOT_FOUND) {
        write_log(worker, claim, ending, ending->error, row[0] != '\0' ? row : NULL);
    }
    log_event(LOG_INFO, failure.counts ? "task.failed" : "task.given_back",
              "job=%s phase=%s task=%u reason=\"%s\"", claim->job,
              job_phase_name(claim->name.phase), claim->name.number,
              failure.counts || ending->page->lost[0] != '\0' || ending->page->snapshot_lost
                  ? ending->error
                  : "stopped");
    json_int_t failures_max = json_integer_value(json_object_get(claim->spec, "attempts"));
    if (code == SKV_OK && failure.counts && failure.failures >= failures_max) {
        (void)snprintf(text, sizeof(text), "%s task %u has failed %lld time%s: %s%s%s",
                       job_phase_name(claim->name.phase), claim->name.number,
                       (long long)failure.failures, failure.failures == 1 ? "" : "s", ending->error,
                       row[0] != '\0' ? "; at row " : "", row);
        (void)job_end(worker->client, claim->job, "failed", text);
    }
}

/* A task whose snapshot was discarded refuses the claim's changes. Other runners would have to wait
 * until its lease expires. */
static void give_back_stale(struct worker *worker, const struct claim *claim)
{
    struct task_name name = claim->name;
    struct failure failure = {.claim = claim};
    name.snapshot_version = 0;
    (void)job_change_task(worker->client, &name, give_back, &failure, NULL);
}

/* True: done, or not for a reason that says anything about this machine. */
static bool run_task(struct worker *worker, struct claim *claim)
{
    struct ending ending;
    bool counted = false;
    slot_run_process(worker, claim, &ending);
    if (ending.done) {
        if (ending.said.size > 0) {
            write_log(worker, claim, &ending, "", NULL);
        }
        counted = task_done(worker, claim, &ending);
    } else if (!claim->lost) {
        if (ending.page->lost[0] != '\0') {
            (void)job_rerun_maps(worker->client, &claim->name, ending.page->lost);
        }
        if (ending.page->snapshot_lost && claim->snapshot != NULL) {
            write_log(worker, claim, &ending, ending.error, NULL);
            (void)job_snapshot_discard(worker->client, &claim->name, claim->snapshot, ending.error);
        }
        task_failed(worker, claim, &ending);
    }
    if (!counted && claim->snapshot != NULL) {
        give_back_stale(worker, claim);
    }
    bool fine = ending.done || ending.stopped || ending.crashed;
    buf_deinit(&ending.said);
    free(ending.page);
    return fine;
}

/* Where nothing works, for want of a disk or an interpreter, tasks end at once. It would get all of them, again and
 * again, until the job has failed; so it waits longer each time, and others get them. */
static void hold_back(const struct worker *worker, int failures)
{
    enum { STEP_MS = 100, STEPS_MAX = 128 };
    uint64_t steps = backoff_delay(1, STEPS_MAX, (uint64_t)failures);
    for (uint64_t i = 0; i < steps && !atomic_load(&worker->stopping); i++) {
        (void)poll(NULL, 0, STEP_MS);
    }
}

static void wait_idle(struct worker *worker, uint64_t idle_ns)
{
    uint64_t until_ns = clock_now_ns(clock_system()) + idle_ns;
    const struct timespec until = {.tv_sec = (time_t)(until_ns / NS_PER_S),
                                   .tv_nsec = (long)(until_ns % NS_PER_S)};
    pthread_mutex_lock(&worker->mutex);
    (void)pthread_cond_clockwait(&worker->work_changed, &worker->mutex, CLOCK_MONOTONIC, &until);
    pthread_mutex_unlock(&worker->mutex);
}

void slot_wake_others(struct worker *worker)
{
    pthread_mutex_lock(&worker->mutex);
    pthread_cond_broadcast(&worker->work_changed);
    pthread_mutex_unlock(&worker->mutex);
}

void *slot_run(void *context)
{
    struct worker *worker = context;
    uint64_t idle_ms = IDLE_MS;
    int failures = 0;
    while (!atomic_load(&worker->stopping)) {
        struct claim claim = {0};
        if (!slot_find(worker, &claim)) {
            wait_idle(worker, idle_ms * NS_PER_MS);
            idle_ms += idle_ms < IDLE_MS_MAX ? idle_ms / 4 : 0;
            continue;
        }
        idle_ms = IDLE_MS;
        failures = run_task(worker, &claim) ? 0 : failures + 1;
        claim_deinit(&claim);
        slot_wake_others(worker);
        if (failures > 0) {
            hold_back(worker, failures);
        }
    }
    return NULL;
}
