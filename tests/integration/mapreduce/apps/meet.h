/* Do two run at the same time? Calls leave files in the folder SHARDKV_TEST_DIR, which the test's workers have in
 * their environment. */
#ifndef TESTS_MAPREDUCE_APPS_MEET_H
#define TESTS_MAPREDUCE_APPS_MEET_H

#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static inline const char *test_path(char path[4096], const char *name, long number)
{
    (void)snprintf(path, 4096, "%s/%s%ld", getenv("SHARDKV_TEST_DIR"), name, number);
    return path;
}

static inline void leave_file(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0666);
    if (fd < 0 || close(fd) != 0) {
        abort();
    }
}

static inline int count_files(const char *prefix)
{
    int count = 0;
    DIR *folder = opendir(getenv("SHARDKV_TEST_DIR"));
    for (struct dirent *file; folder != NULL && (file = readdir(folder)) != NULL;) {
        count += strncmp(file->d_name, prefix, strlen(prefix)) == 0;
    }
    if (folder != NULL) {
        (void)closedir(folder);
    }
    return count;
}

/* True when two calls have been inside at the same time, now or before. Waits a few seconds for the other one. */
static inline bool meet(void)
{
    enum { TRIES = 300, PAUSE_MS = 10 };
    char own[4096], met[4096];
    bool together = false;
    (void)test_path(met, "met-", 0);
    leave_file(test_path(own, "inside-", getpid()));
    for (int i = 0; i < TRIES && !together; i++) {
        together = access(met, F_OK) == 0 || count_files("inside-") >= 2;
        (void)poll(NULL, 0, together ? 0 : PAUSE_MS);
    }
    if (together) {
        leave_file(met);
    }
    (void)unlink(own);
    return together;
}

#endif
