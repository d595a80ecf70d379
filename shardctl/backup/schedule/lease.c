/* See lease.h. */
#include "shardctl/backup/schedule/lease.h"

#include "base/threads/thread.h"
#include "cluster/control/backup_schedule.h"
#include "cluster/control/json_call.h"

#include <inttypes.h>
#include <poll.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <unistd.h>

#define STALL_NS       (60 * NS_PER_S)
#define START_STALL_NS (300 * NS_PER_S) /* listing a large bucket takes long */
#define RESTORABLE     "restorable_at_ms"
enum { SKEW_MS_MAX = 5000, POLL_MS = 900, TEXT_MAX = 1024 };

static struct {
    _Atomic uint64_t end_ns;
    _Atomic uint64_t ca_crc;
    _Atomic int64_t origin_ms; /* the cluster's time at the monotonic time 0 */

    pthread_mutex_t mutex; /* guards the rest */
    json_t *progress;
    struct follower *follower; /* NULL: not started yet */
    uint64_t chain;
    uint64_t backup_ms;
} lease = {.mutex = PTHREAD_MUTEX_INITIALIZER};

/* gives. A file name or a truncated message may not be valid UTF-8. */
static json_t *ascii_json(const char *text)
{
    char copy[TEXT_MAX];
    (void)snprintf(copy, sizeof(copy), "%s", text);
    for (char *at = copy; *at != '\0'; at++) {
        *at = (char)(*at == '"' ? '\'' : *at < ' ' || *at > '~' ? '?' : *at);
    }
    return json_string(copy);
}

/* takes `failure`, which may be NULL. */
static void send_status(json_t *failure)
{
    struct buf text = {0};
    pthread_mutex_lock(&lease.mutex);
    json_t *status = json_pack("{s:O, s:o*}", "progress", lease.progress, "failure", failure);
    json_append(status, &text);
    json_decref(status);
    (void)send(STDERR_FILENO, text.data, text.size, MSG_NOSIGNAL | MSG_DONTWAIT);
    pthread_mutex_unlock(&lease.mutex);
    buf_deinit(&text);
}

void lease_fail(const char *format, ...)
{
    char text[TEXT_MAX];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    send_status(ascii_json(text));
    _exit(CTL_NOT_DONE);
}

/* The comparison of clocks also notices a suspended machine, whose monotonic clock has paused. */
void lease_check(void)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    int64_t skew_ms = (int64_t)(clock_wall_ns(clock_system()) / NS_PER_MS) -
                      (int64_t)(now_ns / NS_PER_MS) - atomic_load(&lease.origin_ms);
    if (now_ns >= atomic_load(&lease.end_ns)) {
        _exit(CTL_UNREACHABLE);
    }
    if (imaxabs(skew_ms) > SKEW_MS_MAX) {
        lease_fail("its clock is %jd s %s the cluster's; synchronize the clocks",
                   imaxabs(skew_ms) / 1000, skew_ms > 0 ? "ahead of" : "behind");
    }
}

uint64_t lease_ca_crc(void)
{
    return atomic_load(&lease.ca_crc);
}

static json_t *receive_grant(void)
{
    char text[BACKUP_MESSAGE_BYTES_MAX];
    ssize_t size = recv(STDERR_FILENO, text, sizeof(text), 0);
    json_t *grant = size > 0 ? json_loadb(text, (size_t)size, 0, NULL) : NULL;
    if (grant != NULL) {
        atomic_store(&lease.end_ns, json_uint(grant, "sent_ns") + BACKUP_LEASE_NS);
        atomic_store(&lease.ca_crc, json_uint(grant, "ca_crc"));
        atomic_store(&lease.origin_ms, (int64_t)json_uint(grant, "now_ms") -
                                           (int64_t)(json_uint(grant, "received_ns") / NS_PER_MS));
    }
    return grant;
}

json_t *lease_open(void)
{
    json_t *grant = getenv("SHARDKV_SUPERVISED") != NULL ? receive_grant() : NULL;
    lease.progress = json_deep_copy(json_object_get(grant, "progress"));
    return grant;
}

/* Returns the number of items that the follower has recorded. */
static uint64_t update_point(void)
{
    struct follower_progress now = {0};
    pthread_mutex_lock(&lease.mutex);
    if (lease.follower != NULL) {
        now = follower_progress(lease.follower);
    }
    if (now.chain == lease.chain && now.durable_ms > lease.backup_ms) {
        (void)json_object_set_new(lease.progress, RESTORABLE,
                                  json_integer((json_int_t)now.durable_ms));
    }
    pthread_mutex_unlock(&lease.mutex);
    return now.item_count;
}

static void *keep(void *context)
{
    uint64_t advanced_ns = clock_now_ns(clock_system());
    for (uint64_t known_count = 0;;) {
        if (poll(&(struct pollfd){.fd = STDERR_FILENO, .events = POLLIN}, 1, POLL_MS) > 0) {
            json_t *grant = receive_grant();
            if (grant == NULL) {
                _exit(CTL_UNREACHABLE); /* the node has died */
            }
            json_decref(grant);
        }
        lease_check();
        uint64_t count = update_point();
        uint64_t now_ns = clock_now_ns(clock_system());
        advanced_ns = count != known_count ? now_ns : advanced_ns;
        known_count = count;
        if (now_ns - advanced_ns >= (count > 0 ? STALL_NS : START_STALL_NS)) {
            lease_fail("the journal has stalled; the destination or a group does not respond");
        }
        send_status(NULL);
    }
    return context;
}

void lease_keep(void)
{
    pthread_t thread;
    lease_check();
    if (thread_start(&thread, "backup-lease", keep, NULL) != 0) {
        lease_fail("cannot start a thread");
    }
}

/* takes `value` */
static void report(const char *name, json_t *value)
{
    pthread_mutex_lock(&lease.mutex);
    (void)json_object_set_new(lease.progress, name, value);
    pthread_mutex_unlock(&lease.mutex);
}

void lease_report_text(const char *name, const char *text)
{
    report(name, ascii_json(text));
}

void lease_report_time(const char *name, uint64_t time_ms)
{
    report(name, json_integer((json_int_t)time_ms));
}

void lease_report_journal(struct follower *follower, uint64_t chain, uint64_t backup_ms)
{
    pthread_mutex_lock(&lease.mutex);
    lease.follower = follower;
    lease.chain = chain;
    lease.backup_ms = backup_ms;
    if (backup_ms > json_uint(lease.progress, RESTORABLE)) {
        (void)json_object_set_new(lease.progress, RESTORABLE, json_integer((json_int_t)backup_ms));
    }
    pthread_mutex_unlock(&lease.mutex);
}

void lease_withdraw_point(void)
{
    pthread_mutex_lock(&lease.mutex);
    lease.chain = 0;
    (void)json_object_set_new(lease.progress, RESTORABLE, json_integer(0));
    pthread_mutex_unlock(&lease.mutex);
}
