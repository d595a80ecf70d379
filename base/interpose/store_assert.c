/* See store_assert.h. The failing thread may hold any lock, so the override uses neither the log
 * nor a stdio stream. */
#include "base/interpose/store_assert.h"

#include "base/log/log_stderr.h"
#include "base/vfs/vfs.h"

#undef NDEBUG /* otherwise assert.h does not declare __assert_fail */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char *_Atomic store_dir;

void store_assert_set_dir(const char *dir)
{
    store_dir = dir;
}

/* NOLINTNEXTLINE(bugprone-reserved-identifier) */
__attribute__((visibility("default"))) void __assert_fail(const char *assertion, const char *file,
                                                          unsigned int line, const char *function)
{
    char message[VFS_PATH_BYTES_MAX + 1024];
    bool write_failed = strstr(file, "writable_file_writer") != NULL;
    const char *dir = store_dir;
    int size = write_failed
                   ? snprintf(message, sizeof(message),
                              "error: cannot write a file of %s%s, probably because the "
                              "disk is full; free disk space or replace the disk, then restart; "
                              "no acknowledged write is lost\n",
                              dir != NULL ? "the store " : "a store", dir != NULL ? dir : "")
                   : snprintf(message, sizeof(message), "error: %s:%u: %s: assertion failed: %s\n",
                              file, line, function, assertion);
    size = size < (int)sizeof(message) ? size : (int)sizeof(message) - 1;
    ssize_t written = write(STDERR_FILENO, message, (size_t)size);
    (void)written; /* a failure cannot be reported */
    if (write_failed) {
        log_stderr_flush();
        _exit(STORE_ASSERT_EXIT);
    }
    abort();
}
