/* A worker with a sandbox or credentials runs each map and reduce task as two processes. The task process runs
 * user code and never has credentials. The broker has them, and does the task's network I/O.
 *
 * The task process cannot request anything. The broker follows its own copy of the order, and sends
 * these items over a socket pair, each only if the task needs it:
 *
 *   1. the program, as a file descriptor
 *   2. map: batches of rows, each a u32 size and pairs of sized key and value; then an empty batch
 *   3. reduce: a descriptor for each sorted run of another worker
 *   4. reduce: a descriptor for the output. The task sends one byte when it has written the file,
 *      and the broker sends one when it has synced the file, or stored it in the cluster.
 *
 * All functions exit the process on failure. The slot reports the broker's error, if there is one. */
#ifndef MAPREDUCE_BROKER_H
#define MAPREDUCE_BROKER_H

#include "mapreduce/worker/task.h"

/* The body of the broker process. */
void broker_serve(struct task *task, int socket);

/* For the task process, which has task->broker. */
int broker_receive_file(struct task *task); /* gives a close-on-exec descriptor */
void broker_receive_rows(struct task *task, input_row_fn each, void *context);
void broker_store_output(struct task *task);

#endif
