/* See output.h. With O_TMPFILE, even SIGKILL leaves nothing behind. A file system without it, such as NFS,
 * gets the temporary name from the start. */
#include "gateway/redis/export/output.h"

#include "base/rng.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { MODE = 0600 };

static int directory = -1;
static int file = -1;
static char temporary_name[64];
static bool has_name;

void export_output_discard(void)
{
    (void)unlinkat(directory, temporary_name, 0);
}

static void discard_and_exit(int number)
{
    export_output_discard();
    (void)signal(number, SIG_DFL);
    (void)raise(number);
}

bool export_output_open(const char *path)
{
    static const int signals[] = {SIGHUP, SIGINT, SIGTERM};
    (void)snprintf(temporary_name, sizeof(temporary_name), ".shardkv-export-%016" PRIx64,
                   rng_seed_from_system());
    char *copy = mem_strdup(path);
    directory = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    free(copy);
    if (directory < 0) {
        return false;
    }
    for (size_t i = 0; i < sizeof(signals) / sizeof(signals[0]); i++) {
        if (signal(signals[i], discard_and_exit) == SIG_IGN) { /* as under nohup */
            (void)signal(signals[i], SIG_IGN);
        }
    }
    (void)signal(SIGXFSZ, SIG_IGN);
    file = openat(directory, ".", O_TMPFILE | O_WRONLY | O_CLOEXEC, MODE);
    has_name = file < 0;
    if (has_name) {
        file = openat(directory, temporary_name, O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, MODE);
    }
    return file >= 0;
}

bool export_output_write(struct bytes bytes)
{
    for (size_t at = 0; at < bytes.size;) {
        ssize_t size = write(file, bytes.data + at, bytes.size - at);
        if (size < 0 && errno != EINTR) {
            return false;
        }
        at += size > 0 ? (size_t)size : 0;
    }
    return true;
}

bool export_output_commit(const char *path)
{
    char unnamed[32];
    (void)snprintf(unnamed, sizeof(unnamed), "/proc/self/fd/%d", file);
    return fsync(file) == 0 &&
           (has_name ||
            linkat(AT_FDCWD, unnamed, directory, temporary_name, AT_SYMLINK_FOLLOW) == 0) &&
           close(file) == 0 && renameat(directory, temporary_name, AT_FDCWD, path) == 0 &&
           fsync(directory) == 0;
}
