/* See faults.h. */
#include "fault/store/faults.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

#define INTERPOSED __attribute__((visibility("default"))) /* so that RocksDB's library finds it */

static _Atomic enum fault_kind armed_kind;
static atomic_uint calls_left;
static atomic_bool struck;

void fault_arm(enum fault_kind kind, uint32_t call_count)
{
    atomic_store(&calls_left, 0);
    atomic_store(&struck, false);
    atomic_store(&armed_kind, kind);
    atomic_store(&calls_left, call_count);
}

bool fault_struck(void)
{
    return atomic_load(&struck);
}

/* Counts one call. Sets errno if it must fail. */
static bool must_fail(void)
{
    unsigned left = atomic_load(&calls_left);
    while (left > 0 && !atomic_compare_exchange_weak(&calls_left, &left, left - 1)) {
    }
    enum fault_kind kind = atomic_load(&armed_kind);
    if (left != 1 && !(kind == FAULT_DISK_FULL && fault_struck())) {
        return false;
    }
    if (kind == FAULT_KILL) {
        raise(SIGKILL);
    }
    atomic_store(&struck, true);
    errno = kind == FAULT_IO_ERROR_ONCE ? EIO : ENOSPC;
    return true;
}

INTERPOSED ssize_t write(int descriptor, const void *data, size_t size)
{
    if (descriptor > STDERR_FILENO && must_fail()) {
        return -1;
    }
    return syscall(SYS_write, descriptor, data, size);
}

INTERPOSED int fsync(int descriptor)
{
    return must_fail() ? -1 : (int)syscall(SYS_fsync, descriptor);
}

INTERPOSED int fdatasync(int descriptor)
{
    return must_fail() ? -1 : (int)syscall(SYS_fdatasync, descriptor);
}

INTERPOSED int link(const char *from, const char *to)
{
    return must_fail() ? -1 : linkat(AT_FDCWD, from, AT_FDCWD, to, 0);
}

INTERPOSED int rename(const char *from, const char *to)
{
    return must_fail() ? -1 : renameat(AT_FDCWD, from, AT_FDCWD, to);
}
