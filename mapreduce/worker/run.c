/* See slot.h: the task's process, from the order to what came of it. */
#include "mapreduce/worker/slot.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/log.h"
#include "mapreduce/job_permissions.h"
#include "mapreduce/job_rivals.h"
#include "mapreduce/worker/launch.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    LOOK_MS = 200,
    /* after a renewal; what is under way then has ended before others may take the task */
    VALID_MS = 7500,
};

/* ---- the order ---- */

struct run_list {
    json_t *names;
    json_int_t tasks; /* that are done */
};

static bool add_run_files(void *context, const struct skv_row *row)
{
    struct run_list *list = context;
    json_t *done = job_row_json(row);
    const char *key = row->key;
    json_int_t files = json_integer_value(json_object_get(done, "files"));
    const char *attempt = json_string_value(json_object_get(done, "attempt"));
    for (json_int_t i = 0; i < files && row->key_size > 8 && attempt != NULL; i++) {
        char name[128];
        (void)snprintf(name, sizeof(name), "map-%.8s-%s-%lld", key + row->key_size - 8, attempt,
                       (long long)i);
        (void)json_array_append_new(list->names,
                                    json_pack("{s:s, s:O*, s:O*}", "name", name, "worker",
                                              json_object_get(done, "worker"), "address",
                                              json_object_get(done, "address")));
    }
    list->tasks++;
    json_decref(done);
    return true;
}

static bool count_row(void *context, const struct skv_row *row)
{
    json_int_t *count = context;
    (void)row;
    ++*count;
    return true;
}

static bool add_part(void *context, const struct skv_row *row)
{
    struct run_list *list = context;
    json_t *done = job_row_json(row);
    const char *attempt = json_string_value(json_object_get(done, "attempt"));
    char name[128];
    if (attempt != NULL && row->key_size > 8) {
        (void)snprintf(name, sizeof(name), "reduce-%.8s-%s",
                       (const char *)row->key + row->key_size - 8, attempt);
        (void)json_array_append_new(list->names, json_string(name));
    }
    list->tasks++;
    json_decref(done);
    return true;
}

/* What the phase before has left for this task. gives; NULL: the cluster does not say, or a map task is running again,
 * or with an error in `ending`, it says what cannot be: then no output is better than one without some of the rows. */
static json_t *find_runs(struct worker *worker, const struct claim *claim, struct ending *ending)
{
    char row[JOB_KEY_BYTES], below[2 * JOB_KEY_BYTES];
    struct run_list list = {.names = json_array()};
    bool maps = claim->name.phase == JOB_REDUCE;
    if (claim->name.phase == JOB_MAP) {
        return list.names;
    }
    const char *before = job_phase_name(maps ? JOB_MAP : JOB_REDUCE);
    json_int_t open = 0;
    (void)snprintf(below, sizeof(below), "%s/%s/", job_key(row, "todo", claim->job), before);
    int code = job_scan(worker->client, below, count_row, &open);
    (void)snprintf(below, sizeof(below), "%s/%s/", job_key(row, "done", claim->job), before);
    code = code == SKV_OK ? job_scan(worker->client, below, maps ? add_run_files : add_part, &list)
                          : code;
    json_int_t wanted = json_integer_value(json_object_get(claim->spec, maps ? "maps" : "parts"));
    if (code == SKV_OK && list.tasks + open < wanted) {
        (void)snprintf(ending->error, sizeof(ending->error),
                       "the cluster has the results of %lld tasks; expected %lld",
                       (long long)list.tasks, (long long)wanted);
    }
    if (code != SKV_OK || list.tasks != wanted) {
        json_decref(list.names);
        return NULL;
    }
    if (!maps && json_object_get(claim->spec, "output_prefix") != NULL) {
        json_t *own = json_pack("[O]", json_array_get(list.names, claim->name.number));
        json_decref(list.names);
        return own;
    }
    return list.names;
}

static json_t *make_order(struct worker *worker, const struct claim *claim, struct ending *ending)
{
    char folder[FOLDER_PATH_BYTES + JOB_ID_BYTES];
    (void)snprintf(folder, sizeof(folder), "%s/%s", worker->folder, claim->job);
    if (mkdir(folder, 0700) != 0 && errno != EEXIST) {
        (void)snprintf(ending->error, sizeof(ending->error),
                       "the worker cannot create a directory: %s",
                       strerror(errno));
        return NULL;
    }
    json_t *runs = find_runs(worker, claim, ending);
    if (runs == NULL) {
        return NULL;
    }
    json_t *input = json_object_get(claim->task, "input"),
           *skip = json_object_get(claim->task, "skip");
    json_t *order = json_pack(
        "{s:O, s:i, s:I, s:s, s:O*, s:O*, s:O*, s:o, s:s, s:s}", "job", claim->spec, "phase",
        (int)claim->name.phase, "number", (json_int_t)claim->name.number, "attempt", claim->attempt,
        "input", input, "skip", skip, "careful", json_object_get(claim->task, "careful"), "runs",
        runs, "worker", worker->name, "folder", folder);
    if (claim->snapshot != NULL && claim->name.phase == JOB_MAP) {
        (void)json_object_set(order, "snapshot", claim->snapshot);
    }
    return order;
}

/* ---- the process ---- */

/* Keeps the end. True: it has said something. */
static bool listen_to(struct launch *launch, struct buf *said)
{
    char text[4096];
    ssize_t size;
    bool heard = false;
    enum { READS_MAX = 256 }; /* endless output must not delay the permission checks */
    for (int i = 0; i < READS_MAX && (size = read(launch->output_fd, text, sizeof(text))) > 0;
         i++) {
        heard = true;
        buf_append(said, text, (size_t)size);
        if (said->size > 2 * SAID_BYTES_MAX) {
            memmove(said->data, said->data + said->size - SAID_BYTES_MAX, SAID_BYTES_MAX);
            said->size = SAID_BYTES_MAX;
        }
    }
    return heard;
}

/* ---- user code that hangs ---- */

struct patience {
    uint64_t timeout_ns; /* 0: it has no end */
    uint64_t seen, since_ns;
};

/* Programs are watched by their task, which can tell at which row it was. */
static struct patience patience_of(const struct claim *claim)
{
    bool watched =
        claim->name.phase != JOB_COMMIT && json_is_true(json_object_get(claim->spec, "object"));
    json_int_t ms = json_integer_value(json_object_get(claim->spec, "timeout_ms"));
    return (struct patience){.timeout_ns = watched ? (uint64_t)ms * NS_PER_MS : 0,
                             .since_ns = clock_now_ns(clock_system())};
}

static bool hangs(struct patience *patience, const struct task_page *page, bool heard)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t progress = atomic_load(&page->at) + atomic_load(&page->steps);
    if (heard || progress != patience->seen || atomic_load(&page->waits)) {
        patience->seen = progress;
        patience->since_ns = now_ns;
    }
    return patience->timeout_ns > 0 && now_ns - patience->since_ns >= patience->timeout_ns;
}

/* ---- the claim ---- */

/* False: the submitter lacks a permission, and the claim is lost; or the cluster does not answer. */
static bool is_permitted(struct worker *worker, struct claim *claim)
{
    char why[SKV_ERROR_TEXT_BYTES];
    int code = job_check_permissions(worker->client, claim->job, claim->spec,
                                     json_object_get(claim->task, "input"), why);
    if (code == SKV_DENIED) {
        log_event(LOG_WARN, "job.denied", "job=%s", claim->job);
        (void)job_end(worker->client, claim->job, "failed", why);
        claim->lost = true;
    }
    return code == SKV_OK;
}

/* The same before a task starts. The first one also checks the output (mapreduce/job_rivals.h). */
static bool may_start(struct worker *worker, struct claim *claim)
{
    if (!is_permitted(worker, claim)) {
        return false;
    }
    if (claim->name.during != JOB_MAP || claim->name.number != 0 ||
        json_object_get(claim->spec, "user") == NULL) {
        return true;
    }
    char why[SKV_ERROR_TEXT_BYTES];
    int code = job_check_output(worker->client, claim->spec, why);
    if (code == SKV_DENIED) {
        (void)job_end(worker->client, claim->job, "failed", why);
        claim->lost = true;
    }
    return code == SKV_OK;
}

/* Waits through a failover, so that finished work is not discarded. */
static bool is_still_permitted(struct worker *worker, struct claim *claim)
{
    enum { TRIES = 12 };
    for (int i = 0; i < TRIES && !claim->lost; i++) {
        if (is_permitted(worker, claim)) {
            return true;
        }
        if (atomic_load(&worker->stopping)) {
            break;
        }
    }
    return false;
}

struct renewal {
    struct claim *claim;
    double share;
};

static enum task_step renew(json_t *task, void *context)
{
    struct renewal *renewal = context;
    struct claim *claim = renewal->claim;
    json_t *runner = claim_runner(task, claim->attempt, NULL);
    claim->lost = runner == NULL;
    if (runner == NULL) {
        return TASK_LEAVE;
    }
    uint64_t ms = (clock_now_ns(clock_system()) - claim->start_ns) / NS_PER_MS;
    json_int_t beat = json_integer_value(json_object_get(runner, "beat"));
    (void)json_object_set_new(runner, "beat", json_integer(beat + 1));
    (void)json_object_set_new(runner, "ms", json_integer((json_int_t)ms));
    (void)json_object_set_new(runner, "share", json_real(renewal->share));
    return TASK_PUT;
}

/* Files are named after who wrote them, so a runner that nobody hears does no harm, and goes on: it may be heard again.
 * Rows are everybody's, so who puts them looks at valid_until_ns. */
static void set_renewed(struct claim *claim, struct task_page *page, uint64_t now_ns,
                        uint64_t task_ns)
{
    claim->renewed_ns = now_ns;
    atomic_store(&page->valid_until_ns, task_ns + VALID_MS * NS_PER_MS);
}

/* False: the task is somebody else's, or nobody's any more. */
static bool keep_claim(struct worker *worker, struct claim *claim, struct task_page *page)
{
    uint64_t now_ns = clock_now_ns(clock_system()), task_ns = task_now_ns();
    if (now_ns - claim->renewed_ns < JOB_RENEW_MS * NS_PER_MS) {
        return true;
    }
    if (!is_permitted(worker, claim)) {
        return !claim->lost;
    }
    uint64_t total = atomic_load(&page->total), at = atomic_load(&page->at);
    struct renewal renewal = {claim, at < total ? (double)at / (double)total : total > 0};
    int code = job_change_task(worker->client, &claim->name, renew, &renewal, NULL);
    claim->lost = claim->lost || code == SKV_NOT_FOUND;
    if (code == SKV_OK) {
        set_renewed(claim, page, now_ns, task_ns);
    }
    return !claim->lost;
}

static void judge(struct ending *ending, int status)
{
    const struct task_page *page = ending->page;
    /* SIGBUS is what a failing disk looks like, and SIGKILL comes from outside, or for want of memory. */
    ending->crashed =
        page->error[0] == '\0' &&
        !(WIFSIGNALED(status) && (WTERMSIG(status) == SIGBUS || WTERMSIG(status) == SIGKILL ||
                                  WTERMSIG(status) == SIGTERM));
    ending->crashed = ending->crashed || ending->hung;
    ending->done = WIFEXITED(status) && WEXITSTATUS(status) == 0 && page->finished;
    ending->stopped = ending->stopped || page->lost[0] != '\0' || page->snapshot_lost;
    if (ending->hung) {
        (void)snprintf(ending->error, sizeof(ending->error),
                       "the task made no progress within --hang-timeout");
    } else if (page->error[0] != '\0') {
        (void)snprintf(ending->error, sizeof(ending->error), "%.*s", TASK_TEXT_BYTES - 1,
                       page->error);
    } else if (WIFSIGNALED(status)) {
        (void)snprintf(ending->error, sizeof(ending->error), "killed by signal %d (%s)",
                       WTERMSIG(status), strsignal(WTERMSIG(status)));
    } else {
        (void)snprintf(ending->error, sizeof(ending->error), "the application called exit(%d)",
                       WEXITSTATUS(status));
    }
}

/* It stays a zombie, so that its number is not given to another one. */
static bool has_ended(const struct task_process *process)
{
    siginfo_t info = {0};
    return waitid(P_PID, (id_t)process->pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0 ||
           info.si_pid != 0;
}

static int wait_for_end(struct worker *worker, struct claim *claim, struct launch *launch,
                        struct ending *ending)
{
    const struct task_process *process = &launch->task;
    int pause_ms = LOOK_MS;
    struct pollfd polled = {.fd = launch->output_fd, .events = POLLIN};
    struct patience patience = patience_of(claim);
    while (!has_ended(process)) {
        if (atomic_load(&worker->stopping) || !keep_claim(worker, claim, process->page)) {
            ending->stopped = true;
            break;
        }
        (void)poll(&polled, 1, pause_ms);
        ending->hung = hangs(&patience, process->page, listen_to(launch, &ending->said));
        if (ending->hung) {
            break;
        }
        if ((polled.revents & POLLHUP) != 0 && polled.fd >= 0) {
            polled.fd = -1; /* it is about to end, unless it has only closed its output */
            pause_ms = 1;
        }
        pause_ms = (int)backoff_delay((uint64_t)pause_ms, LOOK_MS, 1);
    }
    int status = launch_stop(launch, ending->page);
    (void)listen_to(launch, &ending->said);
    return status;
}

void slot_run_process(struct worker *worker, struct claim *claim, struct ending *ending)
{
    struct launch launch;
    *ending = (struct ending){.page = mem_calloc(1, sizeof(struct task_page))};
    json_t *order = may_start(worker, claim) ? make_order(worker, claim, ending) : NULL;
    if (order == NULL) {
        /* Unless there is an error, the cluster is away: the task is given back, or taken. */
        ending->stopped = ending->error[0] == '\0';
        return;
    }
    if (launch_start(&launch, worker, claim, order, ending->error)) {
        atomic_store(&launch.task.page->valid_until_ns, claim->taken_ns + VALID_MS * NS_PER_MS);
        judge(ending, wait_for_end(worker, claim, &launch, ending));
        /* Results and logs may contain input rows. A commit that has finished must count. */
        if (claim->name.phase != JOB_COMMIT && !is_still_permitted(worker, claim)) {
            ending->done = ending->page->snapshot_lost = false;
            ending->stopped = true;
        }
    }
    launch_deinit(&launch);
    json_decref(order);
}
