/* Virtual time, tracing and failure reports. */
#include "world.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

void world_init(struct world *world)
{
    rng_init(&world->rng, world->seed);
    world->now_ms = 1000 * SECOND;
    world->busy_step_ms = 100;
    world->idle_step_ms = SECOND;
    world->machines = mem_calloc(MACHINES_MAX, sizeof(struct machine));
    topology_init(&world->topology);
}

void world_deinit(struct world *world)
{
    for (size_t i = 0; i < world->groups.count; i++) {
        free(world->groups.items[i]);
    }
    free(world->machines);
    topology_deinit(&world->topology);
    buf_deinit(&world->stored);
    plan_deinit(&world->plan);
    ARRAY_DEINIT(&world->groups);
    ARRAY_DEINIT(&world->node_views);
    ARRAY_DEINIT(&world->group_views);
    ARRAY_DEINIT(&world->late_actions);
    ARRAY_DEINIT(&world->round_ns);
}

void world_step(struct world *world)
{
    bool is_busy = world->topology.jobs.count > 0;
    world->step_ms = is_busy ? world->busy_step_ms : world->idle_step_ms;
    world->now_ms += world->step_ms;
    world->busy_ms = is_busy ? world->now_ms : world->busy_ms;
    machines_step(world);
    groups_step(world);
    shards_step(world);
    driver_step(world);
}

void world_run(struct world *world, uint64_t duration_ms)
{
    for (uint64_t end_ms = world->now_ms + duration_ms; world->now_ms < end_ms;) {
        world_step(world);
    }
}

static void print_line(const struct world *world, const char *format, va_list arguments)
    __attribute__((format(printf, 2, 0)));
static void print_line(const struct world *world, const char *format, va_list arguments)
{
    printf("%9.1f ", (double)world->now_ms / SECOND);
    vprintf(format, arguments);
    printf("\n");
}

void world_trace(const struct world *world, const char *format, ...)
{
    if (world->traces) {
        va_list arguments;
        va_start(arguments, format);
        print_line(world, format, arguments);
        va_end(arguments);
    }
}

static void trace_state(const struct world *world)
{
    static const char *const roles[] = {"none", "learner", "voter"};
    for (size_t i = 0; i < world->topology.jobs.count; i++) {
        const struct topology_job *job = &world->topology.jobs.items[i];
        world_trace(world, "state job=%" PRIu64 " group=%" PRIu64 " %s step=%s", job->id,
                    job->group_id, job_kind_name(job->kind), job_step_name(job->step));
    }
    for (size_t i = 0; i < world->groups.count; i++) {
        const struct group *group = world->groups.items[i];
        for (uint32_t k = 0; k < group->copy_count; k++) {
            const struct copy *copy = &group->copies[k];
            world_trace(world, "state group=%zu shards=%u replica=%" PRIu64 " %s %s runs=%d%s", i,
                        group->shards, copy->id,
                        copy->machine != NULL ? copy->machine->node.address : "by-hand",
                        roles[copy->role], copy_runs(copy),
                        copy->id == group->leader_id ? " leads" : "");
        }
    }
}

void world_fail(const struct world *world, const char *format, ...)
{
    trace_state(world);
    va_list arguments;
    va_start(arguments, format);
    print_line(world, format, arguments);
    va_end(arguments);
    printf("FAILED; replay: build/release/tests/placement_sim %s --seed %" PRIu64 " --trace\n",
           world->scenario, world->seed);
    exit(1);
}
