/* See job.h: map tasks that have to run again. */
#include "mapreduce/job.h"

#include "base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    TASKS_AT_ONCE = 128,
    STEPS_A_TASK = 3,
    STEPS_FIRST = 2,
    /* of one task; then it is not workers that die, but a network that keeps them apart */
    RERUNS_MAX = 20,
};
static_assert(STEPS_FIRST + TASKS_AT_ONCE * STEPS_A_TASK <= (int)SKV_STEPS_MAX, "one transaction");

struct lost_task {
    char done[JOB_KEY_BYTES], todo[JOB_KEY_BYTES];
    uint64_t version;
    char *task;
};

struct lost_tasks {
    const struct task_name *reduce;
    const char *worker;
    struct lost_task *tasks;
    size_t count;
    bool too_often;
};

static bool gather(void *context, const struct skv_row *row)
{
    struct lost_tasks *lost = context;
    json_t *done = job_row_json(row), *task = json_object_get(done, "task");
    const char *worker = json_string_value(json_object_get(done, "worker"));
    if (worker != NULL && task != NULL && strcmp(worker, lost->worker) == 0 &&
        row->key_size < JOB_KEY_BYTES && row->key_size > 8) {
        struct lost_task *one = &lost->tasks[lost->count++];
        const char *number = (const char *)row->key + row->key_size - 8;
        struct task_name name = {lost->reduce->job, JOB_MAP, (uint32_t)strtoul(number, NULL, 10),
                                 JOB_REDUCE, 0};
        json_int_t reruns = json_integer_value(json_object_get(task, "reruns")) + 1;
        (void)json_object_set_new(task, "reruns", json_integer(reruns));
        lost->too_often = lost->too_often || reruns > RERUNS_MAX;
        (void)job_task_key(one->done, "done", &name);
        (void)job_task_key(one->todo, "todo", &name);
        one->version = row->version;
        one->task = json_dumps(task, JSON_COMPACT);
    }
    json_decref(done);
    return lost->count < TASKS_AT_ONCE;
}

static struct skv_step step_of(enum skv_step_kind kind, const char *key, const char *value)
{
    return (struct skv_step){.kind = kind,
                             .key = key,
                             .key_size = strlen(key),
                             .value = value,
                             .value_size = value != NULL ? strlen(value) : 0};
}

static int open_again(struct skv_client *client, const struct lost_tasks *lost)
{
    char live[JOB_KEY_BYTES], reduce[JOB_KEY_BYTES];
    struct skv_step *steps =
        mem_calloc(STEPS_FIRST + lost->count * STEPS_A_TASK, sizeof(struct skv_step));
    struct skv_result result;
    size_t count = 0;
    steps[count++] =
        step_of(SKV_IF_VALUE, job_key(live, "live", lost->reduce->job), job_phase_name(JOB_REDUCE));
    steps[count++] = step_of(SKV_IF_PRESENT, job_task_key(reduce, "todo", lost->reduce), NULL);
    for (size_t i = 0; i < lost->count; i++) {
        steps[count] = step_of(SKV_IF_VERSION, lost->tasks[i].done, NULL);
        steps[count++].version = lost->tasks[i].version;
    }
    for (size_t i = 0; i < lost->count; i++) {
        steps[count++] = step_of(SKV_THEN_DELETE, lost->tasks[i].done, NULL);
        steps[count++] = step_of(SKV_THEN_PUT, lost->tasks[i].todo, lost->tasks[i].task);
    }
    int code = skv_txn(client, steps, count, sizeof(*steps), JOB_ANSWER_MS, &result);
    skv_result_free(&result);
    free(steps);
    return code;
}

int job_rerun_maps(struct skv_client *client, const struct task_name *reduce, const char *worker)
{
    char row[JOB_KEY_BYTES], below[JOB_KEY_BYTES + 8];
    struct lost_tasks lost = {.reduce = reduce, .worker = worker};
    int code;
    bool more = true;
    lost.tasks = mem_calloc(TASKS_AT_ONCE, sizeof(*lost.tasks));
    (void)snprintf(below, sizeof(below), "%s/%s/", job_key(row, "done", reduce->job),
                   job_phase_name(JOB_MAP));
    do {
        code = job_scan(client, below, gather, &lost);
        more = lost.count == TASKS_AT_ONCE;
        if (code == SKV_OK && lost.count > 0 && !lost.too_often) {
            code = open_again(client, &lost);
        }
        for (size_t i = 0; i < lost.count; i++) {
            free(lost.tasks[i].task);
        }
        lost.count = 0;
    } while (code == SKV_OK && more && !lost.too_often);
    free(lost.tasks);
    if (lost.too_often) {
        char text[256];
        (void)snprintf(text, sizeof(text),
                       "map output was lost %d times, most recently on %s; check that the "
                       "workers can reach each other",
                       (int)RERUNS_MAX, worker);
        return job_end(client, reduce->job, "failed", text);
    }
    /* Somebody else was faster, or the reduce task is done: then whoever needs these looks again. */
    return code == SKV_VERSION_MISMATCH ? SKV_OK : code;
}
