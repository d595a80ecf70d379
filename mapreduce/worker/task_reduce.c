/* See task.h: merges one part of all runs, and writes what the user's reduce makes of each key. */
#include "mapreduce/worker/program.h"

#include "base/codec.h"
#include "backup/formats/jsonl.h"
#include "mapreduce/groups.h"
#include "mapreduce/runs.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct reducer {
    struct mr_emit emit;
    struct mr_values values;
    struct task *task;
    struct merge *merge;
    FILE *file;
    bool to_cluster; /* rows as the commit reads them: u32 key size, u32 value size, key, value */
    uint64_t keys, output_rows;
};

/* ---- output ---- */

static void write_part(struct reducer *reducer, struct bytes part, const char *bad)
{
    for (const char *c = bad; *c != '\0'; c++) {
        if (part.size > 0 && memchr(part.data, *c, part.size) != NULL) {
            task_fail(reducer->task,
                      "an output row has a %s, which TSV cannot represent; use --format=json",
                      *c == '\t' ? "tab in its key" : "newline");
        }
    }
    if (part.size > 0) {
        (void)fwrite_unlocked(part.data, 1, part.size, reducer->file);
    }
}

static void write_output(struct reducer *reducer, struct bytes key, struct bytes value)
{
    reducer->output_rows++;
    task_step(reducer->task);
    if (reducer->to_cluster) {
        uint8_t sizes[8];
        if (key.size > SKV_KEY_BYTES_MAX || value.size > SKV_VALUE_BYTES_MAX) {
            task_fail(
                reducer->task,
                "an output row has a key of %zu bytes and a value of %zu bytes; the limits are 4 "
                "KiB and 8 MiB",
                key.size, value.size);
        }
        store_u32(sizes, (uint32_t)key.size);
        store_u32(sizes + 4, (uint32_t)value.size);
        (void)fwrite_unlocked(sizes, 1, sizeof(sizes), reducer->file);
        write_part(reducer, key, "");
        write_part(reducer, value, "");
    } else if (reducer->task->json_lines) {
        if (jsonl_print(reducer->file, key, &value) != 0) {
            task_fail(reducer->task, "cannot write the output: %s", strerror(errno));
        }
    } else {
        write_part(reducer, key, "\t\n");
        if (value.data != NULL) { /* a program's line without a tab stays one */
            (void)fputc_unlocked('\t', reducer->file);
        }
        write_part(reducer, value, "\n");
        (void)fputc_unlocked('\n', reducer->file);
    }
}

/* ---- user code ---- */

static void take_emitted(struct mr_emit *emit, struct mr_bytes key, struct mr_bytes value)
{
    write_output((struct reducer *)emit, bytes_of(key.data, key.size),
                 bytes_of(value.data, value.size));
}

static void take_count(struct mr_emit *emit, const char *name, uint64_t more)
{
    task_count(((struct reducer *)emit)->task, name, more);
}

static void take_written(void *context, struct bytes key, struct bytes value)
{
    write_output(context, key, value);
}

static int next_value(struct mr_values *values, struct mr_bytes *value)
{
    struct reducer *reducer = (struct reducer *)((char *)values - offsetof(struct reducer, values));
    struct bytes found;
    if (!merge_next_value(reducer->merge, &found)) {
        return 0;
    }
    task_step(reducer->task); /* a key may have values for hours */
    *value = (struct mr_bytes){found.data, found.size};
    return 1;
}

static bool next_key(struct reducer *reducer, struct bytes *key)
{
    enum { KEYS_A_LOOK = 1024 };
    if (reducer->keys++ % KEYS_A_LOOK == 0) {
        atomic_store_explicit(&reducer->task->page->at, merge_bytes_read(reducer->merge),
                              memory_order_relaxed);
    }
    return merge_next_key(reducer->merge, key);
}

static void reduce_all(struct reducer *reducer)
{
    struct bytes key;
    while (next_key(reducer, &key)) {
        if (task_enter_row(reducer->task, task_id_of_key(key), key, BYTES_EMPTY)) {
            reducer->task->functions->reduce((struct mr_bytes){key.data, key.size},
                                             &reducer->values, &reducer->emit);
            task_leave_row(reducer->task);
        }
    }
}

static void feed(void *context, struct program *program)
{
    struct reducer *reducer = context;
    struct bytes key, value;
    while (next_key(reducer, &key)) {
        while (merge_next_value(reducer->merge, &value)) {
            program_write(program, key, value);
        }
        program_end_unit(program);
    }
}

/* ---- the task ---- */

static void add_runs(struct reducer *reducer)
{
    struct task *task = reducer->task;
    struct fetcher *fetcher = fetcher_create(task);
    size_t i;
    json_t *run;
    json_array_foreach(json_object_get(task->order, "runs"), i, run)
    {
        uint32_t part;
        int fd = fetcher_open(fetcher, run, &part);
        int error = merge_add(reducer->merge, fd, part);
        if (error == ERR_IO) {
            task_fail(task, "cannot read %s: %s", json_string_value(json_object_get(run, "name")),
                      strerror(errno));
        } else if (error != 0) {
            task_lose_runs(task, run, err_text(error));
        }
        (void)close(fd);
    }
    fetcher_destroy(fetcher);
    atomic_store(&task->page->total, merge_bytes(reducer->merge));
}

void task_reduce(struct task *task)
{
    char name[TASK_NAME_BYTES];
    struct reducer reducer = {.emit = {.row = take_emitted, .count = take_count},
                              .values = {.next = next_value},
                              .task = task,
                              .merge = merge_create()};
    reducer.to_cluster = json_object_get(task->job, "output_prefix") != NULL;
    add_runs(&reducer);
    reducer.file = task_create_file(task, task_file_name(task, "reduce", name));
    if (task->program != NULL) {
        const struct program_io io = {feed, take_written, &reducer};
        program_run(task, "reduce", &io);
    } else {
        reduce_all(&reducer);
    }
    size_t damaged;
    if (merge_error(reducer.merge, &damaged) != 0) {
        task_lose_runs(task, json_array_get(json_object_get(task->order, "runs"), damaged),
                       err_text(ERR_CORRUPT));
    }
    task_keep_file(task, name, reducer.file);
    merge_destroy(reducer.merge);
    task_count(task, "output rows", reducer.output_rows);
}
