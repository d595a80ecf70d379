/* See job.h: totals, the end of a job, and what is deleted after it. */
#include "mapreduce/files.h"
#include "mapreduce/job.h"
#include "mapreduce/job_permissions.h"
#include "mapreduce/job_snapshot.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SLOWEST_MAX = 5, DELETES_A_TRANSACTION = 500 };

/* ---- totals ---- */

struct totals {
    json_t *phases[JOB_PHASE_COUNT]; /* borrowed from `all` */
    json_t *counters, *slowest, *all;
};

static void add_to(json_t *object, const char *name, json_int_t more)
{
    json_int_t before = json_integer_value(json_object_get(object, name));
    (void)json_object_set_new(object, name, json_integer(before + more));
}

/* "{mapreduce}todo/ID/PHASE/NUMBER": the phase's totals; NULL: the key is none of these. */
static json_t *phase_of_row(const struct totals *totals, const struct skv_row *row,
                            enum job_phase *phase)
{
    const char *end = (const char *)row->key + row->key_size;
    const char *number = memrchr(row->key, '/', row->key_size);
    const char *name =
        number != NULL ? memrchr(row->key, '/', (size_t)(number - (const char *)row->key)) : NULL;
    if (name == NULL || number + 1 >= end ||
        !job_phase_parse(bytes_of(name + 1, (size_t)(number - name - 1)), phase)) {
        return NULL;
    }
    return totals->phases[*phase];
}

static bool take_todo(void *context, const struct skv_row *row)
{
    enum job_phase phase;
    json_t *total = phase_of_row(context, row, &phase);
    json_t *task = total != NULL ? job_row_json(row) : NULL;
    if (task != NULL) {
        json_t *runner;
        size_t i;
        double share = 0;
        add_to(total, "tasks", 1);
        json_array_foreach(json_object_get(task, "runners"), i, runner)
        {
            double own = json_number_value(json_object_get(runner, "share"));
            share = own > share ? own : share;
        }
        add_to(total, "running", i > 0);
        share += json_number_value(json_object_get(total, "share"));
        (void)json_object_set_new(total, "share", json_real(share));
    }
    json_decref(task);
    return true;
}

static void note_slow(struct totals *totals, enum job_phase phase, const struct skv_row *row,
                      const json_t *done)
{
    json_int_t ms = json_integer_value(json_object_get(done, "ms"));
    size_t at = 0;
    while (at < json_array_size(totals->slowest) &&
           json_integer_value(json_object_get(json_array_get(totals->slowest, at), "ms")) >= ms) {
        at++;
    }
    if (at < SLOWEST_MAX) {
        const char *number = (const char *)memrchr(row->key, '/', row->key_size) + 1;
        char digits[16];
        (void)snprintf(digits, sizeof(digits), "%.*s",
                       (int)((const char *)row->key + row->key_size - number), number);
        json_t *slow = json_pack("{s:s, s:I, s:I, s:s?}", "phase", job_phase_name(phase), "task",
                                 (json_int_t)strtoull(digits, NULL, 10), "ms", ms, "worker",
                                 json_string_value(json_object_get(done, "worker")));
        (void)json_array_insert_new(totals->slowest, at, slow);
        (void)json_array_remove(totals->slowest, SLOWEST_MAX);
    }
}

static bool take_done(void *context, const struct skv_row *row)
{
    struct totals *totals = context;
    enum job_phase phase;
    json_t *total = phase_of_row(totals, row, &phase);
    json_t *done = total != NULL ? job_row_json(row) : NULL;
    if (done != NULL) {
        const char *name;
        json_t *count;
        add_to(total, "tasks", 1);
        add_to(total, "done", 1);
        add_to(total, "ms", json_integer_value(json_object_get(done, "ms")));
        json_object_foreach(json_object_get(done, "counters"), name, count)
        {
            add_to(totals->counters, name, json_integer_value(count));
        }
        note_slow(totals, phase, row, done);
    }
    json_decref(done);
    return true;
}

int job_totals(struct skv_client *client, const char *id, json_t **out)
{
    char prefix[JOB_KEY_BYTES], below[JOB_KEY_BYTES + 1];
    struct totals totals = {
        .counters = json_object(), .slowest = json_array(), .all = json_object()};
    for (int i = JOB_MAP; i < JOB_PHASE_COUNT; i++) {
        totals.phases[i] = json_pack("{s:i, s:i, s:i, s:i, s:f}", "tasks", 0, "done", 0, "running",
                                     0, "ms", 0, "share", 0.0);
        (void)json_object_set_new(totals.all, job_phase_name((enum job_phase)i), totals.phases[i]);
    }
    (void)json_object_set_new(totals.all, "counters", totals.counters);
    (void)json_object_set_new(totals.all, "slowest", totals.slowest);
    (void)snprintf(below, sizeof(below), "%s/", job_key(prefix, "todo", id));
    int code = job_scan(client, below, take_todo, &totals);
    if (code == SKV_OK) {
        (void)snprintf(below, sizeof(below), "%s/", job_key(prefix, "done", id));
        code = job_scan(client, below, take_done, &totals);
    }
    if (code != SKV_OK) {
        json_decref(totals.all);
        return code;
    }
    *out = totals.all;
    return SKV_OK;
}

/* ---- the end ---- */

static int get_phase(struct skv_client *client, const char *row, enum job_phase *phase)
{
    struct skv_result result;
    int code = skv_get(client, row, strlen(row), JOB_ANSWER_MS, &result);
    if (code == SKV_OK && !job_phase_parse(bytes_of(result.value, result.value_size), phase)) {
        code = SKV_INVALID;
    }
    skv_result_free(&result);
    return code;
}

static struct skv_step step_of(enum skv_step_kind kind, const char *key, const char *value)
{
    return (struct skv_step){.kind = kind,
                             .key = key,
                             .key_size = strlen(key),
                             .value = value,
                             .value_size = value != NULL ? strlen(value) : 0};
}

int job_end(struct skv_client *client, const char *id, const char *outcome, const char *error)
{
    json_t *job;
    char row[JOB_KEY_BYTES], live[JOB_KEY_BYTES], ended[JOB_KEY_BYTES], clean[JOB_KEY_BYTES];
    struct skv_result result = {.code = SKV_VERSION_MISMATCH};
    (void)job_key(live, "live", id);
    (void)job_key(ended, "ended", id);
    (void)job_key(clean, "clean", id);
    int code = job_get(client, job_key(row, "job", id), &job, NULL);
    if (code != SKV_OK) {
        return code;
    }
    const char *work = json_string_value(json_object_get(job, "work"));
    while (code == SKV_OK && result.code == SKV_VERSION_MISMATCH) {
        enum job_phase phase;
        json_t *totals = NULL;
        code = get_phase(client, live, &phase);
        if (code == SKV_OK && phase == JOB_COMMIT && strcmp(outcome, "canceled") == 0) {
            code = SKV_BUSY;
        }
        code = code == SKV_OK ? job_totals(client, id, &totals) : code;
        if (code != SKV_OK) {
            break;
        }
        (void)json_object_set_new(totals, "outcome", json_string(outcome));
        (void)json_object_set_new(totals, "error", json_string(error));
        char *text = json_dumps(totals, JSON_COMPACT);
        struct skv_step steps[] = {step_of(SKV_IF_VALUE, live, job_phase_name(phase)),
                                   step_of(SKV_THEN_DELETE, live, NULL),
                                   step_of(SKV_THEN_PUT, ended, text),
                                   step_of(SKV_THEN_PUT, clean, work)};
        code = skv_txn(client, steps, 4, sizeof(*steps), JOB_ANSWER_MS, &result);
        code = code == SKV_VERSION_MISMATCH ? SKV_OK : code; /* another phase by now: look again */
        skv_result_free(&result);
        free(text);
        json_decref(totals);
    }
    if (code == SKV_OK && json_is_true(json_object_get(job, "snapshot"))) {
        job_snapshot_unpin(client, id);
    }
    json_decref(job);
    return code;
}

/* ---- what is left ---- */

struct deletion {
    struct skv_client *client;
    char (*keys)[JOB_KEY_BYTES];
    size_t count;
    int code;
};

static void delete_gathered(struct deletion *deletion)
{
    struct skv_step *steps = mem_calloc(deletion->count + 1, sizeof(*steps));
    struct skv_result result;
    for (size_t i = 0; i < deletion->count; i++) {
        steps[i] = step_of(SKV_THEN_DELETE, deletion->keys[i], NULL);
    }
    if (deletion->count > 0 && deletion->code == SKV_OK) {
        deletion->code = skv_txn(deletion->client, steps, deletion->count, sizeof(*steps),
                                 JOB_ANSWER_MS, &result);
        skv_result_free(&result);
    }
    deletion->count = 0;
    free(steps);
}

static bool gather_key(void *context, const struct skv_row *row)
{
    struct deletion *deletion = context;
    if (row->key_size < JOB_KEY_BYTES) {
        char *key = deletion->keys[deletion->count++];
        memcpy(key, row->key, row->key_size);
        key[row->key_size] = '\0';
    }
    if (deletion->count == DELETES_A_TRANSACTION) {
        delete_gathered(deletion);
    }
    return deletion->code == SKV_OK;
}

static int delete_below(struct skv_client *client, const char *kind, const char *id)
{
    char prefix[JOB_KEY_BYTES], below[JOB_KEY_BYTES + 1];
    struct deletion deletion = {.client = client,
                                .keys = mem_alloc(DELETES_A_TRANSACTION * sizeof(*deletion.keys))};
    (void)snprintf(below, sizeof(below), "%s/", job_key(prefix, kind, id));
    int code = job_scan(client, below, gather_key, &deletion);
    delete_gathered(&deletion);
    free(deletion.keys);
    return code == SKV_OK ? deletion.code : code;
}

/* Whether the folder is still to be deleted by somebody else: only where the job was submitted does a folder that is
 * not seen mean that there is none. */
static bool is_elsewhere(const json_t *job, const char *work)
{
    char host[256] = "";
    const char *submitter = json_string_value(json_object_get(job, "host"));
    (void)gethostname(host, sizeof(host) - 1);
    return access(work, F_OK) != 0 && submitter != NULL && strcmp(host, submitter) != 0;
}

static int delete_files(struct skv_client *client, const char *id, const json_t *job,
                        job_delete_work_fn delete_work, void *context)
{
    const char *work = json_string_value(json_object_get(job, "work"));
    if (work == NULL || !job_work_is_valid(id, job)) {
        return files_delete(client, id);
    }
    int code = json_object_get(job, "user") != NULL ? files_delete(client, id) : SKV_OK;
    if (code != SKV_OK) { /* the program of a job with an owner is always in the cluster */
        return code;
    }
    return !is_elsewhere(job, work) && delete_work(context, work) ? SKV_OK : SKV_IO;
}

int job_clean(struct skv_client *client, const char *id, job_delete_work_fn delete_work,
              void *context)
{
    char row[JOB_KEY_BYTES];
    json_t *job;
    int code = job_get(client, job_key(row, "job", id), &job, NULL);
    if (code != SKV_OK) {
        return code;
    }
    job_snapshot_unpin(client, id); /* in case the process that ended the job did not get to it */
    code = delete_below(client, "todo", id);
    code = code == SKV_OK ? delete_below(client, "done", id) : code;
    code = code == SKV_OK ? delete_below(client, "moment", id) : code;
    code = code == SKV_OK ? delete_files(client, id, job, delete_work, context) : code;
    if (code == SKV_OK) {
        struct skv_result result;
        (void)job_key(row, "clean", id);
        code = skv_delete(client, row, strlen(row), JOB_ANSWER_MS, &result);
        skv_result_free(&result);
    }
    json_decref(job);
    return code;
}

int job_forget(struct skv_client *client, const char *id)
{
    char job[JOB_KEY_BYTES], ended[JOB_KEY_BYTES], live[JOB_KEY_BYTES], clean[JOB_KEY_BYTES];
    struct skv_step steps[] = {
        step_of(SKV_IF_PRESENT, job_key(job, "job", id), NULL),
        step_of(SKV_IF_VERSION, job_key(live, "live", id), NULL), /* absent */
        step_of(SKV_IF_VERSION, job_key(clean, "clean", id), NULL),
        step_of(SKV_THEN_DELETE, job, NULL),
        step_of(SKV_THEN_DELETE, job_key(ended, "ended", id), NULL)};
    struct skv_result result;
    int code = delete_below(client, "log", id);
    if (code != SKV_OK) {
        return code;
    }
    code = skv_txn(client, steps, 5, sizeof(*steps), JOB_ANSWER_MS, &result);
    if (code == SKV_VERSION_MISMATCH) {
        code = result.version == 0 ? SKV_NOT_FOUND : SKV_BUSY;
    }
    skv_result_free(&result);
    return code;
}
