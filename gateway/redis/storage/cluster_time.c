/* See cluster_time.h. The gateway reads the clocks every five seconds. Without a majority, it
 * counts on from its last reading. Before the first reading, it hides overdue keys by its own
 * clock, but deletes none. */
#include "gateway/redis/storage/cluster_time.h"

#include "base/clock.h"
#include "base/log.h"
#include "client/cluster_clock.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

#include <stdlib.h>

enum { TIMEOUT_MS = 1000, TOLERATED_MS = 1000, WARNING_INTERVAL_MS = 10 * 60 * 1000 };
enum { STARTUP_PATIENCE_MS = 10 * 1000, RETRY_MS = 200, RETRY_TIMEOUT_MS = 4000 };

static bool synchronized;
static int64_t offset_ns; /* from the monotonic clock, so a step of the wall clock has no effect */

static int64_t monotonic_ns(void)
{
    return (int64_t)clock_now_ns(clock_system());
}

static int64_t wall_ns(void)
{
    return (int64_t)clock_wall_ns(clock_system());
}

int64_t cluster_time_us(void)
{
    return (synchronized ? monotonic_ns() + offset_ns : wall_ns()) / (int64_t)NS_PER_US;
}

int64_t cluster_time_ms(void)
{
    return cluster_time_us() / 1000;
}

bool cluster_time_is_synchronized(void)
{
    return synchronized;
}

struct reading {
    struct skv_client *client;
    uint32_t timeout_ms;
    int code;
    struct clock_offset bounds;
    int64_t own_ns; /* the offset of this machine's wall clock */
};

/* Runs on a pool thread. */
static void read_clocks(void *context)
{
    struct reading *reading = context;
    uint32_t level = 0;
    reading->code =
        client_read_clock(reading->client, reading->timeout_ms, &reading->bounds, &level);
    reading->own_ns = wall_ns() - monotonic_ns();
}

/* Without a first reading, the gateway refuses the commands that call tx_require_cluster_time. */
static struct reading take_reading(struct skv_client *client)
{
    static uint64_t patient_until_ms;
    if (patient_until_ms == 0) {
        patient_until_ms = loop_monotonic_ms() + STARTUP_PATIENCE_MS;
    }
    struct reading reading = {.client = client, .timeout_ms = TIMEOUT_MS};
    for (;; fiber_sleep_ms(RETRY_MS)) {
        fiber_offload(read_clocks, &reading);
        if (reading.code != SKV_UNAVAILABLE || synchronized ||
            loop_monotonic_ms() >= patient_until_ms) {
            return reading;
        }
        reading.timeout_ms = RETRY_TIMEOUT_MS;
    }
}

static int64_t clamp(int64_t value_ns, struct clock_offset bounds)
{
    if (value_ns < bounds.low_ns) {
        return bounds.low_ns;
    }
    return value_ns > bounds.high_ns ? bounds.high_ns : value_ns;
}

/* A slow reply gives wide bounds, so the offset moves only as far as they require. */
void cluster_time_synchronize(struct skv_client *client)
{
    struct reading reading = take_reading(client);
    if (reading.code != SKV_OK) {
        return;
    }
    offset_ns = clamp(synchronized ? offset_ns : reading.own_ns, reading.bounds);
    synchronized = true;
    static uint64_t logged_ms;
    long long ahead_ms = (reading.own_ns - offset_ns) / (int64_t)NS_PER_MS;
    if (llabs(ahead_ms) > TOLERATED_MS &&
        log_rate_limit(&logged_ms, loop_monotonic_ms(), WARNING_INTERVAL_MS)) {
        log_event(LOG_WARN, "redis.clock_differs", "ahead_ms=%lld", ahead_ms);
    }
}
