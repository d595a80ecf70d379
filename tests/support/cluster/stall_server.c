/* A preloaded library that blocks parts of a server while a file exists, for five minutes at most.
 *
 *   $STALL_PREFIX.stall-log      writes to the standard error that the process started with
 *   $STALL_PREFIX.stall-worker   the apply worker, which reads the clock before each job
 *   $STALL_PREFIX.stall-store    lookups in RocksDB, on whichever thread applies */
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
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

static void stall(const char *part)
{
    const char *prefix = getenv("STALL_PREFIX");
    if (prefix == NULL) {
        return;
    }
    int saved_errno = errno;
    char path[PATH_MAX];
    (void)snprintf(path, sizeof(path), "%s.stall-%s", prefix, part);
    for (int i = 0; i < POLLS_MAX && access(path, F_OK) == 0; i++) {
        (void)usleep(POLL_US);
    }
    errno = saved_errno;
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
    static _Thread_local char thread_name[16];
    if (next == NULL) {
        *(void **)&next = dlsym(RTLD_NEXT, "clock_gettime");
        (void)prctl(PR_GET_NAME, thread_name);
    }
    if (strcmp(thread_name, "raft-apply") == 0) {
        stall("worker");
    }
    return next(clock_id, tp);
}

void *rocksdb_get_pinned(void *db, const void *options, const char *key, size_t size, char **error)
{
    void *(*next)(void *, const void *, const char *, size_t, char **);
    *(void **)&next = dlsym(RTLD_NEXT, "rocksdb_get_pinned");
    stall("store");
    return next(db, options, key, size, error);
}
