/* Runs the command of `shardctl lock`, and stops it before the lock can expire.
 *
 *     shardctl --socket--> supervisor --> command --> its children
 *
 * The supervisor is a process in its own session, so it still acts when shardctl or its process
 * group is killed or suspended. It stops the command and all of its descendants when the deadline
 * approaches or the socket closes: with SIGTERM, and `grace_ms` later with SIGKILL. It also stops
 * the descendants that outlive the command. The command stays in shardctl's process group, and can
 * use the terminal. Deadlines are on the clock of client/lock/lock_clock.h. Thread: main. */
#ifndef SHARDCTL_LOCK_SUPERVISOR_H
#define SHARDCTL_LOCK_SUPERVISOR_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

struct supervisor {
    pid_t process;
    int socket;
};

enum {
    SUPERVISOR_STOPPED = -1, /* the command was stopped, or never started */
    SUPERVISOR_DIED = -2,    /* the supervisor was killed, so the command was killed too */
};

/* Forks, so call it before any thread starts. False: errno has the reason. */
bool supervisor_open(struct supervisor *supervisor, char *const *command, uint32_t grace_ms);
/* Lets the command run until the deadline. The first call starts it. */
void supervisor_permit(const struct supervisor *supervisor, uint64_t token, uint64_t deadline_ms);
/* Sends a signal to the command. */
void supervisor_signal(const struct supervisor *supervisor, int number);
/* True if the command and its descendants have exited. A signal ends the wait. */
bool supervisor_wait(const struct supervisor *supervisor, uint32_t wait_ms);
/* Stops what still runs. Returns the command's exit code as a shell does, or a value above. */
int supervisor_close(struct supervisor *supervisor);

#endif
