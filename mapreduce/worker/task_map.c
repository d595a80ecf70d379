/* See task.h: input rows through the user's map, and what it emits into sorted runs. */
#include "mapreduce/worker/program.h"

#include "mapreduce/groups.h"
#include "mapreduce/runs.h"

#include <stdio.h>
#include <string.h>

struct mapper {
    struct mr_emit emit; /* what user code gets */
    struct task *task;
    struct groups *groups;
    struct groups *combined; /* what a program has made of full groups; NULL: it is not asked to */
    struct program *program;
    uint64_t input_rows, emitted_rows;
};

/* ---- what is emitted ---- */

static void write_run(struct task *task, struct groups *groups)
{
    char name[TASK_NAME_BYTES], whole[TASK_NAME_BYTES + 16];
    size_t count;
    const struct group *sorted = groups_sort(groups, task->parts, &count);
    if (groups_error(groups) != NULL) {
        task_fail(task, "%s", groups_error(groups));
    }
    if (count > 0) {
        (void)snprintf(whole, sizeof(whole), "%s-%u", task_file_name(task, "map", name),
                       task->page->files);
        FILE *file = task_create_run(task, whole);
        run_write(file, sorted, count, (struct run_parts){0, task->parts});
        task_keep_run(task, whole, file);
        task->page->files++;
    }
    groups_clear(groups);
}

static void add_row(struct task *task, struct groups *groups, struct bytes key, struct bytes value)
{
    if (!groups_add(groups, key, value)) {
        write_run(task, groups);
        (void)groups_add(groups, key, value); /* an empty one has room for the largest row */
    }
}

static void check_size(struct task *task, struct bytes key, struct bytes value)
{
    if (key.size > GROUPS_ROW_BYTES_MAX || value.size > GROUPS_ROW_BYTES_MAX - key.size) {
        task_fail(task, "map emitted a row of %zu bytes; the limit is 16 MiB",
                  key.size + value.size);
    }
}

/* ---- combining by a program ---- */

static void feed_groups(void *context, struct program *program)
{
    struct mapper *mapper = context;
    size_t count;
    const struct group *sorted = groups_sort(mapper->groups, 1, &count);
    for (size_t i = 0; i < count; i++) {
        struct groups_cursor at = {0};
        struct bytes value;
        while (groups_next_value(&sorted[i], &at, &value)) {
            program_write(program, sorted[i].key, value);
        }
        program_end_unit(program);
    }
}

static void take_combined(void *context, struct bytes key, struct bytes value)
{
    struct mapper *mapper = context;
    check_size(mapper->task, key, value);
    add_row(mapper->task, mapper->combined, key, value);
}

/* All that is there, so that there is room. */
static void empty_groups(struct mapper *mapper)
{
    if (mapper->combined == NULL) {
        write_run(mapper->task, mapper->groups);
        return;
    }
    const struct program_io io = {feed_groups, take_combined, mapper};
    program_run(mapper->task, "combine", &io);
    groups_clear(mapper->groups);
}

/* ---- user code ---- */

static void emit_row(struct mapper *mapper, struct bytes key, struct bytes value)
{
    check_size(mapper->task, key, value);
    mapper->emitted_rows++;
    task_step(mapper->task);
    if (!groups_add(mapper->groups, key, value)) {
        empty_groups(mapper);
        (void)groups_add(mapper->groups, key, value);
    }
}

static void take_emitted(struct mr_emit *emit, struct mr_bytes key, struct mr_bytes value)
{
    emit_row((struct mapper *)emit, bytes_of(key.data, key.size), bytes_of(value.data, value.size));
}

static void take_count(struct mr_emit *emit, const char *name, uint64_t more)
{
    task_count(((struct mapper *)emit)->task, name, more);
}

static void take_written(void *context, struct bytes key, struct bytes value)
{
    emit_row(context, key, value);
}

static void map_row(void *context, uint64_t id, struct bytes key, struct bytes value)
{
    struct mapper *mapper = context;
    mapper->input_rows++;
    if (task_enter_row(mapper->task, id, key, value)) {
        mapper->task->functions->map((struct mr_bytes){key.data, key.size},
                                     (struct mr_bytes){value.data, value.size}, &mapper->emit);
        task_leave_row(mapper->task);
    }
}

/* Lines of a file go to the program as they are; rows of a cluster have a key. */
static void write_row(void *context, uint64_t id, struct bytes key, struct bytes value)
{
    struct mapper *mapper = context;
    (void)id;
    mapper->input_rows++;
    if (mapper->task->json_lines || input_path(mapper->task) == NULL) {
        program_write(mapper->program, key, value);
    } else {
        program_write_line(mapper->program, value);
    }
    program_end_unit(mapper->program);
}

static void feed(void *context, struct program *program)
{
    struct mapper *mapper = context;
    mapper->program = program;
    input_read(mapper->task, write_row, mapper);
}

void task_map(struct task *task)
{
    static const struct mr_application no_functions;
    size_t memory = (size_t)json_integer_value(json_object_get(task->job, "memory"));
    bool combines = json_is_true(json_object_get(task->job, "combine"));
    struct mapper mapper = {.emit = {.row = take_emitted, .count = take_count}, .task = task};
    if (combines) {
        memory = memory / 2 > GROUPS_BYTES_MIN ? memory / 2 : GROUPS_BYTES_MIN;
        mapper.combined = groups_create(memory, &no_functions);
    }
    mapper.groups =
        groups_create(memory, task->functions != NULL ? task->functions : &no_functions);
    if (task->program != NULL) {
        const struct program_io io = {feed, take_written, &mapper};
        program_run(task, "map", &io);
    } else {
        input_read(task, map_row, &mapper);
    }
    empty_groups(&mapper);
    if (combines) {
        write_run(task, mapper.combined);
    }
    task_count(task, "input rows", mapper.input_rows);
    task_count(task, "emitted rows", mapper.emitted_rows);
    /* Memory goes with the process. */
}
