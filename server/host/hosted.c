/* See hosted.h. */
#include "server/host/hosted.h"

#include "base/assert.h"
#include "base/threads/condition.h"
#include "base/threads/scope.h"
#include "base/threads/thread.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

struct hosted {
    const struct host_resources *resources;
    struct host_message start;
    struct scope *scope;
    pthread_t thread;
    bool has_thread;
    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t signaled;
    uint32_t pending; /* a bit for each signal */
    uint64_t failed_ns;
    bool has_ended;
    enum server_exit exit_code;
};

static void report(const struct hosted *hosted, const char *verb, unsigned number)
{
    char word[16];
    (void)snprintf(word, sizeof(word), "%u", number);
    /* A replica sends two messages in its life, so this fails only if the node has died. */
    if (host_message_send(STDIN_FILENO, verb, hosted->start.group_id, hosted->start.id,
                          (char *[]){word, nullptr}) == 0) {
        (void)kill(getppid(), SIGCHLD);
    }
}

const struct host_resources *hosted_resources(const struct hosted *hosted)
{
    return hosted->resources;
}

void hosted_report_metrics_port(const struct hosted *hosted, uint16_t port)
{
    report(hosted, "metrics", port);
}

void hosted_signal(struct hosted *hosted, int number)
{
    ASSERT_CMP(number, <, 32);
    pthread_mutex_lock(&hosted->mutex);
    hosted->pending |= UINT32_C(1) << number;
    pthread_cond_signal(&hosted->signaled);
    pthread_mutex_unlock(&hosted->mutex);
}

int hosted_await_signal(struct hosted *hosted, uint64_t wait_ns)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + wait_ns;
    pthread_mutex_lock(&hosted->mutex);
    while (hosted->pending == 0 &&
           condition_wait_until(&hosted->signaled, &hosted->mutex, deadline_ns)) {
    }
    int number = hosted->pending != 0 ? __builtin_ctz(hosted->pending) : -1;
    hosted->pending &= hosted->pending - 1;
    pthread_mutex_unlock(&hosted->mutex);
    return number;
}

/* scope_failure_fn */
static void note_failure(void *context)
{
    struct hosted *hosted = context;
    pthread_mutex_lock(&hosted->mutex);
    hosted->failed_ns = clock_now_ns(clock_system());
    pthread_mutex_unlock(&hosted->mutex);
    hosted_signal(hosted, SIGTERM);
    (void)eventfd_write(hosted->resources->changed, 1);
}

uint64_t hosted_failed_ns(struct hosted *hosted)
{
    pthread_mutex_lock(&hosted->mutex);
    uint64_t failed_ns = hosted->failed_ns;
    pthread_mutex_unlock(&hosted->mutex);
    return failed_ns;
}

static void end(struct hosted *hosted, enum server_exit code)
{
    pthread_mutex_lock(&hosted->mutex);
    hosted->has_ended = true;
    hosted->exit_code = hosted->failed_ns != 0 ? SERVER_EXIT_DISK : code;
    pthread_mutex_unlock(&hosted->mutex);
    (void)eventfd_write(hosted->resources->changed, 1);
}

static void *thread_main(void *context)
{
    struct hosted *hosted = context;
    (void)scope_enter(hosted->scope);
    end(hosted, hosted->resources->main((int)hosted->start.arguments.count,
                                        hosted->start.arguments.items, hosted));
    return nullptr;
}

struct hosted *hosted_start(const struct host_resources *resources, struct host_message *start)
{
    struct hosted *hosted = mem_calloc(1, sizeof(*hosted));
    char label[SCOPE_LABEL_BYTES];
    (void)snprintf(label, sizeof(label), "group=%" PRIu64 " node=%" PRIu64, start->group_id,
                   start->id);
    hosted->resources = resources;
    hosted->start = *start;
    *start = (struct host_message){};
    pthread_mutex_init(&hosted->mutex, nullptr);
    condition_init(&hosted->signaled);
    hosted->scope = scope_open(label, note_failure, hosted);
    hosted->has_thread = thread_start(&hosted->thread, "replica", thread_main, hosted) == 0;
    if (!hosted->has_thread) {
        server_main_complain("cannot start a thread; check the limit on processes");
        end(hosted, SERVER_EXIT_FAILURE);
    }
    return hosted;
}

bool hosted_is_named(const struct hosted *hosted, const struct host_message *message)
{
    return hosted->start.group_id == message->group_id && hosted->start.id == message->id;
}

bool hosted_reap(struct hosted *hosted)
{
    pthread_mutex_lock(&hosted->mutex);
    bool has_ended = hosted->has_ended;
    pthread_mutex_unlock(&hosted->mutex);
    if (!has_ended) {
        return false;
    }
    if (hosted->has_thread) {
        pthread_join(hosted->thread, nullptr);
    }
    scope_close(hosted->scope);
    report(hosted, "exited", hosted->exit_code);
    host_message_deinit(&hosted->start);
    pthread_cond_destroy(&hosted->signaled);
    pthread_mutex_destroy(&hosted->mutex);
    free(hosted);
    return true;
}
