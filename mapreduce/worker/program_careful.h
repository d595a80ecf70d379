/* Runs a program on pieces of its input, and leaves out what it fails at (mapreduce/worker/program.h). One thread. */
#ifndef MAPREDUCE_PROGRAM_CAREFUL_H
#define MAPREDUCE_PROGRAM_CAREFUL_H

#include "mapreduce/worker/task.h"

struct careful;
/* `take` gets the lines of runs that have ended well, on the caller's thread, while a function below runs. gives */
struct careful *careful_create(struct task *task, const char *verb,
                               void (*take)(void *context, struct bytes line), void *context);
/* Where the input is to be written, unit by unit. Borrowed. */
FILE *careful_input(struct careful *careful);
void careful_end_unit(struct careful *careful);
void careful_finish(struct careful *careful); /* takes */

#endif
