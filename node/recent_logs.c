/* See recent_logs.h. */
#include "node/recent_logs.h"

#include "base/log/log_ring.h"
#include "node/child.h"

#include <inttypes.h>
#include <pthread.h>
#include <unistd.h>

/* A repair deletes a replica that keeps crashing, and its log explains why. */
enum { RETIRED_MAX = 8 };

struct recent_log {
    char file[RECENT_LOGS_NAME_BYTES_MAX];
    int fd;
    uint64_t retired_number; /* 0: in use */
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* guards the next two */
static ARRAY(struct recent_log) logs;
static uint64_t retired_count;

static struct recent_log *find(const char *file)
{
    for (size_t i = 0; i < logs.count; i++) {
        if (strcmp(logs.items[i].file, file) == 0) {
            return &logs.items[i];
        }
    }
    return NULL;
}

static struct recent_log log_of(struct replica_name name)
{
    struct recent_log log = {0};
    if (child_is_gateway(name)) {
        (void)snprintf(log.file, sizeof(log.file), "%s.log", node_gateways[name.group_id].file);
    } else if (name.group_id == RECENT_LOGS_HOST.group_id) {
        (void)snprintf(log.file, sizeof(log.file), "replicas.log");
    } else {
        (void)snprintf(log.file, sizeof(log.file), "%" PRIu64 "-%" PRIu64 ".log", name.group_id,
                       name.id);
    }
    return log;
}

static int open_log(struct recent_log log)
{
    pthread_mutex_lock(&mutex);
    struct recent_log *known = find(log.file);
    log.fd = known != NULL ? known->fd : log_ring_create();
    if (known != NULL) {
        known->retired_number = 0;
    } else if (log.fd >= 0) {
        ARRAY_PUSH(&logs, log);
    }
    pthread_mutex_unlock(&mutex);
    return log.fd;
}

void recent_logs_start(void)
{
    (void)log_ring_attach(open_log((struct recent_log){.file = "node.log"}));
}

int recent_logs_open(struct replica_name name)
{
    int fd = open_log(log_of(name));
    log_ring_clear_report(fd);
    return fd;
}

struct self_report recent_logs_report(struct replica_name name)
{
    const struct recent_log wanted = log_of(name);
    pthread_mutex_lock(&mutex);
    const struct recent_log *log = find(wanted.file);
    struct self_report report = log_ring_read_report(log != NULL ? log->fd : -1);
    pthread_mutex_unlock(&mutex);
    return report;
}

void recent_logs_retire(struct replica_name name)
{
    const struct recent_log wanted = log_of(name);
    pthread_mutex_lock(&mutex);
    struct recent_log *log = find(wanted.file);
    if (log != NULL) {
        log->retired_number = ++retired_count;
    }
    for (size_t i = logs.count; i-- > 0;) {
        uint64_t number = logs.items[i].retired_number;
        if (number != 0 && retired_count - number >= RETIRED_MAX) {
            (void)close(logs.items[i].fd);
            ARRAY_REMOVE(&logs, i);
        }
    }
    pthread_mutex_unlock(&mutex);
}

json_t *recent_logs_list(void)
{
    json_t *files = json_array();
    pthread_mutex_lock(&mutex);
    for (size_t i = 0; i < logs.count; i++) {
        (void)json_array_append_new(files, json_string(logs.items[i].file));
    }
    pthread_mutex_unlock(&mutex);
    return files;
}

bool recent_logs_read(const char *file, struct buf *out)
{
    pthread_mutex_lock(&mutex);
    const struct recent_log *log = find(file);
    bool is_read = log != NULL && log_ring_read(log->fd, out);
    pthread_mutex_unlock(&mutex);
    return is_read;
}
