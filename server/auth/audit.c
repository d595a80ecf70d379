/* See audit.h. Only the writer touches the file. */
#include "server/auth/audit.h"

#include "base/log.h"
#include "base/log/log_queue.h"
#include "base/log/log_stderr.h"
#include "base/node/self_report.h"
#include "base/threads/routine.h"
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

METRIC(audit_dropped_records_count, COUNTER,
       "audit records dropped because the audit log was blocked or failing")
METRIC(audit_write_errors_count, COUNTER, "failed attempts to write the audit log")

enum { QUEUE_BYTES = 8 * 1024 * 1024, TIME_BYTES = 64 };

struct audit {
    struct log_queue *queue;
    struct routine *writer;
    char *path; /* NULL: standard error */
    atomic_bool is_dropping;
    int fd;
    bool failed; /* and said so */
};

static int open_file(const char *path)
{
    return open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
}

/* Somebody has moved the file away to keep it. */
static void follow_the_name(struct audit *audit)
{
    struct stat here;
    struct stat there;
    if (fstat(audit->fd, &here) == 0 && stat(audit->path, &there) == 0 &&
        here.st_ino == there.st_ino && here.st_dev == there.st_dev) {
        return;
    }
    int fd = open_file(audit->path);
    if (fd >= 0) {
        close(audit->fd);
        audit->fd = fd;
    }
}

static const char *destination(const struct audit *audit)
{
    return audit->path != NULL ? audit->path : "standard error";
}

static ssize_t write_records(void *context, struct bytes lines)
{
    struct audit *audit = context;
    if (audit->path != NULL) {
        follow_the_name(audit);
    }
    ssize_t written = write(audit->fd, lines.data, lines.size);
    bool failed = written < 0 && errno != EAGAIN;
    metric_add(&audit_write_errors_count, failed ? 1 : 0);
    if (failed && !audit->failed) {
        self_report_fault(
            SELF_FAULT_AUDIT_LOG,
            "cannot write its audit log to %.150s (%s); repair that before a restart, "
            "which loses the buffered records",
            destination(audit), strerror(errno));
        log_event(LOG_ERROR, "audit.not_written", "file=%s error=\"%s\"", destination(audit),
                  strerror(errno));
    } else if (written > 0) {
        self_report_clear(SELF_FAULT_AUDIT_LOG);
    }
    audit->failed = failed;
    return written;
}

static void format_time(char out[TIME_BYTES])
{
    struct timespec now;
    struct tm utc;
    clock_gettime(CLOCK_REALTIME, &now); /* for people: nothing is decided by it */
    gmtime_r(&now.tv_sec, &utc);
    size_t size = strftime(out, TIME_BYTES, "%Y-%m-%dT%H:%M:%S", &utc);
    snprintf(out + size, TIME_BYTES - size, ".%03ldZ", now.tv_nsec / 1000000);
}

/* It has the fields that every record has, for parsers that rely on them. */
static size_t format_gap(uint64_t count, char out[LOG_QUEUE_NOTICE_BYTES])
{
    char time[TIME_BYTES];
    format_time(time);
    return (size_t)snprintf(out, LOG_QUEUE_NOTICE_BYTES,
                            "{\"time\":\"%s\",\"event\":\"dropped\",\"user\":\"\",\"peer\":\"\","
                            "\"method\":\"\",\"count\":%" PRIu64 ",\"outcome\":\"IO\"}\n",
                            time, count);
}

static void wake_writer(void *context)
{
    routine_wake(((struct audit *)context)->writer);
}

static uint64_t run_writer(void *context)
{
    log_queue_write(((struct audit *)context)->queue);
    return ROUTINE_WHEN_WOKEN;
}

int audit_open(const char *path, struct audit **out, char *why, size_t why_size)
{
    bool is_file = path != NULL && strcmp(path, "-") != 0 && strcmp(path, "/dev/stderr") != 0;
    int fd = is_file ? open_file(path) : log_stderr_fd();
    if (fd < 0) {
        snprintf(why, why_size, "%.200s: %s", path, strerror(errno));
        return ERR_IO;
    }
    struct audit *audit = mem_calloc(1, sizeof(*audit));
    audit->path = is_file ? mem_strdup(path) : NULL;
    audit->fd = fd;
    /* It keeps the oldest records, so that a flood of calls cannot erase earlier ones. */
    const struct log_queue_options options = {.wake_writer = wake_writer,
                                              .capacity_bytes = QUEUE_BYTES,
                                              .dropped = &audit_dropped_records_count,
                                              .write = write_records,
                                              .format_gap = format_gap,
                                              .context = audit};
    const struct routine_options writer = {
        .name = "audit-writer", .run = run_writer, .context = audit};
    if (log_queue_create(&options, &audit->queue) != 0 ||
        routine_create(&writer, &audit->writer) != 0) {
        snprintf(why, why_size, "cannot start the audit log's thread; check the process limits");
        audit_close(audit);
        return ERR_IO;
    }
    *out = audit;
    return 0;
}

void audit_close(struct audit *audit)
{
    if (audit == NULL) {
        return;
    }
    if (audit->queue != NULL && !log_queue_flush(audit->queue)) {
        log_event(LOG_ERROR, "audit.not_flushed", "file=%s", destination(audit));
        return; /* the blocked thread still uses it */
    }
    routine_destroy(audit->writer);
    log_queue_destroy(audit->queue);
    if (audit->path != NULL) {
        close(audit->fd);
    }
    free(audit->path);
    free(audit);
}

/* A byte that is no printable ASCII becomes the character U+00NN. */
static void put_text(struct buf *out, const char *name, struct bytes text)
{
    char escaped[16];
    buf_append_bytes(out, bytes_of_string(name));
    buf_append(out, "\"", 1);
    for (size_t i = 0; i < text.size; i++) {
        uint8_t byte = text.data[i];
        if (byte == '"' || byte == '\\') {
            buf_append(out, "\\", 1);
        }
        if (byte >= ' ' && byte <= '~') {
            buf_append(out, &byte, 1);
        } else {
            buf_append(out, escaped, (size_t)snprintf(escaped, sizeof(escaped), "\\u%04x", byte));
        }
    }
    buf_append(out, "\"", 1);
}

void audit_write(struct audit *audit, const struct audit_event *event)
{
    char time[TIME_BYTES];
    format_time(time);
    struct buf line = {0};
    put_text(&line, "{\"time\":", bytes_of_string(time));
    put_text(&line, ",\"event\":", bytes_of_string(event->event));
    put_text(&line, ",\"user\":", bytes_of_string(event->user));
    put_text(&line, ",\"peer\":", bytes_of_string(event->peer));
    put_text(&line, ",\"method\":", bytes_of_string(event->method));
    if (event->what != NULL && event->what[0] != '\0') {
        put_text(&line, ",\"what\":", bytes_of_string(event->what));
    }
    if (event->key.size > 0) {
        put_text(&line, ",\"key\":", event->key);
    }
    put_text(&line, ",\"outcome\":", bytes_of_string(err_name(event->error)));
    buf_append(&line, "}\n", 2);

    bool dropped = !log_queue_add(audit->queue, buf_view(&line));
    if (!atomic_exchange(&audit->is_dropping, dropped) && dropped) {
        self_report_fault(SELF_FAULT_AUDIT_LOG,
                          "drops audit records, because %.150s does not accept them; repair that",
                          destination(audit));
        log_event(LOG_ERROR, "audit.dropping", "file=%s", destination(audit));
    }
    buf_deinit(&line);
}
