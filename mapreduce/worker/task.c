/* See task.h: what all phases share. */
#include "mapreduce/worker/task.h"

#include "base/assert.h"
#include "base/clock.h"
#include "client/settings/open.h"
#include "mapreduce/executable.h"
#include "mapreduce/groups.h"
#include "mapreduce/job_snapshot.h"
#include "mapreduce/worker/broker.h"
#include "mapreduce/worker/sandbox.h"

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { OPEN_TIMEOUT_MS = 30000, ROW_SHOWN_BYTES = 80, SHOWN_BYTES_MAX = 4 * ROW_SHOWN_BYTES + 8 };

uint64_t task_now_ns(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_BOOTTIME, &now);
    return (uint64_t)now.tv_sec * NS_PER_S + (uint64_t)now.tv_nsec;
}

void task_fail(struct task *task, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(task->page->error, sizeof(task->page->error), format, arguments);
    va_end(arguments);
    _exit(1); /* user code may have left things that would wait at exit() */
}

void task_count(struct task *task, const char *name, uint64_t more)
{
    struct task_page *page = task->page;
    uint32_t at = 0;
    while (at < page->counter_count &&
           strncmp(page->counters[at].name, name, TASK_COUNTER_NAME_BYTES - 1) != 0) {
        at++;
    }
    if (at == TASK_COUNTERS_MAX) {
        task_fail(task, "cannot add counter '%s': the limit is 24 counters", name);
    }
    if (at == page->counter_count) {
        (void)snprintf(page->counters[at].name, TASK_COUNTER_NAME_BYTES, "%s", name);
        page->counter_count++;
    }
    page->counters[at].value += more;
    task_step(task);
}

/* Readable, whatever the bytes are. */
static void show(struct bytes bytes, char out[SHOWN_BYTES_MAX])
{
    size_t used = 0;
    for (size_t i = 0; i < bytes.size && i < ROW_SHOWN_BYTES; i++) {
        uint8_t byte = bytes.data[i];
        bool plain = byte >= 0x20 && byte < 0x7f && byte != '\\';
        used +=
            (size_t)snprintf(out + used, SHOWN_BYTES_MAX - used, plain ? "%c" : "\\x%02x", byte);
    }
    (void)snprintf(out + used, SHOWN_BYTES_MAX - used, "%s",
                   bytes.size > ROW_SHOWN_BYTES ? "..." : "");
}

/* Raw bytes at first: this is done for every row, and a row is hardly ever shown. */
struct raw_row {
    uint32_t key_size, value_size, key_copied, value_copied;
    uint8_t bytes[2 * ROW_SHOWN_BYTES];
};
static_assert(sizeof(struct raw_row) <= TASK_TEXT_BYTES, "it takes the place of the text");

bool task_enter_row(struct task *task, uint64_t id, struct bytes key, struct bytes value)
{
    for (size_t i = 0; i < task->skip_count; i++) {
        if (task->skip[i] == id) {
            task_count(task, "skipped rows", 1);
            return false;
        }
    }
    struct raw_row *raw = (void *)task->page->row;
    raw->key_size = (uint32_t)(key.size < UINT32_MAX ? key.size : UINT32_MAX);
    raw->value_size = (uint32_t)(value.size < UINT32_MAX ? value.size : UINT32_MAX);
    raw->key_copied = key.size < ROW_SHOWN_BYTES ? (uint32_t)key.size : ROW_SHOWN_BYTES;
    raw->value_copied = value.size < ROW_SHOWN_BYTES ? (uint32_t)value.size : ROW_SHOWN_BYTES;
    if (key.size > 0) {
        memcpy(raw->bytes, key.data, raw->key_copied);
    }
    if (value.size > 0) {
        memcpy(raw->bytes + ROW_SHOWN_BYTES, value.data, raw->value_copied);
    }
    task->page->row_id = id;
    atomic_store_explicit(&task->page->in_row, true, memory_order_release);
    return true;
}

void task_leave_row(struct task *task)
{
    atomic_store_explicit(&task->page->in_row, false, memory_order_release);
}

void task_page_show_row(const struct task_page *page, char out[TASK_TEXT_BYTES])
{
    const struct raw_row *raw = (const void *)page->row;
    char key[SHOWN_BYTES_MAX], value[SHOWN_BYTES_MAX];
    /* User code may have written over it. */
    uint32_t key_copied = raw->key_copied <= ROW_SHOWN_BYTES ? raw->key_copied : 0;
    uint32_t value_copied = raw->value_copied <= ROW_SHOWN_BYTES ? raw->value_copied : 0;
    show(bytes_of(raw->bytes, key_copied), key);
    show(bytes_of(raw->bytes + ROW_SHOWN_BYTES, value_copied), value);
    (void)snprintf(out, TASK_TEXT_BYTES, "%s%s  %s%s", key, raw->key_size > key_copied ? "..." : "",
                   value, raw->value_size > value_copied ? "..." : "");
}

static const char *text_of(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

struct skv_client *task_cluster(struct task *task)
{
    if (task->cluster != NULL) {
        return task->cluster;
    }
    struct skv_options options = {
        .controllers = text_of(task->order, "controllers"),
        .cluster = text_of(task->order, "cluster"),
        .open_timeout_ms = OPEN_TIMEOUT_MS,
        .tls_ca_file = text_of(task->order, "tls_ca"),
        .tls_certificate_file = text_of(task->order, "tls_cert"),
        .tls_key_file = text_of(task->order, "tls_key"),
    };
    char why[SKV_ERROR_TEXT_BYTES];
    const struct skv_login login = {.size = sizeof(login),
                                    .token_file = text_of(task->order, "token_file")};
    if (client_open_exact(&options, &login, &task->cluster, why, sizeof(why)) != SKV_OK) {
        task_fail(task, "cannot reach the cluster: %s", why);
    }
    return task->cluster;
}

static void load_object(struct task *task, const char *path)
{
    void *object = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    const struct mr_application *functions =
        object != NULL ? dlsym(object, "mapreduce_application") : NULL;
    if (functions == NULL) {
        char why[EXECUTABLE_WHY_BYTES];
        bool explained =
            !executable_find_defect(path, why) && executable_explain_failure(path, why);
        task_fail(task, "cannot load the application: %s", explained ? why : dlerror());
    }
    if (functions->size < sizeof(*functions) || functions->map == NULL ||
        functions->reduce == NULL) {
        task_fail(task, "the application has no map or no reduce function: see mapreduce.h");
    }
    task->functions = functions;
}

static void take_order(struct task *task, const json_t *order)
{
    const json_t *skip = json_object_get(order, "skip");
    task->order = order;
    task->job = json_object_get(order, "job");
    task->input = json_object_get(order, "input");
    task->work = text_of(task->job, "work");
    task->attempt = text_of(order, "attempt");
    task->number = (uint32_t)json_integer_value(json_object_get(order, "number"));
    task->parts = (uint32_t)json_integer_value(json_object_get(task->job, "parts"));
    task->phase = (enum job_phase)json_integer_value(json_object_get(order, "phase"));
    task->careful = json_is_true(json_object_get(order, "careful"));
    task->timeout_ns =
        (uint64_t)json_integer_value(json_object_get(task->job, "timeout_ms")) * NS_PER_MS;
    task->json_lines = strcmp(text_of(task->job, "format"), "json") == 0;
    task->skip_count = json_array_size(skip);
    task->skip = mem_calloc(task->skip_count + 1, sizeof(uint64_t));
    for (size_t i = 0; i < task->skip_count; i++) {
        task->skip[i] = (uint64_t)json_integer_value(json_array_get(skip, i));
    }
}

void task_protect_credentials(const char *key_file, const char *token_file)
{
    if (key_file == NULL) {
        return;
    }
    (void)prctl(PR_SET_DUMPABLE, 0); /* user code could read a core file */
    if (token_file != NULL || getenv("SHARDKV_TOKEN") != NULL) {
        job_snapshot_ignore_addresses();
    }
}

/* -1: the order has none. Programs do not inherit it. */
static int take_descriptor(const struct task *task, const char *name)
{
    const json_t *number = json_object_get(task->order, name);
    int fd = number != NULL ? (int)json_integer_value(number) : -1;
    if (fd >= 0) {
        (void)fcntl(fd, F_SETFD, FD_CLOEXEC);
    }
    return fd;
}

static void isolate(struct task *task)
{
    const char *tmpdir = text_of(task->order, "tmpdir");
    int ruleset = take_descriptor(task, "ruleset_fd");
    int work = take_descriptor(task, "work_fd");
    bool network = json_is_true(json_object_get(task->order, "network"));
    task->broker = take_descriptor(task, "broker_fd");
    if (work >= 0) {
        (void)snprintf(task->work_link, sizeof(task->work_link), "/proc/self/fd/%d", work);
        task->work = task->work_link;
    }
    if (tmpdir != NULL) {
        (void)setenv("TMPDIR", tmpdir, 1);
    }
    if (ruleset >= 0 && (tmpdir == NULL || setenv("HOME", tmpdir, 1) != 0 || chdir(tmpdir) != 0 ||
                         !sandbox_enter(ruleset, network))) {
        task_fail(task, "cannot enter the sandbox: %s", strerror(errno));
    }
}

static void load_program(struct task *task)
{
    static char path[64];
    /* Open as long as the process lives; a script's interpreter opens it by this name, too. */
    (void)snprintf(path, sizeof(path), "/proc/self/fd/%d", task_open_file(task, "program", true));
    if (json_is_true(json_object_get(task->job, "object"))) {
        load_object(task, path);
    } else {
        task->program = path;
    }
}

int task_main(int page_fd)
{
    struct stat stat;
    if (fstat(page_fd, &stat) != 0 || (size_t)stat.st_size <= sizeof(struct task_page)) {
        return 2;
    }
    uint8_t *shared =
        mmap(NULL, (size_t)stat.st_size, PROT_READ | PROT_WRITE, MAP_SHARED, page_fd, 0);
    if (shared == MAP_FAILED) {
        return 2;
    }
    struct task task = {.page = (void *)shared};
    json_t *order = json_loadb((const char *)shared + sizeof(struct task_page),
                               (size_t)stat.st_size - sizeof(struct task_page), 0, NULL);
    if (order == NULL) {
        return 2;
    }
    (void)close(page_fd);
    task_protect_credentials(text_of(order, "tls_key"), text_of(order, "token_file"));
    take_order(&task, order);
    isolate(&task);
    int served = take_descriptor(&task, "task_fd");
    if (served >= 0) {
        broker_serve(&task, served);
        _exit(0);
    }
    if (task.phase != JOB_COMMIT) {
        load_program(&task);
    }
    switch (task.phase) {
    case JOB_MAP:
        task_map(&task);
        break;
    case JOB_REDUCE:
        task_reduce(&task);
        break;
    case JOB_COMMIT:
        task_commit(&task);
        break;
    case JOB_NEW:
        UNREACHABLE();
    }
    task.page->finished = true;
    _exit(0);
}
