/* Warnings that clients can trigger at any rate. */
#ifndef REDIS_SERVER_WARNING_H
#define REDIS_SERVER_WARNING_H

#include "base/clock.h"
#include "base/log.h"

/* Each use logs at most one line per second. */
#define LOG_WARN_LIMITED(event, ...)                                                               \
    do {                                                                                           \
        static uint64_t last_ns;                                                                   \
        if (log_rate_limit(&last_ns, clock_now_ns(clock_system()), NS_PER_S)) {                    \
            log_event(LOG_WARN, event, __VA_ARGS__);                                               \
        }                                                                                          \
    } while (0)

#endif
