/* See task.h: sorted runs, which stay with the worker that made them. A reduce task opens those of its own worker, and
 * copies its part of the others (mapreduce/worker/share.h) into files without a name, which are gone with the process. */
#include "mapreduce/worker/task.h"

#include "base/rpc/tls/user_certificate.h"
#include "base/clock.h"
#include "base/codec.h"
#include "base/crc32c.h"
#include "mapreduce/runs.h"
#include "mapreduce/worker/broker.h"
#include "mapreduce/worker/share.h"
#include "mapreduce/worker/ticket.h"
#include "base/rpc/rpc.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ANSWER_MS = 5000, PAUSE_MS = 100, PATH_BYTES = TASK_PATH_BYTES + TASK_NAME_BYTES };

static const char *text_of(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

FILE *task_create_run(struct task *task, const char *name)
{
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof(path), "%s/%s", text_of(task->order, "folder"), name);
    FILE *file = fopen(path, "wxe");
    if (file == NULL) {
        task_fail(task, "cannot write %s: %s", path, strerror(errno));
    }
    return file;
}

/* Not synced: should the machine fail, the map task runs again. */
void task_keep_run(struct task *task, const char *name, FILE *file)
{
    errno = EIO; /* of a write that failed before, nobody has kept the reason */
    bool failed = ferror(file) != 0;
    if (fclose(file) != 0 || failed) {
        task_fail(task, "cannot write %s: %s", name, strerror(errno));
    }
}

void task_lose_runs(struct task *task, const json_t *run, const char *why)
{
    const char *worker = text_of(run, "worker");
    (void)snprintf(task->page->lost, sizeof(task->page->lost), "%s", worker != NULL ? worker : "");
    task_fail(task, "%.12s of %s cannot be read: %s", text_of(run, "name") /* without the ticket */,
              task->page->lost, why);
}

/* ---- those of other workers ---- */

struct source {
    struct source *next;
    char *address;
    struct rpc_channel *channel;
};

struct fetcher {
    struct task *task;
    struct rpc *rpc;
    struct source *sources;
};

struct fetcher *fetcher_create(struct task *task)
{
    struct fetcher *fetcher = mem_calloc(1, sizeof(*fetcher));
    fetcher->task = task;
    atomic_store(&task->page->waits, true);
    return fetcher;
}

void fetcher_destroy(struct fetcher *fetcher)
{
    atomic_store(&fetcher->task->page->waits, false);
    while (fetcher->sources != NULL) {
        struct source *source = fetcher->sources;
        fetcher->sources = source->next;
        rpc_channel_destroy(source->channel);
        free(source->address);
        free(source);
    }
    if (fetcher->rpc != NULL) {
        rpc_destroy(fetcher->rpc);
    }
    free(fetcher);
}

static struct rpc_channel *find_channel(struct fetcher *fetcher, const char *address)
{
    struct task *task = fetcher->task;
    struct source *source = fetcher->sources;
    char why[256];
    while (source != NULL && strcmp(source->address, address) != 0) {
        source = source->next;
    }
    if (source != NULL) {
        return source->channel;
    }
    const struct client_tls_files tls = {.ca = text_of(task->order, "tls_ca"),
                                         .certificate = text_of(task->order, "tls_cert"),
                                         .key = text_of(task->order, "tls_key")};
    if (fetcher->rpc == NULL && client__rpc_create(&tls, &fetcher->rpc, why, sizeof(why)) != 0) {
        task_fail(task, "cannot fetch from other workers: %s", why);
    }
    rpc_allow_user_servers(fetcher->rpc);
    source = mem_calloc(1, sizeof(*source));
    if (rpc_channel_create(fetcher->rpc, address, &source->channel) != 0) {
        task_fail(task, "invalid worker address %s", address);
    }
    source->address = mem_strdup(address);
    source->next = fetcher->sources;
    fetcher->sources = source;
    return source->channel;
}

static bool may_pass(int error)
{
    return error != ERR_NOT_FOUND && error != ERR_CORRUPT && error != ERR_IO;
}

/* A piece of the part, from `from` on. A worker that is silent for as long as a lease is taken for dead. */
static void ask(struct fetcher *fetcher, const json_t *run, uint64_t from, struct buf *reply)
{
    struct task *task = fetcher->task;
    struct rpc_channel *channel = find_channel(fetcher, text_of(run, "address"));
    uint64_t start_ns = clock_now_ns(clock_system());
    char why[RPC_ERROR_TEXT_BYTES_MAX] = "";
    for (;;) {
        struct buf request = {0};
        put_u8(&request, SHARE_VERSION);
        put_u32(&request, task->number);
        put_u64(&request, from);
        put_u32(&request, SHARE_BYTES_MAX);
        buf_printf(&request, "%s/%s", text_of(task->job, "id"), text_of(run, "name"));
        buf_clear(reply);
        uint64_t now_ns = clock_now_ns(clock_system());
        int error = rpc_call_wait(channel, SHARE_READ, &request, now_ns + ANSWER_MS * NS_PER_MS,
                                  reply, why, sizeof(why));
        buf_deinit(&request);
        if (error == 0 && reply->size >= SHARE_ANSWER_HEAD_BYTES) {
            return;
        }
        if (!may_pass(error) || now_ns - start_ns > JOB_LEASE_MS * NS_PER_MS) {
            task_lose_runs(task, run, why[0] != '\0' ? client__plain_text(why) : err_text(error));
        }
        (void)poll(NULL, 0, PAUSE_MS);
    }
}

static int fetch(struct fetcher *fetcher, const json_t *run)
{
    struct task *task = fetcher->task;
    struct buf reply = {0};
    struct run_extent part = {0};
    uint32_t sum = 0;
    int fd = task_unnamed_file(task);
    FILE *file = fdopen(dup(fd), "we");
    if (file == NULL) {
        task_fail(task, "cannot copy map output: %s", strerror(errno));
    }
    uint64_t done = 0;
    do {
        ask(fetcher, run, done, &reply);
        const uint8_t *data = reply.data + SHARE_ANSWER_HEAD_BYTES;
        size_t size = reply.size - SHARE_ANSWER_HEAD_BYTES;
        part.to = load_u64(reply.data);
        part.sum = load_u32(reply.data + 8);
        if (size > part.to - done || (size == 0 && done < part.to)) {
            task_lose_runs(task, run, "the worker's response is empty or too large");
        }
        sum = crc32c_extend(sum, data, size);
        (void)fwrite(data, 1, size, file);
        done += size;
    } while (done < part.to);
    buf_deinit(&reply);
    if (sum != part.sum) {
        task_lose_runs(task, run, "the data is corrupt");
    }
    run_write_end(file, &part);
    errno = EIO;
    bool failed = ferror(file) != 0;
    if (fclose(file) != 0 || failed) {
        task_fail(task, "cannot copy map output: %s; set TMPDIR to another directory",
                  strerror(errno));
    }
    return fd;
}

bool task_run_is_remote(const struct task *task, const json_t *run)
{
    return strcmp(text_of(run, "worker"), text_of(task->order, "worker")) != 0;
}

int fetcher_open(struct fetcher *fetcher, const json_t *run, uint32_t *part)
{
    struct task *task = fetcher->task;
    char path[PATH_BYTES];
    if (task_run_is_remote(task, run)) {
        *part = 0;
        return task->broker >= 0 ? broker_receive_file(task) : fetch(fetcher, run);
    }
    (void)snprintf(path, sizeof(path), "%s/%s", text_of(task->order, "folder"),
                   text_of(run, "name"));
    (void)ticket_redeem(path);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        task_lose_runs(task, run, strerror(errno));
    }
    *part = task->number;
    return fd;
}
