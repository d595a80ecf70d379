/* See world.h. */
#include "sim/host/world.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/min_max.h"
#include "support/node/kv_ask.h"

#include <stdio.h>
#include <stdlib.h>

#define RECOVERY_NS (30 * SIM_S)

struct world_totals world_totals;

static struct bytes key_of(const struct world *world, uint32_t write)
{
    static const uint8_t zeros[32 * 1024];
    size_t size = world->options.key_bytes[write % WORLD_KEY_COUNT];
    ASSERT_CMP(size, <=, sizeof(zeros));
    return bytes_of(zeros, size);
}

void world_init(struct world *world, const struct world_options *options)
{
    struct harness_options group = harness_options_default(options->seed);
    group.machine = kv_machine_for_harness();
    group.replica.election_ticks = options->election_ticks;
    group.replica.heartbeat_ticks = options->election_ticks / 3;
    *world = (struct world){
        .options = *options,
        .hosts = harness_hosts_create(&group, options->group_count, options->on_halt)};
    for (uint32_t i = 0; i < options->group_count; i++) {
        world->groups[i].harness = harness_hosts_group(world->hosts, i);
    }
    world->first = world->groups[0].harness;
}

void world_start(struct world *world, uint32_t host)
{
    harness_host_start(world->hosts, host);
    for (uint32_t i = 0; i < world->options.group_count && harness_host_is_up(world->hosts, host);
         i++) {
        struct harness *group = world->groups[i].harness;
        if (world->groups[i].is_stopped || harness_is_up(group, host)) {
            continue;
        }
        int error = harness_start(group, host);
        bool is_excused = (error == ERR_IO || error == ERR_NO_SPACE) &&
                          (world->has_bad_disk[host] || !harness_host_is_up(world->hosts, host));
        if (error != 0 && !is_excused) {
            (void)fprintf(stderr, "group %u does not start on host %u: %s: %s\n", i + 1, host,
                          err_text(error), harness_why(group, host));
            abort();
        }
    }
}

static void note_answer(void *context, int error, struct raft_position position, struct bytes)
{
    struct world_write *write = context;
    write->is_acknowledged = error == 0;
    if (error == 0) {
        write->group->acknowledged_index = max_of(write->group->acknowledged_index, position.index);
    }
}

void world_write(struct world *world)
{
    struct buf payload = {};
    for (uint32_t i = 0; i < world->options.group_count; i++) {
        struct world_group *group = &world->groups[i];
        int leader = group->is_idle ? -1 : harness_leader(group->harness);
        if (leader < 0 || group->write_count == WORLD_WRITES_MAX) {
            continue;
        }
        uint32_t write = group->write_count++;
        uint8_t value[sizeof(write)];
        store_u32(value, write);
        buf_clear(&payload);
        kv_command_encode(&(struct kv_command){.kind = KV_APPEND,
                                               .key = key_of(world, write),
                                               .value = bytes_of(value, sizeof(value))},
                          &payload);
        group->writes[write].group = group;
        harness_propose(group->harness, (uint32_t)leader, buf_view(&payload), note_answer,
                        &group->writes[write]);
    }
    buf_deinit(&payload);
}

struct read {
    struct harness *harness;
    uint32_t host;
    uint64_t acknowledged_index; /* when it began */
};

static void check_read(void *context, int error)
{
    struct read *read = context;
    if (error == 0) {
        ASSERT_CMP(harness_applied(read->harness, read->host), >=, read->acknowledged_index);
    }
    free(read);
}

void world_read(struct world *world)
{
    for (uint32_t i = 0; i < world->options.group_count * HARNESS_HOST_COUNT; i++) {
        const struct world_group *group = &world->groups[i / HARNESS_HOST_COUNT];
        const struct read read = {group->harness, i % HARNESS_HOST_COUNT,
                                  group->acknowledged_index};
        const struct replica *replica = harness_replica(read.harness, read.host);
        if (replica != nullptr && replica_leads(replica)) {
            harness_read(read.harness, read.host, check_read, mem_dup(&read, sizeof(read)));
        }
    }
}

static bool has_converged(struct harness *harness, void *)
{
    uint64_t applied = harness_applied(harness, 0);
    return applied == harness_applied(harness, 1) && applied == harness_applied(harness, 2);
}

static void check_group(const struct world *world, struct world_group *group)
{
    bool is_writable = kv_put(group->harness, "last", "write", RECOVERY_NS);
    ASSERT(is_writable);
    bool is_converged = harness_run_until(group->harness, has_converged, nullptr, RECOVERY_NS);
    ASSERT(is_converged);
    ASSERT(kv_all_equal(group->harness));

    struct buf values = {};
    for (uint32_t key = 0; key < WORLD_KEY_COUNT; key++) {
        (void)kv_machine_get(harness_machine_of(group->harness, 0), key_of(world, key), &values);
    }
    bool is_stored[WORLD_WRITES_MAX] = {};
    for (size_t at = 0; at < values.size; at += sizeof(uint32_t)) {
        uint32_t write = load_u32(values.data + at);
        ASSERT_CMP(write, <, group->write_count);
        ASSERT(!is_stored[write]);
        is_stored[write] = true;
    }
    buf_deinit(&values);
    for (uint32_t write = 0; write < group->write_count; write++) {
        ASSERT(is_stored[write] || !group->writes[write].is_acknowledged);
        world_totals.acknowledged_count += group->writes[write].is_acknowledged;
    }
}

void world_finish(struct world *world)
{
    for (uint32_t i = 0; i < world->options.group_count; i++) {
        world->groups[i].is_idle = true;
        world->groups[i].is_stopped = false;
    }
    for (uint32_t host = 0; host < HARNESS_HOST_COUNT; host++) {
        world->has_bad_disk[host] = false;
        world_start(world, host);
    }
    for (uint32_t i = 0; i < world->options.group_count; i++) {
        check_group(world, &world->groups[i]);
        const struct harness_counters *counters = harness_counters(world->groups[i].harness);
        world_totals.snapshot_count += counters->restores;
        world_totals.failed_replica_count += counters->fatals;
    }
    world_totals.run_count++;
    world_totals.bundled_frame_count += harness_hosts_counters(world->hosts)->bundled_frame_count;
    world_totals.full_log_count += harness_hosts_counters(world->hosts)->full_log_count;
    harness_hosts_destroy(world->hosts);
}
