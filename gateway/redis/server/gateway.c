/* See gateway.h. */
#include "gateway/redis/server/gateway.h"

#include "base/clock.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/import/target/release.h"
#include "gateway/redis/script/script.h"
#include "gateway/redis/server/commands/info_commands.h"
#include "gateway/redis/server/connection.h"
#include "gateway/redis/server/eviction.h"
#include "gateway/redis/server/metrics.h"
#include "gateway/redis/server/options.h"
#include "gateway/redis/storage/sweeper.h"
#include "gateway/redis/storage/tx.h"

#include <inttypes.h>

enum { DENIED_RETRY_MS = 5000, DRAIN_POLL_MS = 10 };

/* The result of presenting the gateway's own credentials. */
static int own_code;
static char own_why[SKV_ERROR_TEXT_BYTES];

/* Without --memory, the budget is what the other limits allow together: buffers, running commands,
 * one largest command with the copies of its commit, and scripts. */
static uint64_t sum_of_limits(const struct redis_options *options)
{
    return 2 * options->all_clients_bytes_max + UINT64_C(4) * TX_MEMORY_BYTES_MAX +
           4 * options->script_bytes_max;
}

static const char *init(uint64_t clients_max)
{
    const struct redis_options *options = redis_options();
    tx_limit_total_memory(options->all_clients_bytes_max);
    session_limit_blocking_memory(
        min_of(options->client_bytes_max, options->all_clients_bytes_max));
    script_configure(options->script_timeout_ns / NS_PER_MS, options->script_bytes_max);
    sweeper_purge_with(hash_purge);
    sweeper_visit_with(release_database);
    sweeper_start(options->sweep_interval_ns / NS_PER_MS);
    accounting_init(gateway_options()->memory_bytes, sum_of_limits(options), eviction_reclaim);
    return connections_init(clients_max) ? NULL
                                         : "cannot start a thread; check the limit on processes";
}

static int connect_cluster(char why[SKV_ERROR_TEXT_BYTES])
{
    own_code = logins_connect(own_why);
    snprintf(why, SKV_ERROR_TEXT_BYTES, "%s", own_why);
    /* Clients bring their own tokens, so the gateway itself need not be a user. */
    return own_code == SKV_DENIED && gateway_has_users() ? SKV_OK : own_code;
}

static void listening(void)
{
    while (own_code != SKV_OK && redis_options()->allow_anonymous) {
        log_event(LOG_WARN, "redis.anonymous_denied", "why=\"%s\"", own_why);
        fiber_sleep_ms(DENIED_RETRY_MS);
        own_code = logins_connect(own_why);
    }
}

static void tick(void)
{
    connections_tick();
    logins_tick();
    info_tick();
    redis_metrics_update();
}

static void drain(uint64_t deadline_ms)
{
    connections_drain();
    log_event(LOG_INFO, "redis.stopping", "clients=%" PRIu64, connections_totals().clients);
    while ((connections_count() > 0 || session_totals().running > 0) &&
           loop_monotonic_ms() < deadline_ms) {
        fiber_sleep_ms(DRAIN_POLL_MS);
    }
    sweeper_flush(deadline_ms);
    log_event(LOG_INFO, "redis.stopped", "interrupted=%" PRIu64, session_totals().running);
}

const struct gateway_service redis_service = {
    .init = init,
    .connect = connect_cluster,
    .listening = listening,
    .accept = connection_accept,
    .tick = tick,
    .drain = drain,
};
