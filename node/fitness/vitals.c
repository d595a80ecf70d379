/* See vitals.h. */
#include "node/fitness/vitals.h"

#include "base/clock.h"
#include "base/threads/routine.h"
#include "base/vfs/vfs.h"
#include "cluster/placement/fitness.h"
#include "server/auth/certificate.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define INTERVAL_NS (2 * NS_PER_S)
#define SLOW_NS     (2 * NS_PER_S)
enum { FILE_BYTES = 1024, CPU_FIELDS = 8, CPU_IDLE = 3, CPU_IOWAIT = 4 };

struct vitals {
    struct vitals_options options;
    struct routine *routine;
    char pressure_path[FILE_BYTES];
    uint64_t busy_ticks;
    uint64_t all_ticks;
    struct timespec certificate_changed;

    _Atomic uint64_t sync_began_ns; /* 0: none is in progress */
    _Atomic uint64_t sync_ns;
    _Atomic bool sync_fails;
    _Atomic uint64_t cpu_percent;
    _Atomic uint64_t memory_used_bytes;
    _Atomic uint64_t memory_stall_percent;
    _Atomic uint64_t certificate_expires_ms;
};

/* The start of a file of the kernel, or "". */
static char *read_start(const struct vitals *vitals, const char *name, char out[FILE_BYTES])
{
    char path[VFS_PATH_BYTES_MAX];
    (void)snprintf(path, sizeof(path), "%s%s", vitals->options.root, name);
    int file = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t size = 0;
    if (file >= 0) {
        size = read(file, out, FILE_BYTES - 1);
        (void)close(file);
    }
    out[size > 0 ? size : 0] = '\0';
    return out;
}

static uint64_t number_after(const char *text, const char *label)
{
    const char *found = strstr(text, label);
    return found != NULL ? strtoull(found + strlen(label), NULL, 10) : 0;
}

/* A container can be short of memory on a machine that has plenty. */
static void find_pressure_file(struct vitals *vitals)
{
    char text[FILE_BYTES];
    const char *line = strstr(read_start(vitals, "/proc/self/cgroup", text), "0::");
    const char *group = line != NULL ? line + strlen("0::") : "";
    (void)snprintf(vitals->pressure_path, FILE_BYTES, "/sys/fs/cgroup%.*s/memory.pressure",
                   (int)strcspn(group, "\n"), group);
    if (read_start(vitals, vitals->pressure_path, text)[0] == '\0') {
        (void)snprintf(vitals->pressure_path, FILE_BYTES, "/proc/pressure/memory");
    }
}

static void measure_memory(struct vitals *vitals)
{
    char text[FILE_BYTES];
    uint64_t total_kib = number_after(read_start(vitals, "/proc/meminfo", text), "MemTotal:");
    uint64_t available_kib = number_after(text, "MemAvailable:");
    vitals->memory_used_bytes = total_kib > available_kib ? (total_kib - available_kib) << 10 : 0;
    vitals->memory_stall_percent =
        number_after(read_start(vitals, vitals->pressure_path, text), "full avg10=");
}

static void measure_cpu(struct vitals *vitals)
{
    char text[FILE_BYTES];
    char *at = read_start(vitals, "/proc/stat", text);
    uint64_t busy = 0;
    uint64_t all = 0;
    at += strcspn(at, " ");
    for (int field = 0; field < CPU_FIELDS; field++) {
        uint64_t ticks = strtoull(at, &at, 10);
        all += ticks;
        busy += field != CPU_IDLE && field != CPU_IOWAIT ? ticks : 0;
    }
    if (all > vitals->all_ticks && busy >= vitals->busy_ticks) {
        vitals->cpu_percent = 100 * (busy - vitals->busy_ticks) / (all - vitals->all_ticks);
    }
    vitals->busy_ticks = busy;
    vitals->all_ticks = all;
}

static void read_certificate(struct vitals *vitals)
{
    const char *path = vitals->options.certificate;
    struct certificate certificate;
    struct stat file;
    if (path != NULL && stat(path, &file) == 0 &&
        (file.st_ctim.tv_sec != vitals->certificate_changed.tv_sec ||
         file.st_ctim.tv_nsec != vitals->certificate_changed.tv_nsec) &&
        certificate_read(path, &certificate) == 0) {
        vitals->certificate_changed = file.st_ctim;
        vitals->certificate_expires_ms = certificate.expires_ms;
    }
}

/* Slow syncs are repeated for SLOW_NS, and the fastest counts, because short stalls are normal. */
static void measure_sync(struct vitals *vitals)
{
    char path[VFS_PATH_BYTES_MAX];
    (void)snprintf(path, sizeof(path), "%s/sync-probe", vitals->options.dir);
    int file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    int failure = file < 0 ? errno : 0;
    uint64_t fastest_ns = UINT64_MAX;
    uint64_t total_ns = 0;
    for (int i = 0;
         failure == 0 && fastest_ns >= FITNESS_SYNC_US * NS_PER_US && (i < 2 || total_ns < SLOW_NS);
         i++) {
        uint64_t began_ns = clock_now_ns(clock_system());
        vitals->sync_began_ns = began_ns;
        failure =
            pwrite(file, &began_ns, sizeof(began_ns), 0) < 0 || fdatasync(file) != 0 ? errno : 0;
        uint64_t took_ns = clock_now_ns(clock_system()) - began_ns;
        fastest_ns = took_ns < fastest_ns ? took_ns : fastest_ns;
        total_ns += took_ns;
    }
    vitals->sync_fails = failure != 0 && failure != ENOSPC; /* a full disk has its own signal */
    vitals->sync_ns = failure == 0 ? fastest_ns : 0;
    vitals->sync_began_ns = 0;
    if (file >= 0) {
        (void)close(file);
    }
}

static uint64_t measure(void *context)
{
    measure_cpu(context);
    measure_memory(context);
    read_certificate(context);
    measure_sync(context);
    return clock_now_ns(clock_system()) + INTERVAL_NS;
}

json_t *vitals_json(struct vitals *vitals)
{
    uint64_t began_ns = vitals->sync_began_ns;
    uint64_t waited_ns = began_ns != 0 ? clock_now_ns(clock_system()) - began_ns : 0;
    uint64_t sync_ns = waited_ns >= SLOW_NS ? waited_ns : vitals->sync_ns;
    return json_pack("{s:b, s:I, s:I, s:I, s:I, s:I, s:I}", "sync_fails", (int)vitals->sync_fails,
                     "wall_ms", (json_int_t)(clock_wall_ns(clock_system()) / NS_PER_MS), "sync_us",
                     (json_int_t)((sync_ns + NS_PER_US - 1) / NS_PER_US), "cpu_percent",
                     (json_int_t)vitals->cpu_percent, "memory_used_bytes",
                     (json_int_t)vitals->memory_used_bytes, "memory_stall_percent",
                     (json_int_t)vitals->memory_stall_percent, "certificate_expires_at_ms",
                     (json_int_t)vitals->certificate_expires_ms);
}

int vitals_create(const struct vitals_options *options, struct vitals **out)
{
    struct vitals *vitals = mem_calloc(1, sizeof(*vitals));
    vitals->options = *options;
    find_pressure_file(vitals);
    const struct routine_options routine = {.name = "vitals", .run = measure, .context = vitals};
    int error = routine_create(&routine, &vitals->routine);
    if (error != 0) {
        free(vitals);
        return error;
    }
    routine_wake(vitals->routine);
    *out = vitals;
    return 0;
}

void vitals_destroy(struct vitals *vitals)
{
    if (vitals != NULL) {
        routine_destroy(vitals->routine);
        free(vitals);
    }
}
