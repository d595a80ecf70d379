/* See program_careful.h. A piece of input and the output of the run under way are in files without a name, so both may
 * be of any size. */
#include "mapreduce/worker/program_careful.h"

#include "mapreduce/worker/program.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    /* large enough that starting the program costs little beside its work */
    PIECE_BYTES = 16 * 1024 * 1024,
    PIECE_UNITS_MAX = 1024 * 1024,
    TRIES = 3,
    SHOWN_BYTES = 160,
    COPY_BYTES = 256 * 1024,
};

struct careful {
    struct task *task;
    const char *verb;
    void (*take)(void *context, struct bytes line);
    void *context;
    FILE *input, *output;
    off_t *ends; /* of units in `input` */
    size_t count;
    off_t from, to; /* of the run under way */
    bool works;     /* it has ended well at least once */
};

static FILE *open_unnamed(struct task *task)
{
    FILE *file = fdopen(task_unnamed_file(task), "w+e");
    if (file == NULL) {
        task_fail(task, "cannot open a file: %s", strerror(errno));
    }
    return file;
}

struct careful *careful_create(struct task *task, const char *verb,
                               void (*take)(void *context, struct bytes line), void *context)
{
    struct careful *careful = mem_calloc(1, sizeof(*careful));
    careful->task = task;
    careful->verb = verb;
    careful->take = take;
    careful->context = context;
    careful->input = open_unnamed(task);
    careful->output = open_unnamed(task);
    careful->ends = mem_alloc(PIECE_UNITS_MAX * sizeof(off_t));
    return careful;
}

FILE *careful_input(struct careful *careful)
{
    return careful->input;
}

/* Empties it. */
static void begin_anew(struct careful *careful, FILE *file)
{
    rewind(file);
    if (ftruncate(fileno(file), 0) != 0) {
        task_fail(careful->task, "cannot truncate a file: %s", strerror(errno));
    }
}

/* ---- one run ---- */

static void copy_input(void *context, FILE *input)
{
    struct careful *careful = context;
    uint8_t *bytes = mem_alloc(COPY_BYTES);
    for (off_t at = careful->from; at < careful->to && !ferror(input);) {
        size_t wanted = careful->to - at < COPY_BYTES ? (size_t)(careful->to - at) : COPY_BYTES;
        ssize_t size = pread(fileno(careful->input), bytes, wanted, at);
        if (size <= 0) {
            task_fail(careful->task, "cannot read a temporary file: %s", strerror(errno));
        }
        (void)fwrite(bytes, 1, (size_t)size, input);
        at += size;
    }
    free(bytes);
}

static void keep_line(void *context, struct bytes line)
{
    const struct careful *careful = context;
    (void)fwrite_unlocked(line.data, 1, line.size, careful->output);
    (void)fputc_unlocked('\n', careful->output);
}

static bool run_program(struct careful *careful, char why[PROGRAM_WHY_BYTES])
{
    const struct program_process process = {careful->task, careful->verb, copy_input, keep_line,
                                            careful};
    begin_anew(careful, careful->output);
    bool ended_well = program_process_run(&process, why);
    careful->works = careful->works || ended_well;
    return ended_well;
}

static void take_output(struct careful *careful)
{
    char *line = NULL;
    size_t capacity = 0;
    ssize_t size;
    if (fflush(careful->output) != 0) {
        task_fail(careful->task, "cannot buffer the program's output: %s", strerror(errno));
    }
    rewind(careful->output);
    while ((size = getline(&line, &capacity, careful->output)) > 0) {
        careful->take(careful->context, bytes_of(line, (size_t)size - 1));
    }
    free(line);
}

/* ---- units ---- */

/* Ends the task, unless it may go on without the unit. */
static void blame_unit(struct careful *careful, const char *why)
{
    char shown[SHOWN_BYTES + 1] = "", unused[PROGRAM_WHY_BYTES];
    off_t size = careful->to - careful->from;
    ssize_t got = pread(fileno(careful->input), shown,
                        size < SHOWN_BYTES ? (size_t)size : SHOWN_BYTES, careful->from);
    careful->from = careful->to; /* when it fails without any input, the unit is not to blame */
    if (!careful->works && !run_program(careful, unused)) {
        task_fail(careful->task, "%s", why);
    }
    shown[got > 0 ? strcspn(shown, "\n") : 0] = '\0';
    if (!json_is_true(json_object_get(careful->task->job, "skip_bad"))) {
        task_fail(careful->task, "%s; at row %s%s", why, shown, size > SHOWN_BYTES ? "..." : "");
    }
    fprintf(stderr, "skipped: %s%s: %s\n", shown, size > SHOWN_BYTES ? "..." : "", why);
    task_count(careful->task, "skipped rows", 1);
}

struct units {
    size_t first, count;
    bool fails; /* known from a run of these and others that did well */
};

/* In their order. True: some were at fault. */
static bool run_units(struct careful *careful, struct units units)
{
    char why[PROGRAM_WHY_BYTES];
    bool alone = units.count == 1, ended_well = false;
    careful->from = units.first > 0 ? careful->ends[units.first - 1] : 0;
    careful->to = careful->ends[units.first + units.count - 1];
    for (int tries = 0; !ended_well && tries < (alone ? TRIES : units.fails ? 0 : 1); tries++) {
        ended_well = run_program(careful, why);
    }
    if (ended_well) {
        take_output(careful);
    } else if (alone) {
        blame_unit(careful, why);
    } else {
        size_t half = units.count / 2;
        bool found = run_units(careful, (struct units){units.first, half, false});
        found =
            run_units(careful, (struct units){units.first + half, units.count - half, !found}) ||
            found;
        return found;
    }
    return !ended_well;
}

static void run_piece(struct careful *careful)
{
    if (fflush(careful->input) != 0) {
        task_fail(careful->task, "cannot buffer the program's input: %s", strerror(errno));
    }
    if (careful->count > 0) {
        (void)run_units(careful, (struct units){0, careful->count, false});
    }
    careful->count = 0;
    begin_anew(careful, careful->input);
}

void careful_end_unit(struct careful *careful)
{
    off_t end = ftello(careful->input);
    careful->ends[careful->count++] = end;
    if (end >= PIECE_BYTES || careful->count == PIECE_UNITS_MAX) {
        run_piece(careful);
    }
}

void careful_finish(struct careful *careful)
{
    run_piece(careful);
    (void)fclose(careful->input);
    (void)fclose(careful->output);
    free(careful->ends);
    free(careful);
}
