/* See gateway.h. */
#include "gateway/etcd/server/gateway.h"

#include "base/clock.h"
#include "base/metrics.h"
#include "gateway/common/memory/accounting.h"
#include "gateway/common/process/cluster.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/access/access.h"
#include "gateway/etcd/lease/expiry.h"
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/server/members.h"
#include "gateway/etcd/server/options.h"
#include "gateway/etcd/transport/server.h"

#include <unistd.h>

enum {
    DRAIN_POLL_MS = 10,
    MEMORY_BYTES_PER_FIBER = 256 * 1024, /* so the stacks, which are not charged, use a sixteenth */
};

METRIC(etcd_charged_memory_bytes, GAUGE, "memory that is charged to the budget")
METRIC(etcd_memory_limit_bytes, GAUGE, "the most memory that can be charged")

static struct skv_client *client; /* open until the process exits */

static const char *init(uint64_t clients_max)
{
    uint64_t machine_bytes = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
    accounting_init(gateway_options()->memory_bytes, machine_bytes / 2, etcd_server_evict);
    fiber_limit_requests(budget_limit(budget_client_memory()) / MEMORY_BYTES_PER_FIBER);
    return etcd_server_init(clients_max) ? NULL
                                         : "cannot start a thread; check the limit on processes";
}

struct attempt {
    int code;
    char why[SKV_ERROR_TEXT_BYTES];
};

static void open_client(void *context)
{
    struct attempt *attempt = context;
    attempt->code = gateway_open_client(NULL, &client, attempt->why);
}

static int connect_cluster(char why[SKV_ERROR_TEXT_BYTES])
{
    struct attempt attempt = {0};
    fiber_offload(open_client, &attempt);
    snprintf(why, SKV_ERROR_TEXT_BYTES, "%s", attempt.why);
    return attempt.code;
}

/* It does not suspend, so it finishes before the first connection is accepted. */
static void listening(void)
{
    const struct gateway_options *options = gateway_options();
    uint32_t timeout_ms = (uint32_t)(options->timeout_ns / NS_PER_MS);
    etcd_members_join(client);
    etcd_keyspaces_init(client, timeout_ms);
    etcd_leases_init();
    etcd_access_init(&(struct etcd_access_options){
        .client = client,
        .default_keyspace = etcd_options()->keyspace,
        .allows_anonymous = options->cluster_tls.ca == NULL || etcd_options()->allow_anonymous,
        .has_passwords = options->cluster_tls.ca != NULL,
        .timeout_ms = timeout_ms,
    });
}

static void tick(void)
{
    etcd_server_tick();
    metric_set(&etcd_charged_memory_bytes, budget_total(budget_client_memory()));
    metric_set(&etcd_memory_limit_bytes, budget_limit(budget_client_memory()));
}

static void drain(uint64_t deadline_ms)
{
    log_event(LOG_INFO, "etcd.stopping", "clients=%zu", etcd_server_connection_count());
    etcd_server_drain();
    while (etcd_server_connection_count() > 0 && loop_monotonic_ms() < deadline_ms) {
        fiber_sleep_ms(DRAIN_POLL_MS);
    }
    log_event(LOG_INFO, "etcd.stopped", "interrupted=%zu", etcd_server_connection_count());
}

const struct gateway_service etcd_service = {
    .init = init,
    .connect = connect_cluster,
    .listening = listening,
    .accept = etcd_server_accept,
    .tick = tick,
    .drain = drain,
    .metrics = etcd_server_metrics,
};
