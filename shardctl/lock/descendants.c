#include "shardctl/lock/descendants.h"

#include "base/bytes.h"

#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { KILL_PAUSE_MS = 10, KILL_ROUNDS_QUIET = 200 };

struct process {
    pid_t id;
    pid_t parent;
};

/* 0 if the process is gone. */
static pid_t parent_of(pid_t id)
{
    char text[256];
    (void)snprintf(text, sizeof(text), "/proc/%d/stat", id);
    int file = open(text, O_RDONLY | O_CLOEXEC);
    if (file < 0) {
        return 0;
    }
    ssize_t size = read(file, text, sizeof(text) - 1);
    (void)close(file);
    text[size > 0 ? size : 0] = '\0';
    const char *rest = strrchr(text, ')'); /* "ID (NAME) STATE PARENT ..." */
    const size_t skipped = strlen(") S ");
    return rest != NULL && strlen(rest) > skipped ? (pid_t)strtol(rest + skipped, NULL, 10) : 0;
}

/* Appends a struct process for each process of the machine. */
static void list_processes(struct buf *out)
{
    DIR *directory = opendir("/proc");
    if (directory == NULL) {
        return;
    }
    for (struct dirent *entry = readdir(directory); entry != NULL; entry = readdir(directory)) {
        struct process process = {.id = (pid_t)strtol(entry->d_name, NULL, 10)};
        if (process.id > 0) {
            process.parent = parent_of(process.id);
            buf_append(out, &process, sizeof(process));
        }
    }
    (void)closedir(directory);
}

void descendants_signal(int number)
{
    struct buf list = {0};
    list_processes(&list);
    struct process *all = (void *)list.data;
    size_t count = list.size / sizeof(*all);
    /* A breadth-first search that moves the descendants to the front. A shell gets the signal
     * before its child, so that it does not go on to its next command. */
    size_t found = 0;
    for (size_t visited = 0; visited <= found; visited++) {
        pid_t parent = visited == 0 ? getpid() : all[visited - 1].id;
        for (size_t i = found; i < count; i++) {
            if (all[i].parent == parent) {
                struct process child = all[i];
                all[i] = all[found];
                all[found++] = child;
                (void)kill(child.id, number);
            }
        }
    }
    buf_deinit(&list);
}

void descendants_kill(void)
{
    uint64_t rounds = 0;
    for (pid_t reaped = 0; reaped >= 0;) {
        reaped = waitpid(-1, NULL, WNOHANG);
        if (reaped != 0) {
            continue;
        }
        descendants_signal(SIGKILL);
        (void)poll(NULL, 0, KILL_PAUSE_MS);
        if (++rounds == KILL_ROUNDS_QUIET) {
            fprintf(stderr, "warning: lock: a process of the command cannot be killed, and may "
                            "run without the lock; waiting for it to exit\n");
        }
    }
}
