/* See liveness.h. One crash or a slow start is not a failure, because the node restarts a gateway at
 * once. */
#include "node/gateways/liveness.h"

#include "base/clock.h"

#include <stdio.h>
#include <string.h>

#define SILENCE_NS (10 * NS_PER_S)
#define STABLE_NS  (60 * NS_PER_S)
enum { FAILED_STARTS_MIN = 2, CRASHES_MIN = 3 };

void gateway_liveness_start(struct gateway_liveness *liveness, uint64_t now_ns)
{
    liveness->started_ns = now_ns;
    liveness->serving_ticks = 0;
    liveness->served_ns = liveness->served_ns != 0 ? liveness->served_ns : now_ns;
}

void gateway_liveness_observe(struct gateway_liveness *liveness, const struct self_report *report,
                              uint64_t now_ns)
{
    const char *why = report->faults[SELF_FAULT_START];
    if (report->serving_ticks > liveness->serving_ticks) {
        liveness->serving_ticks = report->serving_ticks;
        liveness->served_ns = now_ns;
        liveness->why[0] = '\0';
        if (now_ns - liveness->started_ns >= STABLE_NS) {
            liveness->exit_count = 0;
            liveness->crash_count = 0;
        }
    } else if (report->serving_ticks == 0 && why[0] != '\0') {
        /* The gateway's own flags are not the operator's. */
        const char *advice = strstr(why, "; check --listen");
        (void)snprintf(liveness->why, sizeof(liveness->why), "%.*s",
                       (int)(advice != NULL ? (size_t)(advice - why) : strlen(why)), why);
    }
}

void gateway_liveness_exit(struct gateway_liveness *liveness, int exit_code, uint64_t now_ns)
{
    bool has_served = liveness->serving_ticks > 0;
    liveness->exit_count = has_served ? 1 : liveness->exit_count + 1;
    liveness->crash_count += has_served;
    liveness->exit_code = exit_code;
    liveness->serving_ticks = 0;
    liveness->started_ns = now_ns;
}

bool gateway_liveness_fails(const struct gateway_liveness *liveness, uint64_t now_ns, char *out,
                            size_t size)
{
    bool listens = liveness->serving_ticks > 0;
    bool is_silent = liveness->served_ns != 0 && now_ns - liveness->served_ns >= SILENCE_NS;
    bool cannot_start = !listens && (is_silent || liveness->exit_count >= FAILED_STARTS_MIN);
    if (cannot_start && liveness->why[0] != '\0') {
        (void)snprintf(out, size, "does not start: %s; the node retries until that is corrected",
                       liveness->why);
    } else if (liveness->crash_count >= CRASHES_MIN || (cannot_start && liveness->exit_count > 0)) {
        (void)snprintf(out, size, "keeps exiting, last with code %d; see the node's log",
                       liveness->exit_code);
    } else if (is_silent) {
        (void)snprintf(out, size,
                       "has not responded for %llu s; see the node's log, and kill its process to "
                       "restart it",
                       (unsigned long long)((now_ns - liveness->served_ns) / NS_PER_S));
    } else {
        return false;
    }
    return true;
}
