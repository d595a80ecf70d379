/* See log_ring.h. The writer copies a line and then publishes it in `written_bytes`, so a crash leaves
 * no partial line. A reader copies without a lock, and discards what may have been overwritten. */
#include "base/log/log_ring.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LINE_BYTES_MAX = 2048, SEALS = F_SEAL_SEAL | F_SEAL_SHRINK | F_SEAL_GROW };

struct ring {
    struct self_report report;
    _Atomic uint64_t written_bytes;
    _Atomic uint8_t text[LOG_RING_BYTES];
};

static struct ring *_Atomic attached;
static pthread_mutex_t write_mutex = PTHREAD_MUTEX_INITIALIZER;

int log_ring_create(void)
{
    int fd = memfd_create("shardkv-log", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0) {
        return -1;
    }
    bool is_ready = ftruncate(fd, sizeof(struct ring)) == 0 && fcntl(fd, F_ADD_SEALS, SEALS) == 0;
    int copy = is_ready ? fcntl(fd, F_DUPFD_CLOEXEC, LOG_RING_INHERITED_FD + 1) : -1;
    (void)close(fd);
    return copy;
}

/* The seals and the size distinguish a ring from any other inherited descriptor. */
static struct ring *map(int fd)
{
    struct stat status;
    int seals = fcntl(fd, F_GET_SEALS);
    if (seals < 0 || (seals & SEALS) != SEALS || fstat(fd, &status) != 0 ||
        status.st_size != (off_t)sizeof(struct ring)) {
        return NULL;
    }
    void *ring = mmap(NULL, sizeof(struct ring), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    return ring != MAP_FAILED ? ring : NULL;
}

bool log_ring_attach(int fd)
{
    struct ring *ring = map(fd);
    if (ring != NULL) {
        attached = ring;
        self_report_move(&ring->report);
    }
    return ring != NULL;
}

/* A text that is being replaced may be a mixture of both, until the next call. */
struct self_report log_ring_read_report(int fd)
{
    struct self_report report;
    if (pread(fd, &report, sizeof(report), offsetof(struct ring, report)) != sizeof(report)) {
        return (struct self_report){0};
    }
    for (size_t i = 0; i < SELF_FAULT_COUNT; i++) {
        report.faults[i][SELF_FAULT_BYTES - 1] = '\0';
    }
    return report;
}

void log_ring_clear_report(int fd)
{
    static const struct self_report empty;
    (void)!pwrite(fd, &empty, sizeof(empty), offsetof(struct ring, report));
}

bool log_ring_read(int fd, struct buf *out)
{
    struct ring *ring = map(fd);
    if (ring == NULL) {
        return false;
    }
    uint8_t *copy = mem_alloc(LOG_RING_BYTES);
    uint64_t end = ring->written_bytes;
    size_t size = end < LOG_RING_BYTES ? (size_t)end : LOG_RING_BYTES;
    uint64_t start = end - size;
    for (size_t i = 0; i < size; i++) {
        copy[i] = ring->text[(start + i) % LOG_RING_BYTES];
    }
    uint64_t reach = ring->written_bytes + LINE_BYTES_MAX - start;
    uint64_t skip = reach > LOG_RING_BYTES ? reach - LOG_RING_BYTES + 1 : 0;
    while (skip > 0 && skip < size && copy[skip - 1] != '\n') {
        skip++;
    }
    if (skip < size) {
        buf_append(out, copy + skip, size - skip);
    }
    free(copy);
    (void)munmap(ring, sizeof(*ring));
    return true;
}

static void add_line(struct ring *ring, const char line[LINE_BYTES_MAX])
{
    pthread_mutex_lock(&write_mutex);
    uint64_t at = ring->written_bytes;
    for (const char *c = line; *c != '\0'; c++) {
        uint8_t byte = *c >= ' ' && *c <= '~' ? (uint8_t)*c : '?';
        atomic_store_explicit(&ring->text[at++ % LOG_RING_BYTES], byte, memory_order_release);
    }
    ring->text[at++ % LOG_RING_BYTES] = '\n';
    ring->written_bytes = at;
    pthread_mutex_unlock(&write_mutex);
}

static bool may_quote_clients(const struct log_record *record)
{
    static const char *const events[] = {"redis.script_log", "redis.pop_lost",
                                         "redis.anonymous_denied", "redis.token_not_accepted"};
    for (size_t i = 0; i < sizeof(events) / sizeof(events[0]); i++) {
        if (strcmp(record->event, events[i]) == 0) {
            return true;
        }
    }
    /* gRPC quotes headers that it cannot parse. */
    return strcmp(record->event, "grpc") == 0 && (strcasestr(record->pairs, "metadata") != NULL ||
                                                  strcasestr(record->pairs, "header") != NULL);
}

void log_ring_add_event(const struct log_record *record)
{
    struct ring *ring = attached;
    char line[LINE_BYTES_MAX];
    /* Debug lines include gRPC's traces, which dump requests. */
    if (ring != NULL && strcmp(record->level, "debug") != 0) {
        (void)snprintf(line, sizeof(line), "%s %s %s %s", record->time, record->level,
                       record->event, may_quote_clients(record) ? "(redacted)" : record->pairs);
        add_line(ring, line);
    }
}

void log_ring_add_stderr(struct bytes line)
{
    struct ring *ring = attached;
    char text[LINE_BYTES_MAX];
    if (ring == NULL) {
        return;
    }
    (void)snprintf(text, sizeof(text), "%.*s", (int)line.size, (const char *)line.data);
    if (strncmp(text, "error: ", 7) == 0 || strncmp(text, "terminate called", 16) == 0 ||
        strcasestr(text, ": assertion ") != NULL || strstr(text, "] Check failed: ") != NULL) {
        add_line(ring, text);
    }
}
