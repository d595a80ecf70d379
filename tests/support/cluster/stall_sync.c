/* A preloaded library for shell tests: fdatasync waits, for two minutes at most, while the file that
 * STALL_SYNC_FILE names exists. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { POLL_US = 10 * 1000, POLLS_MAX = 12 * 1000 };

int fdatasync(int fd)
{
    const char *path = getenv("STALL_SYNC_FILE");
    for (int i = 0; i < POLLS_MAX && path != NULL && access(path, F_OK) == 0; i++) {
        (void)usleep(POLL_US);
    }
    return (int)syscall(SYS_fdatasync, fd);
}
