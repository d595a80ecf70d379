/* See task.h: puts the output in its place, which can be done again and again.
 *
 * Files: a folder of links to the parts is made and gets the output's name, so all of it is there at once. Whoever
 * comes second finds the folder with the job's id in .job, and is done, too.
 *
 * Rows: each part's are put, one task a part. They always come to the same, whoever puts them. */
#include "mapreduce/worker/task.h"

#include "base/codec.h"
#include "proto/keys/gateway_keys.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    ROWS_AT_ONCE = 512,
    ROWS_AT_ONCE_BYTES = 8 * 1024 * 1024,
    /* a put that begins before page->valid_until_ns ends within the lease */
    PUT_TIMEOUT_MS = 2000,
    PUT_TRIES = 60,
};

static const char *text_of(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

/* ---- files ---- */

static bool is_in_place(const struct task *task, const char *output)
{
    char path[TASK_PATH_BYTES], id[JOB_ID_BYTES + 1] = "";
    (void)snprintf(path, sizeof(path), "%s/.job", output);
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return false;
    }
    bool is_ours = fgets(id, sizeof(id), file) != NULL && strcmp(id, text_of(task->job, "id")) == 0;
    (void)fclose(file);
    return is_ours;
}

static void sync_folder(struct task *task, const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || fsync(fd) != 0) {
        task_fail(task, "cannot sync the output: %s", strerror(errno));
    }
    (void)close(fd);
}

static void link_parts(struct task *task, const char *folder)
{
    char from[TASK_PATH_BYTES], to[TASK_PATH_BYTES + 32];
    size_t i;
    json_t *part;
    json_array_foreach(json_object_get(task->order, "runs"), i, part)
    {
        if (strchr(json_string_value(part), '/') != NULL) {
            task_fail(task, "the job's record of part %zu is invalid", i);
        }
        (void)snprintf(from, sizeof(from), "%s/%s", task->work, json_string_value(part));
        (void)snprintf(to, sizeof(to), "%s/part-%05zu", folder, i);
        if (link(from, to) != 0) {
            task_fail(task, "cannot link %s into the output: %s", json_string_value(part),
                      strerror(errno));
        }
    }
    (void)snprintf(to, sizeof(to), "%s/.job", folder);
    FILE *file = fopen(to, "wxe");
    if (file == NULL || fputs(text_of(task->job, "id"), file) < 0 || fflush(file) != 0 ||
        fsync(fileno(file)) != 0 || fclose(file) != 0) {
        task_fail(task, "cannot write the output's .job file: %s", strerror(errno));
    }
    sync_folder(task, folder);
}

/* The output goes next to the work folder (job_work_is_valid). Folders are reached through descriptors,
 * or a symbolic link that user code creates meanwhile could redirect it. */
static void commit_files(struct task *task, const char *output)
{
    char folder[TASK_PATH_BYTES], opened[32];
    const char *name = strrchr(output, '/') + 1;
    if (chdir(task->work) != 0 || chdir("..") != 0) {
        task_fail(task, "cannot open the parent of %s: %s", output, strerror(errno));
    }
    (void)snprintf(folder, sizeof(folder), "%s/commit-%s", task->work, task->attempt);
    if (!is_in_place(task, name)) {
        int fd = mkdir(folder, 0777) == 0
                     ? open(folder, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
                     : -1;
        if (fd < 0) {
            task_fail(task, "cannot create a directory for %s: %s", output, strerror(errno));
        }
        task_share_like_work(task, fd, 0775);
        (void)snprintf(opened, sizeof(opened), "/proc/self/fd/%d", fd);
        link_parts(task, opened);
        if (rename(folder, name) != 0 && !is_in_place(task, name)) {
            task_fail(task, "cannot rename the output to %s: %s", output, strerror(errno));
        }
    }
    sync_folder(task, ".");
}

/* ---- rows ---- */

struct batch {
    struct task *task;
    struct skv_client *client;
    struct skv_command commands[ROWS_AT_ONCE];
    struct skv_result results[ROWS_AT_ONCE];
    size_t count, bytes;
};

/* Others may have the task by now, and be done with it, and rows may have been changed since. The slot either renews
 * our claim or ends this process. */
static void wait_for_claim(const struct task *task)
{
    enum { LOOK_MS = 50 };
    while (task_now_ns() >= atomic_load(&task->page->valid_until_ns)) {
        (void)poll(NULL, 0, LOOK_MS);
    }
}

static void batch_put(struct batch *batch)
{
    int code = SKV_OK;
    for (int i = 0; i < PUT_TRIES && batch->count > 0; i++) {
        wait_for_claim(batch->task);
        code = skv_run_many(batch->client, batch->commands, batch->count, batch->results);
        size_t left = 0;
        for (size_t k = 0; k < batch->count; k++) {
            if (batch->results[k].outcome == SKV_DONE) {
                free((void *)(uintptr_t)batch->commands[k].key);
            } else {
                batch->commands[left++] = batch->commands[k];
            }
            skv_result_free(&batch->results[k]);
        }
        batch->count = left;
    }
    if (batch->count > 0) {
        task_fail(batch->task, "cannot put %zu row%s: %s", batch->count,
                  batch->count == 1 ? "" : "s", skv_code_text(code));
    }
    batch->bytes = 0;
}

static void batch_add(struct batch *batch, struct bytes prefix, struct bytes key,
                      struct bytes value)
{
    struct buf name = {0};
    buf_append_bytes(&name, prefix);
    buf_append_bytes(&name, key);
    if (name.size == 0 || name.size > SKV_KEY_BYTES_MAX) {
        task_fail(batch->task,
                  "an output key has %zu bytes including its prefix; it must have 1 to 4096",
                  name.size);
    }
    if (bytes_has_prefix(buf_view(&name), bytes_of_string(JOB_OWN_PREFIX))) {
        task_fail(batch->task, "an output key has the reserved prefix " JOB_OWN_PREFIX);
    }
    const struct gateway_keys *reserved = gateway_keys_find(buf_view(&name));
    if (reserved != NULL) {
        task_fail(batch->task, "cannot put an output key: %s", reserved->refusal);
    }
    batch->commands[batch->count++] = (struct skv_command){.op = SKV_PUT,
                                                           .key = name.data,
                                                           .key_size = name.size,
                                                           .value = value.data,
                                                           .value_size = value.size,
                                                           .timeout_ms = PUT_TIMEOUT_MS};
    batch->bytes += name.size + value.size;
    if (batch->count == ROWS_AT_ONCE || batch->bytes >= ROWS_AT_ONCE_BYTES) {
        batch_put(batch);
    }
}

static void commit_rows(struct task *task, const char *prefix)
{
    struct stat stat;
    const char *name = json_string_value(json_array_get(json_object_get(task->order, "runs"), 0));
    int fd = task_open_file(task, name, false);
    if (fstat(fd, &stat) != 0) {
        task_fail(task, "cannot read %s: %s", name, strerror(errno));
    }
    if (stat.st_size == 0) {
        return;
    }
    const uint8_t *file = mmap(NULL, (size_t)stat.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (file == MAP_FAILED) {
        task_fail(task, "cannot read %s: %s", name, strerror(errno));
    }
    struct batch *batch = mem_calloc(1, sizeof(*batch));
    batch->task = task;
    batch->client = task_cluster(task);
    struct reader reader = reader_of(bytes_of(file, (size_t)stat.st_size));
    atomic_store(&task->page->total, (uint64_t)stat.st_size);
    while (reader_left(&reader) > 0) {
        uint32_t key_size = get_u32(&reader), value_size = get_u32(&reader);
        struct bytes key = get_bytes(&reader, key_size), value = get_bytes(&reader, value_size);
        if (reader.failed) {
            task_fail(task, "%s is corrupt", name);
        }
        batch_add(batch, bytes_of_string(prefix), key, value);
        atomic_store_explicit(&task->page->at, (uint64_t)(reader.at - file), memory_order_relaxed);
    }
    batch_put(batch);
}

void task_commit(struct task *task)
{
    const char *prefix = text_of(task->job, "output_prefix");
    if (prefix != NULL) {
        commit_rows(task, prefix);
    } else {
        commit_files(task, text_of(task->job, "output"));
    }
}
