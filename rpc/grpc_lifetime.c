/* See grpc_lifetime.h. gRPC's C API cannot wait for the threads, so they are found by name. */
#include "rpc/grpc_lifetime.h"

#include "base/clock.h"
#include "base/threads/thread.h"

#include <dirent.h>
#include <fcntl.h>
#include <grpc/grpc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define FORK_WAIT_MAX_NS (3 * NS_PER_S)

static atomic_uint user_count;
static atomic_bool may_be_stopping;

static bool is_grpc_thread(const char *id)
{
    static const char *const prefixes[] = {"event_engine", "lifeguard", "timer_manager", "grpc_"};
    char path[64];
    char name[32] = "";
    (void)snprintf(path, sizeof(path), "/proc/self/task/%.20s/comm", id);
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0) {
        return false;
    }
    ssize_t size = read(file, name, sizeof(name) - 1);
    (void)close(file);
    for (size_t i = 0; size > 0 && i < sizeof(prefixes) / sizeof(prefixes[0]); i++) {
        if (strncmp(name, prefixes[i], strlen(prefixes[i])) == 0) {
            return true;
        }
    }
    return false;
}

static bool has_grpc_threads(void)
{
    DIR *threads = opendir("/proc/self/task");
    if (threads == NULL) {
        return false;
    }
    const struct dirent *entry = readdir(threads);
    while (entry != NULL && (entry->d_name[0] == '.' || !is_grpc_thread(entry->d_name))) {
        entry = readdir(threads);
    }
    bool found = entry != NULL;
    (void)closedir(threads);
    return found;
}

static void before_fork(void)
{
    if (atomic_load(&user_count) > 0 || !atomic_load(&may_be_stopping)) {
        return;
    }
    uint64_t deadline_ns = clock_now_ns(clock_system()) + FORK_WAIT_MAX_NS;
    /* Two quiet checks in a row, because a listing can miss a thread while another one exits. */
    for (int quiet = 0; quiet < 2 && clock_now_ns(clock_system()) < deadline_ns;) {
        (void)nanosleep(&(struct timespec){.tv_nsec = NS_PER_MS}, NULL);
        quiet = grpc_is_initialized() || has_grpc_threads() ? 0 : quiet + 1;
    }
    atomic_store(&may_be_stopping, false);
}

static void register_fork_handler(void)
{
    (void)pthread_atfork(before_fork, NULL, NULL);
}

static void *shutdown_main(void *unused)
{
    (void)unused;
    grpc_shutdown();
    return NULL;
}

/* After a large write, grpc_shutdown can block for ten seconds (seen with 1.62 and 1.65). */
static void shut_down(void)
{
    pthread_t thread;
    if (thread_start(&thread, "grpc_shutdown", shutdown_main, NULL) != 0) {
        grpc_shutdown();
        return;
    }
    struct timespec deadline;
    (void)clock_gettime(CLOCK_REALTIME, &deadline); /* the clock of pthread_timedjoin_np */
    deadline.tv_sec += 1;
    if (pthread_timedjoin_np(thread, NULL, &deadline) != 0) {
        (void)pthread_detach(thread);
    }
}

void rpc__grpc_acquire(void)
{
    atomic_fetch_add(&user_count, 1);
    grpc_init();
}

void rpc__grpc_release(void)
{
    /* Registered after gRPC's own fork handlers, so that it runs before them. */
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, register_fork_handler);
    shut_down();
    atomic_store(&may_be_stopping, true);
    atomic_fetch_sub(&user_count, 1);
}
