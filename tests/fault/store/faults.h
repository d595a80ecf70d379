/* Fault injection below RocksDB. A program that links faults.c replaces libc's write, fsync,
 * fdatasync, link and rename, so a fault can strike any thread in the middle of any file change. */
#ifndef TESTS_STORE_FAULTS_H
#define TESTS_STORE_FAULTS_H

#include <stdbool.h>
#include <stdint.h>

enum fault_kind {
    FAULT_KILL,          /* SIGKILL instead of the call */
    FAULT_DISK_FULL,     /* the call and all later ones fail with ENOSPC */
    FAULT_NO_SPACE_ONCE, /* only this call fails with ENOSPC */
    FAULT_IO_ERROR_ONCE, /* only this call fails with EIO */
};

/* The fault strikes the `call_count`-th next call. 0 disarms it and frees the disk again. */
void fault_arm(enum fault_kind kind, uint32_t call_count);
/* Whether a call has failed since fault_arm. */
bool fault_struck(void);

#endif
