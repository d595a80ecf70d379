/* How copies give way to programs: shardkv/move/mover_yield.c, before disks that take just so much. */
#include "shardkv/move/mover_internal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { MIB = 1024 * 1024, PIECE = MIB / 4 };

struct world {
    struct mover mover;
    uint64_t now_ns;
    uint64_t disk;  /* bytes a second from which on programs wait longer; 0: they always do */
    bool of_source; /* it is the source's programs that wait */
    uint64_t writes; /* of the source's clients, in bytes per second */
};

/* Copies for so long, each piece as soon as it may be, up to 100 MiB a second. Gives the bytes a second. */
static uint64_t copy(struct world *world, uint64_t seconds)
{
    uint64_t until_ns = world->now_ns + seconds * NS_PER_S;
    uint64_t look_ns = world->now_ns;
    uint64_t since_look = 0;
    uint64_t bytes = 0;
    while (world->now_ns < until_ns) {
        if (mover__yield_until_ns(&world->mover, world->now_ns) <= world->now_ns) {
            mover__yield_count(&world->mover, PIECE, world->now_ns);
            since_look += PIECE;
            bytes += PIECE;
        }
        world->now_ns += NS_PER_S * PIECE / (100 * MIB);
        if (world->now_ns - look_ns >= NS_PER_S / 10) {
            bool strained = since_look * 10 >= world->disk;
            mover_set_strained(&world->mover, strained && !world->of_source);
            mover__source_strained(&world->mover, strained && world->of_source);
            mover__source_writes(&world->mover, world->writes);
            look_ns = world->now_ns;
            since_look = 0;
        }
    }
    return bytes / seconds;
}

static void test_while_nobody_waits_nothing_is_held_back(void **state)
{
    (void)state;
    struct world world = {.now_ns = NS_PER_S, .disk = UINT64_MAX};
    assert_true(copy(&world, 10) >= 99 * MIB);
}

static void finds_what_is_left(bool of_source)
{
    struct world world = {.now_ns = NS_PER_S, .disk = 30 * MIB, .of_source = of_source};
    (void)copy(&world, 5);
    uint64_t rate = copy(&world, 60);
    assert_in_range(rate, 15 * MIB, 30 * MIB); /* half of it at least */
    world.disk = 10 * MIB;                     /* a program began to write much */
    (void)copy(&world, 5);
    assert_in_range(copy(&world, 60), 5 * MIB, 10 * MIB);
    world.disk = 60 * MIB; /* and ended */
    (void)copy(&world, 10);
    assert_in_range(copy(&world, 60), 30 * MIB, 60 * MIB);
}

static void test_copies_take_what_programs_leave_here(void **state)
{
    (void)state;
    finds_what_is_left(false);
}

static void test_copies_take_what_programs_leave_at_the_source(void **state)
{
    (void)state;
    finds_what_is_left(true);
}

static void test_a_copy_ends_though_it_is_always_in_the_way(void **state)
{
    (void)state;
    struct world world = {.now_ns = NS_PER_S};
    (void)copy(&world, 5);
    assert_in_range(copy(&world, 60), 2 * MIB - PIECE / 2, 2 * MIB + PIECE / 2);
}

static void test_minimum_rate_follows_the_writes_of_the_source(void **state)
{
    (void)state;
    const struct {
        uint64_t writes, rate;
    } phases[] = {{MIB, 8 * MIB}, {UINT64_MAX, 16 * MIB}, {MIB / 8, 2 * MIB}};
    struct world world = {.now_ns = NS_PER_S};
    for (size_t i = 0; i < sizeof(phases) / sizeof(phases[0]); i++) {
        world.writes = phases[i].writes;
        (void)copy(&world, 30);
        assert_in_range(copy(&world, 60), phases[i].rate / 4 * 3, phases[i].rate + PIECE);
    }
}

static void test_a_copy_that_gives_way_has_smaller_pieces(void **state)
{
    (void)state;
    struct world world = {.now_ns = NS_PER_S, .mover.options.live_chunk_bytes = PIECE};
    assert_int_equal(mover__yield_piece_bytes(&world.mover), PIECE);
    (void)copy(&world, 5);
    assert_int_equal(mover__yield_piece_bytes(&world.mover), PIECE / 4);
}

static void test_at_full_speed_copies_give_way_to_nobody(void **state)
{
    (void)state;
    struct world world = {.now_ns = NS_PER_S};
    struct config *config = mem_calloc(1, sizeof(*config));
    struct kv_table table = {.config = config_share_create(config)};
    const struct task task = {.source = 2};
    world.mover.table = &table;
    (void)copy(&world, 5);
    mover__yield_count(&world.mover, PIECE, world.now_ns);
    assert_true(mover__copy_from_ns(&world.mover, &task, world.now_ns) > world.now_ns);
    config->copy_bytes_per_s = CONFIG_COPY_FULL_SPEED;
    assert_int_equal(mover__copy_from_ns(&world.mover, &task, world.now_ns), 0);
    free(world.mover.peers);
    config_share_unref(table.config);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_while_nobody_waits_nothing_is_held_back),
        cmocka_unit_test(test_copies_take_what_programs_leave_here),
        cmocka_unit_test(test_copies_take_what_programs_leave_at_the_source),
        cmocka_unit_test(test_a_copy_ends_though_it_is_always_in_the_way),
        cmocka_unit_test(test_minimum_rate_follows_the_writes_of_the_source),
        cmocka_unit_test(test_a_copy_that_gives_way_has_smaller_pieces),
        cmocka_unit_test(test_at_full_speed_copies_give_way_to_nobody),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
