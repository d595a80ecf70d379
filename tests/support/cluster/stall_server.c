/* A preloaded library that blocks parts of a server while a file exists, for five minutes at most.
 *
 *   $STALL_PREFIX.stall-log      writes to the standard error that the process started with
 *   $STALL_PREFIX.stall-worker   the apply worker, which reads the clock before each job
 *   $STALL_PREFIX.stall-store    lookups in RocksDB, on whichever thread applies
 *
 * While $STALL_PREFIX.stall-clock exists, the wall clock is $STALL_CLOCK_MS (400) milliseconds slow. */
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { POLL_US = 10 * 1000, POLLS_MAX = 30 * 1000 };

void *rocksdb_get_pinned(void *db, const void *options, const char *key, size_t size, char **error);

static struct stat log_file;

__attribute__((constructor)) static void remember_log_file(void)
{
    (void)fstat(STDERR_FILENO, &log_file);
}

static bool is_wanted(const char *part)
{
    const char *prefix = getenv("STALL_PREFIX");
    if (prefix == NULL) {
        return false;
    }
    int saved_errno = errno;
    char path[PATH_MAX];
    (void)snprintf(path, sizeof(path), "%s.stall-%s", prefix, part);
    bool wanted = access(path, F_OK) == 0;
    errno = saved_errno;
    return wanted;
}

static void stall(const char *part)
{
    int saved_errno = errno;
    for (int i = 0; i < POLLS_MAX && is_wanted(part); i++) {
        (void)usleep(POLL_US);
    }
    errno = saved_errno;
}

static void set_back(struct timespec *time)
{
    static _Atomic long checked_tenth = -1;
    static _Atomic bool slow;
    long tenth = time->tv_sec * 10 + time->tv_nsec / (100L * 1000 * 1000);
    if (atomic_exchange(&checked_tenth, tenth) != tenth) {
        slow = is_wanted("clock");
    }
    if (slow) {
        const long billion = 1000L * 1000 * 1000;
        const char *text = getenv("STALL_CLOCK_MS");
        long ns = time->tv_sec * billion + time->tv_nsec -
                  (text != NULL ? strtol(text, NULL, 10) : 400) * 1000 * 1000;
        *time = (struct timespec){.tv_sec = ns / billion, .tv_nsec = ns % billion};
    }
}

ssize_t write(int fd, const void *buf, size_t n)
{
    struct stat file;
    if (fstat(fd, &file) == 0 && file.st_dev == log_file.st_dev && file.st_ino == log_file.st_ino) {
        stall("log");
    }
    return syscall(SYS_write, fd, buf, n);
}

int clock_gettime(clockid_t clock_id, struct timespec *tp)
{
    static _Thread_local int (*next)(clockid_t, struct timespec *);
    if (next == NULL) {
        *(void **)&next = dlsym(RTLD_NEXT, "clock_gettime");
    }
    char thread_name[16] = ""; /* changes with the thread's work */
    (void)prctl(PR_GET_NAME, thread_name);
    if (strcmp(thread_name, "raft-apply") == 0) {
        stall("worker");
    }
    int error = next(clock_id, tp);
    if (error == 0 && clock_id == CLOCK_REALTIME) {
        set_back(tp);
    }
    return error;
}

void *rocksdb_get_pinned(void *db, const void *options, const char *key, size_t size, char **error)
{
    void *(*next)(void *, const void *, const char *, size_t, char **);
    *(void **)&next = dlsym(RTLD_NEXT, "rocksdb_get_pinned");
    stall("store");
    return next(db, options, key, size, error);
}
