/* A preloaded library that pauses a rate-limited shardctl at an exact point of its work.
 *
 * A sleep of five seconds or more returns at once, except for number $STALL_SLEEP_NUMBER, counted from 1. That one
 * creates the file $STALL_SLEEP_FILE, and lasts until the test removes it, for five minutes at most. With a very low
 * --rate, such a sleep follows each row of a restore and each page of a backup. Other threads keep running. */
#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { LONG_SLEEP_S = 5, POLL_US = 10 * 1000, POLLS_MAX = 30 * 1000 };

/* NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name) */
int nanosleep(const struct timespec *duration, struct timespec *remaining)
{
    static atomic_long count;
    const char *path = getenv("STALL_SLEEP_FILE");
    const char *number = getenv("STALL_SLEEP_NUMBER");
    if (duration->tv_sec < LONG_SLEEP_S || path == NULL || number == NULL) {
        return (int)syscall(SYS_nanosleep, duration, remaining);
    }
    if (++count == strtol(number, NULL, 10)) {
        (void)close(creat(path, 0600));
        for (int i = 0; i < POLLS_MAX && access(path, F_OK) == 0; i++) {
            (void)usleep(POLL_US);
        }
    }
    return 0;
}
