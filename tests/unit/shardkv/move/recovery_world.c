/* See recovery_world.h. */
#include "unit/shardkv/move/recovery_world.h"

#include "shardctrler/history.h"

struct world *open_without_clients(uint64_t seed, struct seen *seen)
{
    struct world *world = test_calloc(1, sizeof(*world));
    rng_init(&world->rng, seed);
    world->seen = seen;
    world->honest = true;
    for (uint32_t c = 0; c < CLIENTS; c++) {
        world->clients[c].acknowledged = APPENDS_MAX;
    }
    for (uint32_t g = 0; g < GROUPS; g++) {
        world->groups[g].level = NODE_LEVEL_NEWEST;
        kv_single_open(&world->groups[g].single, g + 1);
        new_leader(world, g);
    }
    return world;
}

void recover(struct world *world, uint32_t group, size_t kept)
{
    struct group *g = &world->groups[group];
    struct kv_log *log = &g->single.log;
    while (log->count > kept) {
        blob_unref(log->commands[--log->count].payload);
    }
    kv_replica_close(&g->single.replica);
    kv_replica_open(&g->single.replica, group + 1);
    kv_replica_apply_random(&g->single.replica, log, &world->rng);
    const struct kv_command begin = {.kind = KV_COMMAND_RECOVERY_BEGIN};
    assert_int_equal(kv_single_run(&g->single, &begin), 0);
    g->is_down = false;
    g->recovered_epoch = g->epoch + 1;
    crash(world, group);
}

void run_for(struct world *world, uint64_t span_ms)
{
    for (uint32_t g = 0; g < GROUPS; g++) {
        run_mover(world, g);
    }
    run_until(world, world->now_ns + ms(span_ms));
}

void restore_configs(struct world *world, const struct config_plan *plan)
{
    struct buf parts[32] = {0};
    struct bytes views[32];
    struct history *history = NULL;
    char why[TEXT_BYTES_MAX];
    assert_in_range(plan->config_count, 1, 32);
    for (size_t i = 0; i < plan->config_count; i++) {
        config_encode(plan->configs[i], &parts[i]);
        views[i] = buf_view(&parts[i]);
    }
    assert_int_equal(history_restore(views, plan->config_count, false, &history, why, sizeof(why)),
                     0);
    uint64_t instance_id = world->configs[0]->foundation;
    while (world->config_count > 0) {
        config_free(world->configs[--world->config_count]);
    }
    while (history_get(history, world->config_count + 1, &world->configs[world->config_count]) ==
           0) {
        world->configs[world->config_count++]->foundation = instance_id;
    }
    history_destroy(history);
    for (size_t i = 0; i < plan->config_count; i++) {
        buf_deinit(&parts[i]);
    }
}
