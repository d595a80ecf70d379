/* See task.h: files that other workers read, in the job's folder or in the cluster. What is on its way to the cluster
 * or from there is in a file without a name, which is gone with the process. */
#include "mapreduce/worker/task.h"

#include "mapreduce/files.h"
#include "mapreduce/worker/broker.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { BUFFER_BYTES = 256 * 1024 };

const char *task_file_name(const struct task *task, const char *kind, char out[TASK_NAME_BYTES])
{
    (void)snprintf(out, TASK_NAME_BYTES, "%s-%08u-%s", kind, task->number, task->attempt);
    return out;
}

int task_unnamed_file(struct task *task)
{
    char path[TASK_PATH_BYTES];
    const char *folder = getenv("TMPDIR");
    (void)snprintf(path, sizeof(path), "%s/shardkv-task.XXXXXX",
                   folder != NULL ? folder : "/var/tmp");
    int fd = mkostemp(path, O_CLOEXEC);
    if (fd < 0) {
        task_fail(task, "cannot write %s: %s; set TMPDIR to another directory",
                  path, strerror(errno));
    }
    (void)unlink(path);
    return fd;
}

void task_share_like_work(const struct task *task, int fd, unsigned modes)
{
    struct stat work;
    if (stat(task->work, &work) != 0) {
        return;
    }
    bool is_owned = fchown(fd, work.st_uid, (gid_t)-1) == 0;
    bool has_group = fchown(fd, (uid_t)-1, work.st_gid) == 0;
    if (is_owned || (has_group && (work.st_mode & S_IRWXG) != 0)) {
        (void)fchmod(fd, work.st_mode & modes & (has_group ? ~0u : ~(unsigned)S_IRWXG));
    }
}

FILE *task_create_file(struct task *task, const char *name)
{
    char path[TASK_PATH_BYTES];
    FILE *file;
    if (task->broker >= 0) { /* the sandbox would not let this process set the file's owner */
        file = fdopen(broker_receive_file(task), "we");
    } else if (task->work != NULL) {
        (void)snprintf(path, sizeof(path), "%s/%s", task->work, name);
        file = fopen(path, "wxe");
        if (file != NULL) {
            task_share_like_work(task, fileno(file), 0664);
        }
    } else {
        file = fdopen(task_unnamed_file(task), "w+e");
    }
    if (file == NULL) {
        task_fail(task, "cannot write %s: %s", name, strerror(errno));
    }
    (void)setvbuf(file, NULL, _IOFBF, BUFFER_BYTES);
    return file;
}

void task_keep_file(struct task *task, const char *name, FILE *file)
{
    int code = SKV_OK;
    errno = EIO; /* of a write that failed before, nobody has kept the reason */
    bool failed = ferror(file) || fflush(file) != 0;
    if (!failed && task->broker >= 0) {
        broker_store_output(task);
    } else if (!failed && task->work != NULL) {
        failed = fsync(fileno(file)) != 0;
    } else if (!failed) {
        code = files_put(task_cluster(task), json_string_value(json_object_get(task->job, "id")),
                         name, fileno(file));
        failed = code == SKV_IO;
    }
    if (failed || code != SKV_OK) {
        task_fail(task, "cannot write %s: %s", name,
                  failed ? strerror(errno) : skv_code_text(code));
    }
    if (fclose(file) != 0) {
        task_fail(task, "cannot write %s: %s", name, strerror(errno));
    }
}

bool task_program_is_in_cluster(const struct task *task)
{
    return task->work == NULL || json_object_get(task->job, "user") != NULL;
}

int task_open_file(struct task *task, const char *name, bool runs)
{
    char path[TASK_PATH_BYTES];
    int from = -1, flags = O_RDONLY | (runs ? 0 : O_CLOEXEC);
    if (runs ? !task_program_is_in_cluster(task) : task->work != NULL) {
        (void)snprintf(path, sizeof(path), "%s/%s", task->work, name);
        flags |= O_NOFOLLOW | O_NONBLOCK; /* user code can write to the folder */
    } else if (task->broker >= 0) {
        from = broker_receive_file(task);
        (void)snprintf(path, sizeof(path), "/proc/self/fd/%d", from);
    } else {
        /* In memory, as programs cannot be run from every disk. */
        from = runs ? memfd_create(name, MFD_CLOEXEC) : task_unnamed_file(task);
        int code = from < 0
                       ? SKV_IO
                       : files_get(task_cluster(task),
                                   json_string_value(json_object_get(task->job, "id")), name, from);
        if (code != SKV_OK) {
            task_fail(task, "cannot read %s: %s", name,
                      code == SKV_IO ? strerror(errno) : skv_code_text(code));
        }
        /* What is open for writing cannot be run. */
        (void)snprintf(path, sizeof(path), "/proc/self/fd/%d", from);
    }
    int fd = open(path, flags);
    if (fd < 0) {
        task_fail(task, "cannot read %s: %s", name, strerror(errno));
    }
    if (from >= 0) {
        (void)close(from);
    }
    return fd;
}
