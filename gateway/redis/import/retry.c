/* With --follow, failures are retried until --timeout after the request for the cut-over. */
#include "gateway/redis/import/internal.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/threads/thread.h"

#include <signal.h>

#define RETRY_NS  (250 * NS_PER_MS)
#define REPEAT_NS (5 * NS_PER_S)

static volatile sig_atomic_t wants_cut_over;

static void request_cut_over(int number)
{
    (void)number;
    wants_cut_over = 1;
}

void import__listen_for_cut_over(void)
{
    signal(SIGUSR1, request_cut_over);
}

bool import__wants_cut_over(void)
{
    return wants_cut_over != 0;
}

void import__await_retry(struct import *import, const char *error)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    if (import->give_up_ns == 0 && import__wants_cut_over()) {
        import->give_up_ns = now_ns + (unsigned)import->timeout_ms * NS_PER_MS;
    }
    if (!import->follows || import->is_hopeless ||
        (import->give_up_ns != 0 && now_ns >= import->give_up_ns)) {
        remote_throw("%s", error);
    }
    if (log_rate_limit(&import->warned_ns, now_ns, REPEAT_NS)) {
        const char *advice = strstr(error, "; rerun");
        fprintf(stderr, IMPORT_PROGRAM ": %.*s; retrying\n",
                advice != NULL ? (int)(advice - error) : REMOTE_ERROR_BYTES, error);
    }
    thread_sleep_ns(RETRY_NS);
}
