/* Keeps the batches for different groups in step, so that they grow and share messages and syncs.
 *
 * Connections with the same **carrier** reach one process, and what they send together is one
 * message. A **wave** is the batches of one kind that leave for a carrier between two inputs. Under
 * load, the next wave waits until the last is answered. Otherwise each reply would start a batch of
 * its own, and the groups would drift apart. A slow group delays the others little: a wave ends
 * after twice the time of its first reply, and after limit_ns at the latest.
 *
 * At a moderate load, the whole cluster also counts as a carrier. The commands that follow the replies
 * of all machines then leave together, in fewer and larger batches. Machines differ more than the
 * groups of one, so that wave may last four times as long as its first reply. It would gain nothing
 * if each machine got only a few commands. At a high load the batches are large anyway, and separate
 * waves let the client work while the servers do. */
#include "client/router/router_internal.h"

#include "base/assert.h"
#include "base/min_max.h"

#include <stdlib.h>

/* Outstanding commands. */
enum {
    WAVE_COMMANDS_MIN = 16, /* with fewer, latency matters more */
    HOST_COMMANDS_MIN = 5,  /* for each destination, before the cluster has one wave */
};
/* How long a wave may last, as a multiple of the time to its first reply. */
enum { HOST_FACTOR = 2, CLUSTER_FACTOR = 4 };
#define LIMIT_MIN_NS         (5 * NS_PER_MS)
#define LIMIT_MAX_NS         (50 * NS_PER_MS)
#define LIMIT_PER_COMMAND_NS (300 * NS_PER_US)

/* A large wave takes longer. Its largest batch does not count, so that a slow group cannot extend
 * the limit with its own backlog. */
static uint64_t limit_ns(const struct wave *wave)
{
    uint64_t scaled_ns = (wave->command_count - wave->largest_count) * LIMIT_PER_COMMAND_NS;
    return min_of(max_of(scaled_ns, LIMIT_MIN_NS), LIMIT_MAX_NS);
}

void router__carrier_leave(struct router *router, struct endpoint *endpoint)
{
    struct carrier *carrier = endpoint->carrier;
    endpoint->carrier = nullptr;
    if (carrier == nullptr) {
        return;
    }
    for (size_t kind = 0; kind < sizeof(carrier->waves) / sizeof(carrier->waves[0]); kind++) {
        carrier->waves[kind].flying = 0; /* its batches no longer count here when they end */
    }
    router__carrier_release(router, carrier);
    if (--carrier->references == 0) {
        free(carrier);
    } else {
        router->destination_count++;
    }
}

void router_set_carrier(struct router *router, uint64_t connection, uint64_t carrier_id)
{
    struct endpoint *endpoint = nullptr;
    struct carrier *carrier = nullptr;
    for (struct endpoint *at = router->endpoints; at != nullptr; at = at->next) {
        if (at->connection == connection) {
            endpoint = at;
        } else if (at->carrier != nullptr && at->carrier->id == carrier_id) {
            carrier = at->carrier;
        }
    }
    if (endpoint == nullptr) {
        return;
    }
    router__carrier_leave(router, endpoint);
    if (carrier == nullptr && carrier_id != 0) {
        carrier = mem_calloc(1, sizeof(*carrier));
        carrier->id = carrier_id;
        carrier->timer.kind = TIMER_CARRIER;
    }
    if (carrier != nullptr) {
        router->destination_count -= carrier->references > 0;
        carrier->references++;
        endpoint->carrier = carrier;
    }
}

void router__carrier_release(struct router *router, struct carrier *carrier)
{
    if (carrier->timer.place == 0) {
        return; /* no group waits */
    }
    timers_clear(&router->timers, &carrier->timer);
    for (size_t i = 0; i < router->groups.count; i++) {
        struct group *group = router->groups.items[i];
        if (group->awaits_wave) {
            group->awaits_wave = false;
            router__group_ready(router, group);
        }
    }
}

static void wake_by(struct router *router, struct carrier *carrier, uint64_t time_ns)
{
    if (carrier->timer.place == 0 || time_ns < carrier->timer.at_ns) {
        timers_set(&router->timers, &carrier->timer, time_ns);
    }
}

/* In these three functions, `carrier` may be NULL. */

static bool holds(struct router *router, struct carrier *carrier, uint32_t kind, uint64_t now_ns)
{
    const struct wave *wave = carrier != nullptr ? &carrier->waves[kind] : nullptr;
    if (wave == nullptr || wave->flying == 0 || wave->number == router->wave_number ||
        now_ns >= wave->end_ns) {
        return false;
    }
    wake_by(router, carrier, wave->end_ns);
    return true;
}

static void join(const struct router *router, struct carrier *carrier, const struct batch *batch)
{
    if (carrier == nullptr) {
        return;
    }
    struct wave *wave = &carrier->waves[batch->kind];
    if (wave->number != router->wave_number) {
        *wave = (struct wave){.number = router->wave_number};
    }
    wave->flying++;
    wave->command_count += batch->count;
    wave->largest_count = (uint32_t)max_of(wave->largest_count, batch->count);
    wave->end_ns = batch->sent_ns + limit_ns(wave);
}

static void leave(struct router *router, struct carrier *carrier, uint64_t factor,
                  const struct batch *batch, uint64_t now_ns)
{
    struct wave *wave = carrier != nullptr ? &carrier->waves[batch->kind] : nullptr;
    if (wave == nullptr || wave->number != batch->wave_number || wave->flying == 0) {
        return;
    }
    wave->end_ns = min_of(wave->end_ns, batch->sent_ns + (factor * (now_ns - batch->sent_ns)));
    if (--wave->flying == 0) {
        router__carrier_release(router, carrier);
    } else if (carrier->timer.place != 0) {
        wake_by(router, carrier, wave->end_ns);
    }
}

bool router__wave_holds(struct router *router, struct group *group, uint32_t kind, uint64_t now_ns)
{
    bool is_held = router->outstanding >= WAVE_COMMANDS_MIN &&
                   (holds(router, &router->cluster_carrier, kind, now_ns) ||
                    holds(router, group->leader->carrier, kind, now_ns));
    group->awaits_wave |= is_held;
    return is_held;
}

void router__wave_join(struct router *router, struct batch *batch)
{
    batch->wave_number = router->wave_number;
    batch->is_in_host_wave = batch->endpoint->carrier != nullptr;
    batch->is_in_cluster_wave =
        router->outstanding >= router->destination_count * HOST_COMMANDS_MIN &&
        router->outstanding < ROUTER_PIPELINED_COMMANDS_MIN;
    join(router, batch->endpoint->carrier, batch);
    join(router, batch->is_in_cluster_wave ? &router->cluster_carrier : nullptr, batch);
}

void router__wave_leave(struct router *router, const struct batch *batch, uint64_t now_ns)
{
    leave(router, batch->is_in_host_wave ? batch->endpoint->carrier : nullptr, HOST_FACTOR, batch,
          now_ns);
    leave(router, batch->is_in_cluster_wave ? &router->cluster_carrier : nullptr, CLUSTER_FACTOR,
          batch, now_ns);
}
