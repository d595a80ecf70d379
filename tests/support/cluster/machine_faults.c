/* A preloaded library that makes a machine half-broken. A test may rewrite the file $MACHINE_FAULTS_FILE,
 * which holds a `struct faults`, at any time; see support/python/machine_faults.py. */
#include <dlfcn.h>
#include <fcntl.h>
#include <link.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

struct faults {
    _Atomic int64_t clock_offset_s;
    _Atomic int64_t sync_delay_ms;
    _Atomic int64_t free_bytes; /* what statvfs reports; 0: the truth */
};

static struct faults no_faults;
static struct faults *faults = &no_faults;
static uintptr_t code_start, code_bytes;

/* The first object is the program. */
static int find_code(struct dl_phdr_info *object, size_t size, void *context)
{
    (void)size;
    (void)context;
    for (int i = 0; i < object->dlpi_phnum; i++) {
        if (object->dlpi_phdr[i].p_type == PT_LOAD && (object->dlpi_phdr[i].p_flags & PF_X) != 0) {
            code_start = object->dlpi_addr + object->dlpi_phdr[i].p_vaddr;
            code_bytes = object->dlpi_phdr[i].p_memsz;
        }
    }
    return 1;
}

__attribute__((constructor)) static void attach(void)
{
    const char *path = getenv("MACHINE_FAULTS_FILE");
    int file = path != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *shared = mmap(NULL, sizeof(struct faults), PROT_READ, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) {
        abort();
    }
    (void)close(file);
    (void)dl_iterate_phdr(find_code, NULL);
    faults = shared;
}

/* Libraries keep the kernel's clock, with which they compute the deadlines of their waits. */
int clock_gettime(clockid_t clock_id, struct timespec *tp)
{
    static _Thread_local int (*next)(clockid_t, struct timespec *);
    if (next == NULL) {
        *(void **)&next = dlsym(RTLD_NEXT, "clock_gettime");
    }
    int error = next(clock_id, tp);
    if (clock_id == CLOCK_REALTIME &&
        (uintptr_t)__builtin_return_address(0) - code_start < code_bytes) {
        tp->tv_sec += faults->clock_offset_s;
    }
    return error;
}

/* The clock of certificate validation. */
time_t time(time_t *timer)
{
    struct timespec now = {0};
    (void)timespec_get(&now, TIME_UTC);
    time_t shifted = now.tv_sec + faults->clock_offset_s;
    if (timer != NULL) {
        *timer = shifted;
    }
    return shifted;
}

static void delay_sync(void)
{
    for (int64_t waited_ms = 0; waited_ms < faults->sync_delay_ms; waited_ms += 20) {
        (void)usleep(20 * 1000);
    }
}

int fsync(int fd)
{
    delay_sync();
    return (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fildes)
{
    delay_sync();
    return (int)syscall(SYS_fdatasync, fildes);
}

int statvfs(const char *restrict file, struct statvfs *restrict buf)
{
    int (*next)(const char *, struct statvfs *);
    *(void **)&next = dlsym(RTLD_NEXT, "statvfs");
    int error = next(file, buf);
    int64_t free_bytes = faults->free_bytes;
    if (error == 0 && free_bytes != 0) {
        buf->f_bavail = (uint64_t)free_bytes / buf->f_frsize;
    }
    return error;
}
