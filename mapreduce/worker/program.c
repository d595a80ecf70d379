/* See program.h: rows as lines, and back. */
#include "mapreduce/worker/program.h"

#include "backup/formats/jsonl.h"
#include "mapreduce/worker/program_careful.h"

#include <string.h>

struct program {
    struct task *task;
    const struct program_io *io;
    FILE *input;
    struct careful *careful; /* NULL: units do not matter */
};

/* ---- what it reads ---- */

static void write_part(struct program *program, struct bytes part, const char *bad)
{
    for (const char *c = bad; *c != '\0'; c++) {
        if (part.size > 0 && memchr(part.data, *c, part.size) != NULL) {
            task_fail(program->task,
                      "a row has a %s, which TSV cannot represent; use --format=json",
                      *c == '\t' ? "tab in its key" : "newline");
        }
    }
    if (part.size > 0) {
        (void)fwrite_unlocked(part.data, 1, part.size, program->input);
    }
}

void program_write(struct program *program, struct bytes key, struct bytes value)
{
    bool is_json = program->task->json_lines;
    if (ferror_unlocked(program->input) || /* it has closed its input, and the file knows */
        (is_json && jsonl_print(program->input, key, &value) != 0) || is_json) {
        return;
    }
    write_part(program, key, "\t\n");
    (void)fputc_unlocked('\t', program->input);
    write_part(program, value, "\n");
    (void)fputc_unlocked('\n', program->input);
}

void program_write_line(struct program *program, struct bytes line)
{
    if (!ferror_unlocked(program->input)) {
        write_part(program, line, "\n");
        (void)fputc_unlocked('\n', program->input);
    }
}

void program_end_unit(struct program *program)
{
    if (program->careful != NULL) {
        careful_end_unit(program->careful);
    }
}

/* ---- what it writes ---- */

static void take_json(const struct program *program, struct bytes line)
{
    struct jsonl_row row = {0};
    char why[256];
    if (jsonl_parse_as(JSONL_JOB, line, &row, why, sizeof(why)) != 0) {
        task_fail(program->task, "the program wrote a line that is not a valid row: %s", why);
    }
    if (row.ignored.size > 0) {
        task_fail(program->task,
                  "the program wrote a row with the unsupported member \"%s\"; a row has only a "
                  "key and a value",
                  (const char *)row.ignored.data);
    }
    program->io->take(program->io->context, buf_view(&row.key), buf_view(&row.value));
    jsonl_row_deinit(&row);
}

static void take_line(void *context, struct bytes line)
{
    const struct program *program = context;
    if (program->task->json_lines) {
        take_json(program, line);
        return;
    }
    const uint8_t *tab = line.size > 0 ? memchr(line.data, '\t', line.size) : NULL;
    size_t key_size = tab != NULL ? (size_t)(tab - line.data) : line.size;
    struct bytes value = tab != NULL ? bytes_of(tab + 1, line.size - key_size - 1) : BYTES_EMPTY;
    program->io->take(program->io->context, bytes_of(line.data, key_size), value);
}

/* ---- running ---- */

static void feed(void *context, FILE *input)
{
    struct program *program = context;
    program->input = input;
    program->io->feed(program->io->context, program);
}

void program_run(struct task *task, const char *verb, const struct program_io *io)
{
    struct program program = {.task = task, .io = io};
    if (task->careful) {
        program.careful = careful_create(task, verb, take_line, &program);
        feed(&program, careful_input(program.careful));
        careful_finish(program.careful);
        return;
    }
    char why[PROGRAM_WHY_BYTES];
    const struct program_process process = {task, verb, feed, take_line, &program};
    if (!program_process_run(&process, why)) {
        task_fail(task, "%s", why);
    }
}
