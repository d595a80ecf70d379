/* See process_metrics.h. The names that begin with process_ are those that Prometheus' own
 * libraries give. */
#include "server/monitor/http/process_metrics.h"

#include "base/metrics.h"

#include <dirent.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/statvfs.h>
#include <unistd.h>

static void memory_text(struct buf *out)
{
    uint64_t virtual_pages = 0;
    uint64_t resident_pages = 0;
    FILE *file = fopen("/proc/self/statm", "re");
    if (file == NULL) {
        return;
    }
    bool read = fscanf(file, "%" SCNu64 " %" SCNu64, &virtual_pages, &resident_pages) == 2;
    (void)fclose(file);
    if (read) {
        double page_bytes = (double)sysconf(_SC_PAGESIZE);
        metrics_one(out, "process_resident_memory_bytes", METRIC_GAUGE, "resident memory size",
                    (double)resident_pages * page_bytes);
        metrics_one(out, "process_virtual_memory_bytes", METRIC_GAUGE, "virtual memory size",
                    (double)virtual_pages * page_bytes);
    }
}

static double seconds_of(struct timeval time)
{
    return (double)time.tv_sec + (double)time.tv_usec / 1e6;
}

static void processor_text(struct buf *out)
{
    struct rusage used;
    if (getrusage(RUSAGE_SELF, &used) == 0) {
        metrics_one(out, "process_cpu_seconds_total", METRIC_COUNTER, "CPU time used",
                    seconds_of(used.ru_utime) + seconds_of(used.ru_stime));
    }
}

/* Somebody is connected to our port by it, and not we to another server. */
static bool is_connection_to(int descriptor, uint16_t port)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
        struct sockaddr_storage room;
    } address;
    socklen_t size = sizeof(address);
    if (getsockname(descriptor, &address.any, &size) != 0) {
        return false;
    }
    bool is_ours = address.any.sa_family == AF_INET    ? ntohs(address.v4.sin_port) == port
                   : address.any.sa_family == AF_INET6 ? ntohs(address.v6.sin6_port) == port
                                                       : false;
    size = sizeof(address);
    return is_ours && getpeername(descriptor, &address.any, &size) == 0;
}

static void files_text(uint16_t port, struct buf *out)
{
    DIR *files = opendir("/proc/self/fd");
    if (files == NULL) {
        return;
    }
    uint64_t count = 0;
    uint64_t connections = 0;
    for (const struct dirent *file = readdir(files); file != NULL; file = readdir(files)) {
        if (file->d_name[0] != '.' && atoi(file->d_name) != dirfd(files)) {
            count++;
            connections += is_connection_to(atoi(file->d_name), port);
        }
    }
    (void)closedir(files);
    metrics_one(out, "process_open_fds", METRIC_GAUGE,
                "open file descriptors, including connections",
                (double)count);
    metrics_one(out, "shardkv_connections", METRIC_GAUGE,
                "inbound connections from clients and other servers", (double)connections);
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0) {
        metrics_one(out, "process_max_fds", METRIC_GAUGE, "limit on open file descriptors",
                    (double)limit.rlim_cur);
    }
}

static void disk_text(const char *data, struct buf *out)
{
    struct statvfs disk;
    if (statvfs(data, &disk) == 0) {
        metrics_one(out, "shardkv_disk_free_bytes", METRIC_GAUGE,
                    "free space on the data disk",
                    (double)disk.f_bavail * (double)disk.f_frsize);
        metrics_one(out, "shardkv_disk_size_bytes", METRIC_GAUGE, "size of the data disk",
                    (double)disk.f_blocks * (double)disk.f_frsize);
    }
}

void process_metrics_text(const struct process_metrics *process, struct buf *out)
{
    char labels[128];
    (void)snprintf(labels, sizeof(labels), "version=\"%s\"", process->version);
    metrics_head(out, "shardkv_build_info", METRIC_GAUGE,
                 "always 1; the label gives the server version");
    metrics_line(out, "shardkv_build_info", labels, 1);
    metrics_one(out, "process_start_time_seconds", METRIC_GAUGE,
                "process start time since the Unix epoch",
                process->started_unix_s);
    memory_text(out);
    processor_text(out);
    files_text(process->port, out);
    if (process->data != NULL) {
        disk_text(process->data, out);
    }
}
