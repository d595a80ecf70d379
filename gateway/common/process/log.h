/* Log events of the gateways. */
#ifndef GATEWAY_PROCESS_LOG_H
#define GATEWAY_PROCESS_LOG_H

#include "base/clock.h"
#include "base/log.h"

/* `name` is "redis" or "etcd", and must stay valid. */
void gateway_log_set_name(const char *name);
/* Puts that name before an event of shared code. The result is valid until the next call. */
const char *gateway_event(const char *event);

/* For warnings that clients can trigger at any rate. Each use logs at most one line per second. */
#define LOG_WARN_LIMITED(event, ...)                                                               \
    do {                                                                                           \
        static uint64_t last_ns;                                                                   \
        if (log_rate_limit(&last_ns, clock_now_ns(clock_system()), NS_PER_S)) {                    \
            log_event(LOG_WARN, event, __VA_ARGS__);                                               \
        }                                                                                          \
    } while (0)

#endif
