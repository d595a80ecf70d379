/* Programs that read and write lines: rows as `key TAB value`, or with the job's format as JSON objects.
 *
 * `program VERB` reads what `feed` writes with the functions below, while another thread gives what it says to `take`,
 * row by row. It has to read all of its input and end with 0.
 *
 * Careful runs. When a task has failed before, its input is cut into pieces, to find out at what. Each piece is a run
 * of its own, and counts only when the program has ended well; one at which it does not is halved, until a single unit
 * is left: a row, or for reduce a key with its values. Unit by unit the program fails at the same ones however it reads
 * ahead, so this works for any program that treats units one by one. What fails three times alone is named in the
 * task's log; it ends the task, or with --skip-bad it is left out and counted. */
#ifndef MAPREDUCE_PROGRAM_H
#define MAPREDUCE_PROGRAM_H

#include "mapreduce/worker/task.h"

struct program;
typedef void (*program_feed_fn)(void *context, struct program *program);
typedef void (*program_take_fn)(void *context, struct bytes key, struct bytes value);
struct program_io {
    program_feed_fn feed;
    program_take_fn take;
    void *context;
};
/* Ends the task when the program fails. */
void program_run(struct task *task, const char *verb, const struct program_io *io);

/* For `feed`. */
void program_write(struct program *program, struct bytes key, struct bytes value);
void program_write_line(struct program *program, struct bytes line); /* a line without a key */
void program_end_unit(struct program *program); /* what was written since the last one is a unit */

/* ---- one process (program_process.c) ---- */

enum { PROGRAM_WHY_BYTES = 256 };
struct program_process {
    struct task *task;
    const char *verb;
    /* Writes its input; what fails, `input` knows. */
    void (*feed)(void *context, FILE *input);
    /* Lines of its output, without their ends, on another thread. */
    void (*take)(void *context, struct bytes line);
    void *context;
};
/* False: it has failed, and `why` says how. A program that neither reads nor writes for as long as the job's timeout is
 * killed. */
bool program_process_run(const struct program_process *process, char why[PROGRAM_WHY_BYTES]);

#endif
