/* See hosted.h. */
#include "server/host/hosted.h"

#include "base/assert.h"
#include "base/threads/routine.h"
#include "base/threads/scope.h"

#include <inttypes.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

struct hosted {
    const struct host_resources *resources;
    struct host_message start;
    struct scope *scope;
    struct routine *routine;  /* NULL: it could not be created */
    struct server *server;    /* the routine's; NULL: not open */
    _Atomic uint32_t pending; /* a bit for each signal */
    _Atomic uint64_t failed_ns;
    atomic_bool has_ended;
    enum server_exit exit_code; /* valid once it has ended */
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
    hosted->pending |= UINT32_C(1) << number;
    if (hosted->routine != nullptr) {
        routine_wake(hosted->routine);
    }
}

/* Returns -1 if none is pending. */
static int take_signal(struct hosted *hosted)
{
    uint32_t pending = hosted->pending;
    if (pending == 0) {
        return -1;
    }
    int number = __builtin_ctz(pending);
    hosted->pending &= ~(UINT32_C(1) << number);
    return number;
}

/* scope_failure_fn */
static void note_failure(void *context)
{
    struct hosted *hosted = context;
    hosted->failed_ns = clock_now_ns(clock_system());
    hosted_signal(hosted, SIGTERM);
    (void)eventfd_write(hosted->resources->changed, 1);
}

uint64_t hosted_failed_ns(struct hosted *hosted)
{
    return hosted->failed_ns;
}

static void end(struct hosted *hosted, enum server_exit code)
{
    hosted->exit_code = hosted->failed_ns != 0 ? SERVER_EXIT_DISK : code;
    hosted->has_ended = true;
    (void)eventfd_write(hosted->resources->changed, 1);
}

/* routine_fn */
static uint64_t run(void *context)
{
    struct hosted *hosted = context;
    const struct hosted_program *program = &hosted->resources->program;
    if (hosted->has_ended) {
        return ROUTINE_WHEN_WOKEN;
    }
    if (hosted->server == nullptr) {
        enum server_exit code =
            program->open((int)hosted->start.arguments.count, hosted->start.arguments.items, hosted,
                          &hosted->server);
        if (hosted->server == nullptr) {
            end(hosted, code);
            return ROUTINE_WHEN_WOKEN;
        }
    }
    int number = take_signal(hosted);
    if (server_main_stops_on(number)) {
        server_main_stop(hosted->server, number);
        program->close(hosted->server);
        hosted->server = nullptr;
        end(hosted, SERVER_EXIT_OK);
        return ROUTINE_WHEN_WOKEN;
    }
    uint64_t wait_ns = server_main_tend(hosted->server, number);
    uint64_t now_ns = clock_now_ns(clock_system());
    return hosted->pending != 0 ? now_ns : routine_next_tick(now_ns, wait_ns);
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
    hosted->scope = scope_open(label, note_failure, hosted);
    const struct routine_options options = {.name = "replica", .run = run, .context = hosted};
    struct scope *previous = scope_enter(hosted->scope);
    int error = routine_create(&options, &hosted->routine);
    (void)scope_enter(previous);
    if (error != 0) {
        server_main_complain("cannot start a thread; check the limit on processes");
        end(hosted, SERVER_EXIT_FAILURE);
    } else {
        routine_wake(hosted->routine);
    }
    return hosted;
}

bool hosted_is_named(const struct hosted *hosted, const struct host_message *message)
{
    return hosted->start.group_id == message->group_id && hosted->start.id == message->id;
}

bool hosted_reap(struct hosted *hosted)
{
    if (!hosted->has_ended) {
        return false;
    }
    scope_close(hosted->scope); /* first, because a failure would wake the routine */
    routine_destroy(hosted->routine);
    report(hosted, "exited", hosted->exit_code);
    host_message_deinit(&hosted->start);
    free(hosted);
    return true;
}
