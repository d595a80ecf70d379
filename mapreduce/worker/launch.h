/* Starts and stops the processes of one task: the task process (task.h) and, where user code is
 * confined or kept from the worker's credentials, its broker (broker.h). Used by one slot at a time. */
#ifndef MAPREDUCE_LAUNCH_H
#define MAPREDUCE_LAUNCH_H

#include "mapreduce/worker/slot.h"

struct task_process {
    pid_t pid; /* also of its process group; 0: not running */
    struct task_page *page;
    size_t page_size;
};

struct launch {
    struct task_process task, broker;
    int output_fd; /* standard output and error of the task process; non-blocking */
    char scratch[TASK_PATH_BYTES + TASK_NAME_BYTES]; /* its private TMPDIR, or "" */
};

/* `order` has no credentials; they are added for the process that needs them. False: see `why`.
 * Call launch_deinit in either case. */
bool launch_start(struct launch *launch, const struct worker *worker, const struct claim *claim,
                  json_t *order, char why[TASK_TEXT_BYTES]);
/* Kills the processes and returns the wait status of the task process. Copies its page to `page`,
 * with the broker's error if there is one. */
int launch_stop(struct launch *launch, struct task_page *page);
void launch_deinit(struct launch *launch);

#endif
