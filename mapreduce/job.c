/* See job.h: keys, rows, and how a job and its tasks change. */
#include "mapreduce/job.h"

#include "base/assert.h"
#include "base/clock.h"
#include "mapreduce/job_snapshot.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TASKS_A_TRANSACTION = 500 };
static_assert((int)TASKS_A_TRANSACTION < (int)SKV_STEPS_MAX,
              "each is a step, and the phase another");

static const char *const phase_names[JOB_PHASE_COUNT] = {"new", "map", "reduce", "commit"};

const char *job_phase_name(enum job_phase phase)
{
    return phase_names[phase];
}

bool job_phase_parse(struct bytes name, enum job_phase *out)
{
    for (int i = 0; i < JOB_PHASE_COUNT; i++) {
        if (bytes_equal(name, bytes_of_string(phase_names[i]))) {
            *out = (enum job_phase)i;
            return true;
        }
    }
    return false;
}

const char *job_key(char out[JOB_KEY_BYTES], const char *kind, const char *id)
{
    (void)snprintf(out, JOB_KEY_BYTES, JOB_TAG "%s/%s", kind, id != NULL ? id : "");
    return out;
}

const char *job_task_key(char out[JOB_KEY_BYTES], const char *kind, const struct task_name *name)
{
    (void)snprintf(out, JOB_KEY_BYTES, JOB_TAG "%s/%s/%s/%08u", kind, name->job,
                   phase_names[name->phase], name->number);
    return out;
}

/* ---- rows ---- */

static json_t *parse(const void *data, size_t size)
{
    json_t *json = size > 0 ? json_loadb(data, size, 0, NULL) : NULL;
    if (!json_is_object(json)) {
        json_decref(json);
        return NULL;
    }
    return json;
}

json_t *job_row_json(const struct skv_row *row)
{
    return parse(row->value, row->value_size);
}

int job_get(struct skv_client *client, const char *key, json_t **out, uint64_t *version)
{
    struct skv_result result;
    int code = skv_get(client, key, strlen(key), JOB_ANSWER_MS, &result);
    if (code == SKV_OK) {
        *out = parse(result.value, result.value_size);
        code = *out != NULL ? SKV_OK : SKV_INVALID;
        if (version != NULL) {
            *version = result.version;
        }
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

static int run_steps(struct skv_client *client, const struct skv_step *steps, size_t count,
                     uint64_t *number)
{
    struct skv_result result;
    int code = skv_txn(client, steps, count, sizeof(*steps), JOB_ANSWER_MS, &result);
    if (number != NULL) {
        *number = result.version;
    }
    skv_result_free(&result);
    return code;
}

int job_put(struct skv_client *client, const char *key, const json_t *value)
{
    char *text = json_dumps(value, JSON_COMPACT);
    struct skv_step step = step_of(SKV_THEN_PUT, key, text);
    int code = run_steps(client, &step, 1, NULL);
    free(text);
    return code;
}

int job_scan(struct skv_client *client, const char *prefix, job_row_fn each, void *context)
{
    return job_scan_some(client, prefix, 0, each, context);
}

int job_scan_some(struct skv_client *client, const char *prefix, uint64_t limit, job_row_fn each,
                  void *context)
{
    char why[SKV_ERROR_TEXT_BYTES];
    struct skv_scan_options options = {
        .size = sizeof(options), .prefix = prefix, .prefix_size = strlen(prefix), .limit = limit};
    struct skv_scan *scan;
    int code = skv_scan_open(client, &options, &scan, why, sizeof(why));
    if (code != SKV_OK) {
        return code;
    }
    const struct skv_row *row;
    while ((row = skv_scan_next(scan, JOB_ANSWER_MS))->code == SKV_OK && each(context, row)) {
    }
    code = row->code == SKV_NOT_FOUND ? SKV_OK : row->code;
    skv_scan_close(scan);
    return code;
}

/* ---- submitting ---- */

int job_create(struct skv_client *client, const char *id, const json_t *job)
{
    char job_row[JOB_KEY_BYTES], live_row[JOB_KEY_BYTES];
    char *text = json_dumps(job, JSON_COMPACT);
    struct skv_step steps[] = {step_of(SKV_IF_VERSION, job_key(job_row, "job", id), NULL),
                               step_of(SKV_THEN_PUT, job_row, text),
                               step_of(SKV_THEN_PUT, job_key(live_row, "live", id), "new")};
    int code = run_steps(client, steps, 3, NULL);
    free(text);
    return code;
}

int job_add_tasks(struct skv_client *client, const char *id, enum job_phase phase, json_t *tasks)
{
    char live_row[JOB_KEY_BYTES];
    size_t total = json_array_size(tasks);
    char(*keys)[JOB_KEY_BYTES] = mem_alloc(TASKS_A_TRANSACTION * sizeof(*keys));
    struct skv_step *steps = mem_alloc((TASKS_A_TRANSACTION + 1) * sizeof(*steps));
    int code = SKV_OK;
    steps[0] = step_of(SKV_IF_VALUE, job_key(live_row, "live", id), "new");
    for (size_t at = 0; at < total && code == SKV_OK;) {
        size_t count = 0;
        for (; count < TASKS_A_TRANSACTION && at < total; count++, at++) {
            struct task_name name = {id, phase, (uint32_t)at, JOB_NEW, 0};
            steps[count + 1] = step_of(SKV_THEN_PUT, job_task_key(keys[count], "todo", &name),
                                       json_dumps(json_array_get(tasks, at), JSON_COMPACT));
        }
        code = run_steps(client, steps, count + 1, NULL);
        for (size_t i = 1; i <= count; i++) {
            free((void *)steps[i].value);
        }
    }
    free(steps);
    free(keys);
    return code;
}

/* Appends the conditions under which a job's tasks and phase change; returns how many there are. */
static size_t add_conditions(const struct task_name *name, char keys[2][JOB_KEY_BYTES],
                             struct skv_step *steps)
{
    steps[0] =
        step_of(SKV_IF_VALUE, job_key(keys[0], "live", name->job), phase_names[name->during]);
    if (name->snapshot_version == 0) {
        return 1;
    }
    steps[1] = step_of(SKV_IF_VERSION, job_snapshot_key(keys[1], name->job), NULL);
    steps[1].version = name->snapshot_version;
    return 2;
}

/* The phase was not `from` any more: that is fine if somebody else did the same. */
static int change_phase(struct skv_client *client, const char *id, enum job_phase from,
                        uint64_t snapshot_version)
{
    char keys[2][JOB_KEY_BYTES];
    struct skv_step steps[3];
    const struct task_name name = {.job = id, .during = from, .snapshot_version = snapshot_version};
    size_t count = add_conditions(&name, keys, steps);
    steps[count++] = step_of(SKV_THEN_PUT, keys[0], phase_names[from + 1]);
    return run_steps(client, steps, count, NULL);
}

int job_begin(struct skv_client *client, const char *id)
{
    return change_phase(client, id, JOB_NEW, 0);
}

int job_advance(struct skv_client *client, const char *id, enum job_phase phase,
                uint64_t snapshot_version)
{
    int code = phase == JOB_COMMIT ? job_end(client, id, "done", "")
                                   : change_phase(client, id, phase, snapshot_version);
    return code == SKV_VERSION_MISMATCH || code == SKV_NOT_FOUND ? SKV_OK : code;
}

/* ---- tasks ---- */

/* SKV_VERSION_MISMATCH: the task has changed meanwhile. SKV_NOT_FOUND: the phase or the snapshot has. */
static int write_task(struct skv_client *client, const struct task_name *name, uint64_t version,
                      const json_t *task, const json_t *result)
{
    char keys[2][JOB_KEY_BYTES], todo_row[JOB_KEY_BYTES], done_row[JOB_KEY_BYTES];
    char *text = json_dumps(result != NULL ? result : task, JSON_COMPACT);
    struct skv_step steps[5];
    size_t conditions = add_conditions(name, keys, steps), count = conditions;
    steps[count] = step_of(SKV_IF_VERSION, job_task_key(todo_row, "todo", name), NULL);
    steps[count++].version = version;
    if (result != NULL) {
        steps[count++] = step_of(SKV_THEN_DELETE, todo_row, NULL);
        steps[count++] = step_of(SKV_THEN_PUT, job_task_key(done_row, "done", name), text);
    } else {
        steps[count++] = step_of(SKV_THEN_PUT, todo_row, text);
    }
    uint64_t number = 0;
    int code = run_steps(client, steps, count, &number);
    free(text);
    return code == SKV_VERSION_MISMATCH && number < conditions ? SKV_NOT_FOUND : code;
}

int job_change_task(struct skv_client *client, const struct task_name *name, task_change_fn change,
                    void *context, const json_t *result)
{
    char row[JOB_KEY_BYTES];
    uint64_t start_ns = clock_now_ns(clock_system());
    int code;
    (void)job_task_key(row, "todo", name);
    do {
        json_t *task;
        uint64_t version;
        code = job_get(client, row, &task, &version);
        if (code != SKV_OK) {
            continue;
        }
        enum task_step step = change(task, context);
        if (step != TASK_LEAVE) {
            code = write_task(client, name, version, task, step == TASK_FINISH ? result : NULL);
        }
        json_decref(task);
        /* Also when it is not known what came of it: `change` sees whether it was made. */
    } while (code != SKV_OK && code != SKV_NOT_FOUND && code != SKV_INVALID &&
             clock_now_ns(clock_system()) - start_ns < JOB_ANSWER_MS * NS_PER_MS);
    return code;
}
