/* See output.h. The rows go into a new file beside the old one, which takes its name when it is
 * complete and on the disk. */
#include "shardctl/output.h"

#include "base/bytes.h"
#include "base/mutant.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LINKS_MAX = 40 }; /* as the kernel follows */

static char *volatile unfinished; /* for the signal handler, which has nowhere else to look */

static void remove_unfinished(int signal_number)
{
    if (unfinished != NULL) {
        (void)unlink(unfinished);
    }
    (void)signal(signal_number, SIG_DFL);
    (void)raise(signal_number);
}

static void watch_signals(void)
{
    static const int ending[] = {SIGINT, SIGTERM, SIGHUP};
    for (size_t i = 0; i < sizeof(ending) / sizeof(ending[0]); i++) {
        struct sigaction before;
        struct sigaction action = {.sa_handler = remove_unfinished, .sa_flags = SA_NODEFER};
        /* What was told to be left alone (nohup) stays so. */
        if (sigaction(ending[i], NULL, &before) == 0 && before.sa_handler == SIG_DFL) {
            (void)sigaction(ending[i], &action, NULL);
        }
    }
}

/* How long the folder's part of a path is, with its slash. */
static size_t folder_size(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash != NULL ? (size_t)(slash - path) + 1 : 0;
}

/* Where the links of `path` lead, also when nothing is there yet. NULL: in a circle. */
static char *follow_links(const char *path)
{
    char *at = mem_strdup(path);
    for (int i = 0; i < LINKS_MAX; i++) {
        char link[PATH_MAX];
        ssize_t size = readlink(at, link, sizeof(link) - 1);
        if (size < 0) {
            return at;
        }
        struct buf next = {0};
        link[size] = '\0';
        buf_append(&next, at, link[0] == '/' ? 0 : folder_size(at));
        buf_append(&next, link, (size_t)size + 1);
        free(at);
        at = (char *)next.data;
    }
    free(at);
    errno = ELOOP;
    return NULL;
}

/* The shell has created the file of a redirection with its own umask. */
static void make_stdout_private(const struct stat *status)
{
    if (S_ISREG(status->st_mode)) {
        (void)fchmod(STDOUT_FILENO, status->st_mode & S_IRWXU);
    }
}

static bool say(char *why, size_t why_size, const char *what, const char *path)
{
    (void)snprintf(why, why_size, "cannot write %.150s: %s%s", path, strerror(errno), what);
    return false;
}

static void forget(struct output *output)
{
    unfinished = NULL;
    free(output->path);
    free(output->temporary);
    output->path = NULL;
    output->temporary = NULL;
}

static bool open_beside(struct output *output, bool exists, char *why, size_t why_size)
{
    static const char name[] = ".shardctl-XXXXXX";
    struct buf temporary = {0};
    buf_append(&temporary, output->path, folder_size(output->path));
    buf_append(&temporary, name, sizeof(name));
    output->temporary = (char *)temporary.data;
    int fd = mkostemp(output->temporary, O_CLOEXEC);
    if (fd < 0) {
        (void)say(why, why_size,
                  exists ? " (cannot create a temporary file in its directory; redirect with > "
                           "instead)"
                         : "",
                  output->path);
        forget(output);
        return false;
    }
    unfinished = output->temporary;
    if (MUTANT(export_widens_file_mode)) {
        (void)fchmod(fd, 0644);
    }
    output->file = fdopen(fd, "w");
    return true;
}

bool output_open(struct output *output, const char *path, char *why, size_t why_size)
{
    struct stat before;
    struct stat standard = {0};
    *output = (struct output){.file = stdout};
    bool exists = stat(path, &before) == 0;
    bool is_standard = fstat(STDOUT_FILENO, &standard) == 0 && exists &&
                       before.st_dev == standard.st_dev && before.st_ino == standard.st_ino;
    if (strcmp(path, "-") == 0 || is_standard) { /* by whatever name: /dev/stdout */
        make_stdout_private(&standard);
        return true;
    }
    if (exists && !S_ISREG(before.st_mode)) {
        int fd = open(path, O_WRONLY | O_CLOEXEC | O_NOCTTY);
        output->file = fd >= 0 ? fdopen(fd, "w") : NULL;
        return output->file != NULL || say(why, why_size, "", path);
    }
    output->path = follow_links(path);
    if (output->path == NULL) {
        return say(why, why_size, "", path);
    }
    watch_signals();
    return open_beside(output, exists, why, why_size);
}

/* A name is on the disk when its folder is. */
static void sync_folder(const char *path)
{
    struct buf folder = {0};
    buf_append(&folder, path, folder_size(path));
    buf_append(&folder, ".", 2);
    int fd = open((const char *)folder.data, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd >= 0) {
        (void)fsync(fd); /* some file systems cannot */
        (void)close(fd);
    }
    buf_deinit(&folder);
}

bool output_close(struct output *output, bool complete, char *why, size_t why_size)
{
    bool written = fflush(output->file) == 0 && !ferror(output->file);
    if (output->path != NULL) {
        written = written && fsync(fileno(output->file)) == 0;
    }
    int error = errno;
    if (output->file != stdout && fclose(output->file) != 0) {
        error = written ? errno : error;
        written = false;
    }
    errno = error;
    const char *path = output->path != NULL ? output->path : "the output";
    bool done = written || !complete || say(why, why_size, "", path);
    if (output->path != NULL && done && (complete || MUTANT(failed_export_replaces_file))) {
        done = rename(output->temporary, output->path) == 0 ||
               say(why, why_size, " (redirect with > instead)", output->path);
        complete = done;
        sync_folder(output->path);
    }
    if (output->path != NULL && !(done && complete)) {
        (void)unlink(output->temporary);
    }
    forget(output);
    return done;
}
