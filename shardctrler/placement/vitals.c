/* The measurements in heartbeats (node/fitness/vitals.h), the cluster's time, and fitness in words. */
#include "shardctrler/placement/placement_internal.h"

#include <inttypes.h>

#define WALL_MS_MAX (UINT64_C(1) << 53)

/* The cluster's time minus the monotonic clock. It is known once two nodes have reported. */
static bool has_cluster_base;
static int64_t cluster_base_ms;

static int64_t monotonic_ms(void)
{
    return (int64_t)(clock_now_ns(clock_system()) / NS_PER_MS);
}

static int64_t own_wall_ms(void)
{
    return (int64_t)(clock_wall_ns(clock_system()) / NS_PER_MS);
}

uint64_t placement__wall_ms(void)
{
    int64_t own_ms = own_wall_ms();
    int64_t cluster_ms = monotonic_ms() + cluster_base_ms;
    bool is_wrong = has_cluster_base && llabs(own_ms - cluster_ms) >= FITNESS_CLOCK_MS;
    return (uint64_t)(is_wrong ? cluster_ms : own_ms);
}

void placement__take_vitals(struct heartbeat *last, const json_t *vitals)
{
    uint64_t wall_ms = json_uint(vitals, "wall_ms") % WALL_MS_MAX;
    last->vitals = (struct node_vitals){
        .is_unreachable = json_flag(vitals, "unreachable"),
        .disk_reserve_bytes = json_uint(vitals, "disk_reserve_bytes"),
        .sync_us = json_uint(vitals, "sync_us"),
        .sync_fails = json_flag(vitals, "sync_fails"),
        .memory_stall_percent = json_uint(vitals, "memory_stall_percent"),
        .certificate_expires_ms = json_uint(vitals, "certificate_expires_at_ms"),
    };
    last->cpu_percent = json_uint(vitals, "cpu_percent");
    last->memory_used_bytes = json_uint(vitals, "memory_used_bytes");
    last->clock_bases_ms[last->clock_sample_count % CLOCK_SAMPLES] =
        (int64_t)wall_ms - monotonic_ms();
    last->clock_sample_count = vitals != NULL ? last->clock_sample_count + 1 : 0;
}

/* A delayed heartbeat makes a clock look slow, never fast. */
static int64_t clock_base_of(const struct heartbeat *last)
{
    int64_t base_ms = last->clock_bases_ms[0];
    for (size_t i = 1; i < CLOCK_SAMPLES && i < last->clock_sample_count; i++) {
        base_ms = last->clock_bases_ms[i] > base_ms ? last->clock_bases_ms[i] : base_ms;
    }
    return base_ms;
}

static int compare_bases(const void *left, const void *right)
{
    int64_t a = *(const int64_t *)left;
    int64_t b = *(const int64_t *)right;
    return (a > b) - (a < b);
}

void placement__compare_clocks(struct placement *placement)
{
    ARRAY(int64_t) bases = {0};
    uint64_t now_ns = clock_now_ns(clock_system());
    for (size_t i = 0; i < placement->heartbeats.count; i++) {
        const struct heartbeat *last = &placement->heartbeats.items[i];
        if (last->clock_sample_count > 0 && now_ns - last->heard_ns < PLAN_SILENT_MS * NS_PER_MS) {
            ARRAY_PUSH(&bases, clock_base_of(last));
        }
    }
    bool had_base = has_cluster_base;
    has_cluster_base = bases.count >= 2;
    if (has_cluster_base) {
        if (had_base && bases.count % 2 == 0) { /* in a tie, the clocks that have jumped lose */
            ARRAY_PUSH(&bases, cluster_base_ms);
        }
        qsort(bases.items, bases.count, sizeof(int64_t), compare_bases);
        cluster_base_ms = bases.items[(bases.count - 1) / 2]; /* the earlier expires nothing */
        if (monotonic_ms() + cluster_base_ms < (int64_t)ISSUER_CLOCK_SET_MS) {
            cluster_base_ms = bases.items[bases.count / 2]; /* an unset clock loses a tie */
        }
    }
    for (size_t i = 0; i < placement->heartbeats.count; i++) {
        struct heartbeat *last = &placement->heartbeats.items[i];
        bool is_known = has_cluster_base && last->clock_sample_count > 0;
        last->vitals.clock_offset_ms = is_known ? clock_base_of(last) - cluster_base_ms : 0;
    }
    ARRAY_DEINIT(&bases);
}

bool placement__must_yield(const struct placement *placement, const struct topology_node *node)
{
    return fitness_has(plan_failing_signals(&placement->plan, node), FITNESS_UNREACHABLE) &&
           !fitness_has(placement->plan.common_signals, FITNESS_UNREACHABLE);
}

/* ---- the report ---- */

static json_t *problem(const char *signal, json_t *text)
{
    return json_pack("{s:s, s:o}", "signal", signal, "text", text);
}

static json_t *problem_json(enum fitness_signal signal, const struct node_view *view)
{
    const struct node_vitals *vitals = &view->vitals;
    switch (signal) {
    case FITNESS_UNREACHABLE:
        return problem("unreachable", json_string("other nodes cannot connect to it; check its "
                                                  "firewall, DNS record and certificate"));
    case FITNESS_DISK_SPACE:
        return problem("disk_space",
                       json_sprintf("its disk has only %" PRIu64 " MiB free; free some space",
                                    view->disk_free_bytes >> 20));
    case FITNESS_SYNC_LATENCY:
        return problem("sync_latency",
                       vitals->sync_fails
                           ? json_string("it cannot write to its disk; see the kernel's log")
                           : json_sprintf("a sync takes %" PRIu64 " ms; check its disk",
                                          vitals->sync_us / 1000));
    case FITNESS_REPLICATION_LAG:
        return problem(
            "replication_lag",
            json_string("a replica lags behind its group; check its CPU, disk and network"));
    case FITNESS_CLOCK_OFFSET:
        return problem("clock_offset",
                       json_sprintf("its clock is %lld s %s; check its time service",
                                    (llabs(vitals->clock_offset_ms) + 500) / 1000,
                                    vitals->clock_offset_ms > 0 ? "ahead" : "behind"));
    case FITNESS_MEMORY_PRESSURE:
        return problem("memory_pressure",
                       json_sprintf("it waits for memory %" PRIu64
                                    " %% of the time; lower --memory, or stop other programs",
                                    vitals->memory_stall_percent));
    case FITNESS_CERTIFICATE:
    case FITNESS_SIGNAL_COUNT:
        break;
    }
    return problem(
        "certificate",
        json_string("its certificate has expired or is about to; renew it, or see its log"));
}

static json_t *measurements_json(const struct heartbeat *last, const struct node_vitals *vitals)
{
    if (last == NULL || last->clock_sample_count == 0) {
        return json_null();
    }
    return json_pack("{s:I, s:I, s:I, s:f, s:I, s:I}", "cpu_percent", (json_int_t)last->cpu_percent,
                     "memory_used_bytes", (json_int_t)last->memory_used_bytes,
                     "memory_stall_percent", (json_int_t)vitals->memory_stall_percent, "sync_ms",
                     (double)vitals->sync_us / 1000, "clock_offset_ms",
                     (json_int_t)vitals->clock_offset_ms, "certificate_expires_at_ms",
                     (json_int_t)vitals->certificate_expires_ms);
}

json_t *placement__fitness_json(const struct placement *placement, size_t node_index)
{
    const struct topology_node *node = &placement->topology.nodes.items[node_index];
    const struct node_view *view = &placement->view.nodes[node_index];
    uint32_t signals = plan_failing_signals(&placement->plan, node);
    bool is_silent = node->dead || view->silent_ms >= PLAN_SILENT_MS;
    json_t *problems = json_array();
    if (is_silent) {
        (void)json_array_append_new(problems,
                                    problem("unreachable", json_string("it is off or cut off")));
    }
    for (enum fitness_signal signal = 0; signal < FITNESS_SIGNAL_COUNT && !is_silent; signal++) {
        if (fitness_has(signals, signal)) {
            (void)json_array_append_new(problems, problem_json(signal, view));
        }
    }
    const char *verdict = json_array_size(problems) > 0 ? "unfit"
                          : node->unfit_signals != 0    ? "recovering"
                                                        : "fit";
    const struct heartbeat *last =
        is_silent ? NULL : placement__find_heartbeat(placement, node->id);
    return json_pack("{s:s, s:o, s:o}", "fitness", verdict, "problems", problems, "vitals",
                     measurements_json(last, &view->vitals));
}
