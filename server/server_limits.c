/* See server_limits.h.
 *
 * Memory. The C library keeps freed small blocks resident: hundreds of MiB after many connections
 * have closed. So the server trims the heap when its free memory has grown by one step since the
 * last trim. A burst between two checks reuses trimmed pages and leaves as much free as before, so
 * the same growth of the anonymous resident memory also counts. A trim blocks allocations for about
 * 0.1 ms per MiB. The step is therefore 1/32 of the resident memory, from 1 to 64 MiB. With a fixed
 * large step, a small process would keep its highest peak. A check visits every free block, so an
 * almost idle process with a fragmented heap checks less often.
 *
 * Cores. When a thousand clients start on the servers' own machine, their threads and the servers'
 * wait for the same cores, a replica hears its leader too late, and the group elects another. So a
 * server goes before ordinary processes, by its nice value; where the kernel shares the cores among
 * sessions first (autogroup), by that of its session, if it has one of its own. Whoever has given
 * it a nice value keeps that.
 *
 * Allocation. The servers use the system allocator, because none of jemalloc, tcmalloc and
 * mimalloc is better for all workloads. They have one arena for every 2 CPUs (2 to 8) and one
 * RPC thread for every 4 (1 to 4), by the affinity mask and the cgroup quota. These ratios are
 * estimates. On 2 cores, four RPC threads lower throughput by up to a quarter. */
#include "server/server_limits.h"

#include "base/clock.h"
#include "base/threads/cpu_count.h"
#include "base/interpose/server_accept.h"
#include "base/interpose/server_reads.h"
#include "base/interpose/server_writes.h"
#include "base/limits/port_gate.h"
#include "base/min_max.h"
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/limits/intake.h"

#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <stdbool.h>
#include <stdio.h>
#include <sys/resource.h>
#include <unistd.h>

enum {
    /* The apply thread, the log and RocksDB need most of the CPUs. */
    CPUS_PER_RPC_THREAD = 4,
    RPC_THREADS_MAX = 4,
    COMPACTION_THREADS_MAX = 4,                       /* keep up with the one thread that flushes */
    MEMORY_PER_COMPACTION_THREAD = 512 * 1024 * 1024, /* each reads ahead in every input file */
    /* More arenas reduce lock contention, but each retains freed memory. */
    CPUS_PER_MALLOC_ARENA = 2,
    MALLOC_ARENAS_MIN = 2,
    MALLOC_ARENAS_MAX = 8,
    /* Blocks above it go back to the system when freed, and come anew with a page fault for every 4
     * KiB: so it is above the answer to some dozen large values. Fixed, because glibc otherwise
     * raises it to 32 MiB after the first large free and a burst would stay in memory for ever. */
    MALLOC_MMAP_THRESHOLD_BYTES = 16 * 1024 * 1024,
    MALLOC_TRIM_THRESHOLD_BYTES = 32 * 1024 * 1024,
    TRIM_CHECK_CPU_SHARE = 32, /* checks take 1/32 of the CPU time, unless the process grows */
    TRIM_STEP_SHARE = 32,
    TRIM_STEP_BYTES_MIN = 1024 * 1024,
    TRIM_STEP_BYTES_MAX = 64 * 1024 * 1024,
};

static void go_before_others(int nice_value)
{
    errno = 0;
    if (nice_value == 0 || getpriority(PRIO_PROCESS, 0) != 0 || errno != 0 ||
        setpriority(PRIO_PROCESS, 0, nice_value) != 0 || getsid(0) != getpid()) {
        return;
    }
    int file = open("/proc/self/autogroup", O_WRONLY | O_CLOEXEC);
    if (file >= 0) {
        (void)dprintf(file, "%d", nice_value);
        (void)close(file);
    }
}

static uint32_t clamp(uint32_t value, uint32_t min, uint32_t max)
{
    value = value > min ? value : min;
    return value < max ? value : max;
}

uint32_t server_limits_rpc_threads(void)
{
    return clamp(cpu_count() / CPUS_PER_RPC_THREAD, 1, RPC_THREADS_MAX);
}

static uint32_t malloc_arena_count(void)
{
    struct rlimit addresses;
    if (getrlimit(RLIMIT_AS, &addresses) == 0 && addresses.rlim_cur != RLIM_INFINITY) {
        return MALLOC_ARENAS_MIN; /* each reserves 64 MiB of address space */
    }
    return clamp(cpu_count() / CPUS_PER_MALLOC_ARENA, MALLOC_ARENAS_MIN, MALLOC_ARENAS_MAX);
}

uint32_t server_limits_compaction_threads(uint32_t cpus, uint64_t memory_bytes)
{
    uint64_t threads = min_of(cpus > 0 ? cpus - 1 : 0, memory_bytes / MEMORY_PER_COMPACTION_THREAD);
    return (uint32_t)max_of(1, min_of(threads, COMPACTION_THREADS_MAX));
}

void server_limits_set(uint64_t priority)
{
    go_before_others(-(int)priority);
    server_accept_link();
    server_writes_delay_updates(rpc_bundle_is_reading_on);
    server_reads_take_turns();
    server_reads_observe(rpc_intake_note_read);
    server_reads_gate(rpc_intake_check_read);
    (void)mallopt(M_ARENA_MAX, (int)malloc_arena_count());
    (void)mallopt(M_MMAP_THRESHOLD, MALLOC_MMAP_THRESHOLD_BYTES);
    (void)mallopt(M_TRIM_THRESHOLD, MALLOC_TRIM_THRESHOLD_BYTES);
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0 && files.rlim_cur < files.rlim_max) {
        files.rlim_cur = files.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
}

/* ---- memory ---- */

/* Pages in memory that belong to no file; 0: the system does not say. */
static size_t own_bytes(void)
{
    size_t resident_pages = 0;
    size_t file_pages = 0;
    FILE *file = fopen("/proc/self/statm", "re");
    if (file == NULL) {
        return 0;
    }
    bool read = fscanf(file, "%*u %zu %zu", &resident_pages, &file_pages) == 2;
    (void)fclose(file);
    return read && resident_pages > file_pages
               ? (resident_pages - file_pages) * (size_t)sysconf(_SC_PAGESIZE)
               : 0;
}

void server_limits_trim(void)
{
    static uint64_t due_cpu_ns;
    static size_t checked_bytes;
    static size_t least_free_bytes;
    static size_t least_own_bytes = SIZE_MAX;
    if (port_gate_of_rpc() != NULL) {
        port_gate_sweep(port_gate_of_rpc());
    }
    uint64_t used_ns = clock_process_cpu_ns();
    size_t now_bytes = own_bytes();
    if (used_ns < due_cpu_ns && now_bytes < checked_bytes + TRIM_STEP_BYTES_MIN) {
        return;
    }
    checked_bytes = now_bytes;
    uint64_t begun_ns = clock_thread_cpu_ns();
    size_t free_bytes = mallinfo2().fordblks;
    due_cpu_ns = used_ns + (TRIM_CHECK_CPU_SHARE * (clock_thread_cpu_ns() - begun_ns));
    least_free_bytes = free_bytes < least_free_bytes ? free_bytes : least_free_bytes;
    least_own_bytes = now_bytes < least_own_bytes ? now_bytes : least_own_bytes;
    size_t step_bytes =
        max_of(TRIM_STEP_BYTES_MIN, min_of(now_bytes / TRIM_STEP_SHARE, TRIM_STEP_BYTES_MAX));
    if (free_bytes - least_free_bytes >= step_bytes ||
        (free_bytes >= step_bytes && now_bytes - least_own_bytes >= step_bytes)) {
        (void)malloc_trim(0);
        least_free_bytes = mallinfo2().fordblks; /* still counted, though no longer resident */
        least_own_bytes = checked_bytes = own_bytes();
    }
}
