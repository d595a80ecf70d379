/* Explains why a job's program cannot start. The kernel and the dynamic loader report most causes as
 * "No such file or directory" or "Exec format error". Thread-safe. */
#ifndef MAPREDUCE_EXECUTABLE_H
#define MAPREDUCE_EXECUTABLE_H

#include <stdbool.h>

enum { EXECUTABLE_WHY_BYTES = 320 };

/* Both functions return false if they find no cause, and otherwise describe it in `why`. */

/* Finds the faults that keep a script from starting on any machine. */
bool executable_find_defect(const char *path, char why[EXECUTABLE_WHY_BYTES]);
/* For a program or shared object that has failed to start in this process: also checks its
 * interpreter and its architecture. */
bool executable_explain_failure(const char *path, char why[EXECUTABLE_WHY_BYTES]);

#endif
