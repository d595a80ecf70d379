#include "gateway/redis/import/replica/link.h"

#include "base/clock.h"
#include "base/flags/flags.h"
#include "base/min_max.h"
#include "base/threads/thread.h"
#include "gateway/redis/import/replica/presence.h"
#include "gateway/redis/import/replica/spool.h"

#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum {
    IO_BYTES = 64 * 1024,
    LINE_BYTES = 512,
    MARK_BYTES = 40,
    TICK_MS = 100,
    SILENCE_MS_MIN = 60 * 1000, /* an idle source sends a PING only every 10 seconds */
};

struct sync_link {
    struct sync_options options;
    struct spool *spool;
    pthread_t thread;
    int wake_fd;
    _Atomic uint64_t committed_offset;
    _Atomic uint64_t demanded_offset;
    atomic_bool is_closing;
    atomic_bool is_hopeless;
    atomic_bool has_started; /* publishes `start` */
    atomic_bool has_failed;  /* publishes `error` */
    struct sync_start start;
    char error[REMOTE_ERROR_BYTES];

    /* The thread's own. */
    struct remote *remote;
    struct stream_position received;
    bool can_continue;
    bool is_streaming;
    struct presence presence;
    uint64_t ticked_ms;
};

static uint64_t now_ms(void)
{
    return clock_now_ns(clock_system()) / NS_PER_MS;
}

void sync_link_wait(int arrival_fd, int wait_ms)
{
    eventfd_t count;
    (void)poll(&(struct pollfd){arrival_fd, POLLIN, 0}, 1, wait_ms);
    (void)eventfd_read(arrival_fd, &count);
}

/* ---- the thread ---- */

static bool stands_aside(const struct sync_link *link)
{
    return link->presence.misleads && link->received.offset >= link->demanded_offset;
}

/* The acknowledgements keep the connection alive, and start the stream after a snapshot. */
static void tick(struct sync_link *link)
{
    if (now_ms() - link->ticked_ms >= TICK_MS) {
        presence_check(&link->presence);
        remote_send(link->remote, "REPLCONF ACK 0");
        link->ticked_ms = now_ms();
    }
}

/* Returns 0 if the link must leave the stream and stand aside. */
static size_t receive(struct sync_link *link, void *data, size_t size)
{
    uint64_t deadline_ms = now_ms() + max_of((uint64_t)link->options.timeout_ms, SILENCE_MS_MIN);
    for (bool is_late = false; !link->is_closing && !is_late;) {
        if (link->is_streaming) {
            tick(link);
            if (stands_aside(link)) {
                return 0;
            }
        }
        is_late = now_ms() >= deadline_ms;
        size_t count = remote_receive(link->remote, data, size, link->wake_fd, TICK_MS);
        if (count > 0) {
            return count;
        }
        sync_link_wait(link->wake_fd, 0);
    }
    remote_fail(link->remote, "no replication data within --timeout");
}

/* The source sends empty lines while it prepares a snapshot. */
static void read_line(struct sync_link *link, char line[LINE_BYTES])
{
    size_t size = 0;
    for (char byte = 0; size < LINE_BYTES - 1 && (byte != '\n' || size == 0);) {
        receive(link, &byte, 1);
        line[size] = byte;
        size += byte != '\r' && byte != '\n';
    }
    line[size] = '\0';
}

static void store(struct sync_link *link, struct bytes bytes)
{
    if (!spool_write(link->spool, bytes)) {
        link->is_hopeless = true;
        remote_throw("cannot write to --spool-dir %s: %s", link->options.spool_directory,
                     strerror(errno));
    }
    (void)eventfd_write(link->options.arrival_fd, 1);
}

static struct sync_start request_stream(struct sync_link *link)
{
    char line[LINE_BYTES];
    struct sync_start start = {.position = link->received};
    struct stream_position *position = &start.position;
    const bool resumes = position->id[0] != '\0' && position->offset != STREAM_OFFSET_NONE;
    remote_send(link->remote, "REPLCONF capa eof capa psync2");
    read_line(link, line);
    if (line[0] == '+') {
        /* Valkey sends field TTLs only to a replica that can load them. Redis refuses this. */
        remote_send(link->remote, "REPLCONF version 9.1.0");
        read_line(link, line);
        remote_send(link->remote, "REPLCONF ip-address " PRESENCE_ADDRESS);
        read_line(link, line);
        remote_send(link->remote, "PSYNC %s %lld", resumes ? position->id : "?",
                    resumes ? (long long)position->offset + 1 : -1);
        read_line(link, line);
    }
    char word[16] = "";
    char offset[24] = "";
    (void)sscanf(line, "%15s %40s %23s", word, position->id, offset);
    start.has_snapshot =
        strcmp(word, "+FULLRESYNC") == 0 && parse_uint(offset, &position->offset) == 0;
    if (!start.has_snapshot && (strcmp(word, "+CONTINUE") != 0 || !resumes)) {
        link->is_hopeless = strcmp(word, "-NOPERM") == 0 || strstr(line, "unknown command") != NULL;
        remote_fail(link->remote, "it refuses to replicate: %s", line + 1);
    }
    return start;
}

static void announce(struct sync_link *link, struct sync_start start)
{
    link->start = start;
    link->received = start.position;
    link->has_started = true;
    (void)eventfd_write(link->options.arrival_fd, 1);
}

/* A snapshot has a size, or else a mark before and after it. Nothing follows that mark until the
 * first acknowledgement. */
static void receive_snapshot(struct sync_link *link, struct sync_start start)
{
    char line[LINE_BYTES];
    read_line(link, line);
    const char *mark = line + strlen("$EOF:");
    uint64_t left = UINT64_MAX;
    if (strncmp(line, "$EOF:", strlen("$EOF:")) == 0 && strlen(mark) == MARK_BYTES) {
        start.trailer_bytes = MARK_BYTES;
    } else if (line[0] != '$' || parse_uint(line + 1, &left) != 0) {
        remote_fail(link->remote, "it sent no snapshot: %s", line);
    }
    announce(link, start);
    uint8_t data[MARK_BYTES + IO_BYTES] = {0}; /* starts with the last bytes so far */
    while (start.trailer_bytes > 0 ? memcmp(data, mark, MARK_BYTES) != 0 : left > 0) {
        size_t size = receive(link, data + MARK_BYTES, min_of(left, IO_BYTES));
        store(link, bytes_of(data + MARK_BYTES, size));
        memmove(data, data + size, MARK_BYTES);
        left -= size;
    }
}

static void disconnect(struct sync_link *link)
{
    remote_close(link->remote);
    link->remote = NULL;
}

static void receive_stream(struct sync_link *link)
{
    link->remote = remote_open(link->options.endpoint, "source", link->options.timeout_ms);
    struct sync_start start = request_stream(link);
    if (link->has_started) {
        if (start.has_snapshot || strcmp(start.position.id, link->received.id) != 0) {
            link->can_continue = false;
            remote_fail(link->remote, "it cannot continue the same replication stream");
        }
    } else if (start.has_snapshot) {
        receive_snapshot(link, start);
    } else {
        announce(link, start);
    }
    link->can_continue = true;
    link->is_streaming = true;
    uint8_t data[IO_BYTES];
    for (size_t size; (size = receive(link, data, sizeof(data))) > 0;) {
        store(link, bytes_of(data, size));
        link->received.offset += size;
    }
    link->is_streaming = false;
    disconnect(link);
}

static void run_connection(void *context)
{
    struct sync_link *link = context;
    while (!link->is_closing) {
        if (link->has_started && stands_aside(link)) {
            sync_link_wait(link->wake_fd, TICK_MS);
            presence_check(&link->presence);
        } else {
            receive_stream(link);
        }
    }
}

/* It reconnects while the target is behind, because the source's backlog would not last until then. */
static void *run_link(void *context)
{
    struct sync_link *link = context;
    uint64_t deadline_ms = 0;
    do {
        (void)remote_try(run_connection, link, link->error);
        disconnect(link);
        presence_disconnect(&link->presence);
        if (link->is_streaming) {
            deadline_ms = now_ms() + (uint64_t)link->options.timeout_ms;
        }
        link->is_streaming = false;
        sync_link_wait(link->wake_fd, link->is_closing ? 0 : TICK_MS);
    } while (link->can_continue && !link->is_closing && !link->is_hopeless &&
             link->committed_offset < link->received.offset && now_ms() < deadline_ms);
    link->has_failed = true;
    (void)eventfd_write(link->options.arrival_fd, 1);
    return NULL;
}

/* ---- the owner ---- */

struct sync_link *sync_link_open(struct sync_options options)
{
    struct spool *spool = spool_create(options.spool_directory);
    if (spool == NULL) {
        remote_throw("cannot create a file in --spool-dir %s: %s", options.spool_directory,
                     strerror(errno));
    }
    struct sync_link *link = mem_calloc(1, sizeof(*link));
    link->options = options;
    link->received = options.from;
    link->presence =
        (struct presence){.endpoint = options.endpoint, .timeout_ms = options.timeout_ms};
    link->spool = spool;
    link->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (link->wake_fd < 0 || thread_start(&link->thread, "import-link", run_link, link) != 0) {
        remote_exit("out of descriptors or threads");
    }
    return link;
}

void sync_link_close(struct sync_link *link)
{
    if (link != NULL) {
        link->is_closing = true;
        (void)eventfd_write(link->wake_fd, 1);
        pthread_join(link->thread, NULL);
        close(link->wake_fd);
        spool_destroy(link->spool);
        free(link);
    }
}

struct sync_start sync_link_await_start(struct sync_link *link)
{
    while (!link->has_started && !link->has_failed) {
        sync_link_wait(link->options.arrival_fd, TICK_MS);
    }
    if (!link->has_started) {
        remote_throw("%s", link->error);
    }
    return link->start;
}

size_t sync_link_read(struct sync_link *link, uint8_t *data, size_t size)
{
    bool has_failed = link->has_failed;
    ssize_t count = spool_read(link->spool, data, size);
    if (count < 0) {
        link->is_hopeless = true;
        remote_throw("cannot read from --spool-dir: %s", strerror(errno));
    }
    if (count == 0 && has_failed) {
        remote_throw("%s", link->error);
    }
    return (size_t)count;
}

bool sync_link_is_hopeless(const struct sync_link *link)
{
    return link != NULL && link->is_hopeless;
}

void sync_link_set_committed(struct sync_link *link, uint64_t offset)
{
    link->committed_offset = offset;
}

void sync_link_demand(struct sync_link *link, uint64_t offset)
{
    link->demanded_offset = offset;
    (void)eventfd_write(link->wake_fd, 1);
}
