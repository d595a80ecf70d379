/* See log_stderr.h. Setting O_NONBLOCK on standard error would not do: regular files ignore it, and
 * it would affect other processes that share the open file.
 *
 * The capture thread only moves lines from the pipe to the queue, so the pipe always drains. */
#include "base/log/log_stderr.h"

#include "base/log/log_format.h"
#include "base/log/log_queue.h"
#include "base/log/log_ring.h"
#include "base/threads/thread.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <semaphore.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

METRIC(log_dropped_lines_count, COUNTER,
       "log lines dropped because standard error was blocked or failing")

enum {
    QUEUE_BYTES = 1024 * 1024,
    CAPTURE_LINE_BYTES = 64 * 1024, /* longer lines are split */
    PARTIAL_LINE_WAIT_MS = 100,     /* then text without a newline counts as a line */
    CAPTURE_FLUSH_MS = 1000,
};

/* Constant after log_stderr_start. */
static struct log_queue *queue;
static sem_t has_lines;
static int original_fd = STDERR_FILENO;
static int capture_fd = -1;
static pid_t owner_pid; /* a forked child has none of the threads */

/* The capture thread holds text that is neither in the pipe nor in the queue. */
static atomic_bool is_capturing;

/* Present in sanitizer builds, which print their report and then bypass exit() and abort(). */
/* NOLINTNEXTLINE(bugprone-reserved-identifier): the sanitizers define this name */
__attribute__((weak)) void __sanitizer_set_death_callback(void (*callback)(void));

static ssize_t write_original(void *context, struct bytes lines)
{
    (void)context;
    return write(original_fd, lines.data, lines.size);
}

static bool pipe_has_text(int timeout_ms)
{
    struct pollfd watched = {.fd = capture_fd, .events = POLLIN};
    return poll(&watched, 1, timeout_ms) != 0;
}

/* Queues the complete lines, moves the rest to the front, and returns its size. */
static size_t queue_lines(char *text, size_t size)
{
    size_t start = 0;
    for (size_t i = 0; i < size; i++) {
        if (text[i] == '\n') {
            log_ring_add_stderr(bytes_of(text + start, i - start));
            (void)log_queue_add(queue, bytes_of(text + start, i + 1 - start));
            start = i + 1;
        }
    }
    memmove(text, text + start, size - start);
    return size - start;
}

static void *capture_main(void *context)
{
    (void)context;
    char text[CAPTURE_LINE_BYTES + 1];
    size_t size = 0;
    for (;;) {
        if (size < CAPTURE_LINE_BYTES && pipe_has_text(size > 0 ? PARTIAL_LINE_WAIT_MS : -1)) {
            is_capturing = true;
            ssize_t count = read(capture_fd, text + size, CAPTURE_LINE_BYTES - size);
            if (count == 0) {
                return NULL; /* descriptor 2 was closed */
            }
            size += count > 0 ? (size_t)count : 0;
        } else {
            text[size++] = '\n';
        }
        size = queue_lines(text, size);
        is_capturing = size > 0;
    }
}

void log_stderr_flush(void)
{
    if (getpid() != owner_pid) {
        return;
    }
    for (int i = 0; i < CAPTURE_FLUSH_MS && (pipe_has_text(0) || is_capturing); i++) {
        (void)poll(NULL, 0, 1);
    }
    log_queue_flush_all();
}

static void on_abort(int number)
{
    log_stderr_flush();
    (void)signal(number, SIG_DFL);
    (void)raise(number);
}

/* Otherwise the pipe could get the number of a standard descriptor that the parent has closed. */
static void fill_standard_descriptors(void)
{
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        if (fcntl(fd, F_GETFD) < 0) {
            (void)open("/dev/null", O_RDWR);
        }
    }
}

static void wake_writer(void *context)
{
    (void)context;
    (void)sem_post(&has_lines);
}

static void *writer_main(void *context)
{
    for (;;) {
        (void)sem_wait(&has_lines);
        log_queue_write(context);
    }
    return NULL;
}

/* The writer is no routine, because it must also report that the pool cannot start a thread. */
static int start_writer(const struct log_queue_options *options)
{
    struct log_queue *created = NULL;
    pthread_t thread;
    (void)sem_init(&has_lines, 0, 0);
    if (log_queue_create(options, &created) != 0 ||
        thread_start(&thread, "log-writer", writer_main, created) != 0) {
        log_queue_destroy(created);
        return ERR_BUSY;
    }
    pthread_detach(thread);
    queue = created;
    return 0;
}

static int start_capture(void)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return ERR_BUSY;
    }
    capture_fd = ends[0];
    pthread_t thread;
    int error = thread_start(&thread, "log-capture", capture_main, NULL);
    if (error == 0) {
        pthread_detach(thread);
        error = dup2(ends[1], STDERR_FILENO) < 0 ? ERR_BUSY : 0;
    }
    (void)close(ends[1]);
    return error;
}

int log_stderr_start(void)
{
    if (owner_pid != 0) {
        return 0;
    }
    fill_standard_descriptors();
    if (log_ring_attach(LOG_RING_INHERITED_FD)) {
        (void)close(LOG_RING_INHERITED_FD);
    }
    int copy = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    if (copy < 0) {
        return ERR_BUSY;
    }
    original_fd = copy;
    const struct log_queue_options options = {.wake_writer = wake_writer,
                                              .capacity_bytes = QUEUE_BYTES,
                                              .keeps_newest = true,
                                              .dropped = &log_dropped_lines_count,
                                              .write = write_original,
                                              .format_gap = log__format_gap};
    if (start_writer(&options) != 0 || start_capture() != 0) {
        return ERR_BUSY;
    }
    owner_pid = getpid();
    (void)sigaction(SIGABRT, &(struct sigaction){.sa_handler = on_abort}, NULL);
    if (__sanitizer_set_death_callback != NULL) {
        __sanitizer_set_death_callback(log_stderr_flush);
    }
    return atexit(log_stderr_flush) == 0 ? 0 : ERR_BUSY;
}

void log_stderr_write(struct bytes line)
{
    if (queue != NULL) {
        (void)log_queue_add(queue, line);
        return;
    }
    while (line.size > 0) {
        ssize_t written = write(STDERR_FILENO, line.data, line.size);
        if (written >= 0) {
            line = bytes_of(line.data + written, line.size - (size_t)written);
        } else if (errno != EINTR) {
            return; /* there is nowhere to report it */
        }
    }
}

int log_stderr_fd(void)
{
    return original_fd;
}
