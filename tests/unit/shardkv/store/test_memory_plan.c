/* The memory budget: where it comes from, and how it is divided. */
#include "unit/base/vfs_test.h"

#include "base/min_max.h"
#include "shardkv/store/memory/memory_plan.h"

#include <string.h>
#include <sys/stat.h>

#define MIB ((uint64_t)1 << 20)
#define GIB ((uint64_t)1 << 30)

static const struct system_memory machine = {24 * GIB, MEMORY_UNLIMITED, MEMORY_UNLIMITED, 0};

static void write_file(const struct place *place, const char *name, const char *text)
{
    char *path = mem_strdup(path_in(place, name));
    for (char *at = strchr(path + strlen(place->dir), '/'); at != NULL; at = strchr(at + 1, '/')) {
        *at = '\0';
        (void)mkdir(path, 0700);
        *at = '/';
    }
    assert_int_equal(vfs_write_synced(vfs_system(), path, bytes_of_string(text)), 0);
    free(path);
}

static void test_system_memory_cgroup_v2_includes_ancestors(void **state)
{
    const struct place *place = *state;
    write_file(place, "proc/meminfo", "MemTotal:  800 kB\nMemAvailable:  300 kB\n");
    assert_int_equal(system_memory_read(place->dir).spare_bytes, 200 * 1024);
    write_file(place, "proc/self/cgroup", "0::/pod/server\n");
    write_file(place, "sys/fs/cgroup/pod/server/memory.max", "max\n");
    assert_int_equal(system_memory_read(place->dir).cgroup_bytes, MEMORY_UNLIMITED);
    write_file(place, "sys/fs/cgroup/pod/server/memory.high", "4000\n");
    write_file(place, "sys/fs/cgroup/pod/memory.max", "8000\n");
    write_file(place, "sys/fs/cgroup/pod/memory.current", "7900\n");
    write_file(place, "sys/fs/cgroup/pod/memory.stat",
               "anon 7600\ninactive_file 200\nactive_file 100\n");
    struct system_memory memory = system_memory_read(place->dir);
    assert_int_equal(memory.machine_bytes, 800 * 1024);
    assert_int_equal(memory.cgroup_bytes, 4000);
    assert_int_equal(-memory.spare_bytes, 600);
}

static void test_system_memory_cgroup_v1_in_a_container_uses_the_mount_point(void **state)
{
    const struct place *place = *state;
    write_file(place, "proc/self/cgroup", "5:cpu:/\n4:memory:/docker/1\n0::/\n");
    write_file(place, "sys/fs/cgroup/memory/memory.limit_in_bytes", "8000\n");
    write_file(place, "sys/fs/cgroup/memory/memory.usage_in_bytes", "8000\n");
    write_file(place, "sys/fs/cgroup/memory/memory.stat", "rss 1\ntotal_inactive_file 5000\n");
    struct system_memory memory = system_memory_read(place->dir);
    assert_int_equal(memory.cgroup_bytes, 8000);
    assert_int_equal(memory.spare_bytes, 4000);
}

static uint64_t budget_of(uint64_t flag, struct system_memory system)
{
    return memory_plan_make(&(struct memory_settings){.budget_bytes = flag}, &system)
        .sizes.budget_bytes;
}

static void test_memory_plan_budget_follows_the_lowest_limit(void **state)
{
    const struct place *place = *state;
    assert_int_equal(budget_of(0, system_memory_read(place->dir)), GIB); /* without /proc */
    struct system_memory system = machine;
    assert_int_equal(budget_of(0, system), 6 * GIB);
    assert_int_equal(budget_of(20 * GIB, system), 20 * GIB);
    system.cgroup_bytes = 4 * GIB;
    assert_int_equal(budget_of(0, system), 2 * GIB);
    assert_int_equal(budget_of(20 * GIB, system), 4 * GIB);
    system.address_space_bytes = 3 * GIB;
    assert_int_equal(budget_of(0, system), GIB);
    system.cgroup_bytes = 100 * MIB;
    assert_int_equal(budget_of(0, system), MEMORY_BUDGET_BYTES_MIN);
}

static uint64_t memtable_of(uint64_t budget)
{
    return memory_plan_make(&(struct memory_settings){.budget_bytes = budget}, &machine)
        .sizes.memtable_bytes;
}

static void test_memory_plan_memtable_grows_with_the_budget(void **state)
{
    (void)state;
    assert_int_equal(memtable_of(128 * MIB), 8 * MIB);
    assert_int_equal(memtable_of(GIB), 64 * MIB);
    assert_int_equal(memtable_of(3 * GIB), 128 * MIB);
    assert_int_equal(memtable_of(20 * GIB), 256 * MIB);
}

static void test_memory_plan_rows_yield_to_every_other_need(void **state)
{
    (void)state;
    struct memory_plan plan =
        memory_plan_make(&(struct memory_settings){.budget_bytes = 2 * GIB}, &machine);
    struct memory_usage usage = {.other_bytes = 300 * MIB, .spare_bytes = 10 * GIB};
    struct cache_limits before = memory_plan_divide(&plan, &usage);
    assert_in_range(before.row_bytes + before.block_bytes, GIB, 2 * GIB - usage.other_bytes);
    usage.other_bytes += 100 * MIB;
    usage.index_bytes = 200 * MIB;
    usage.scan_bytes = 50 * MIB;
    struct cache_limits after = memory_plan_divide(&plan, &usage);
    assert_int_equal(after.block_bytes, before.block_bytes + 200 * MIB);
    assert_int_equal(after.row_bytes, before.row_bytes - 350 * MIB);
    usage.cache_bytes = GIB;
    usage.spare_bytes = -(int64_t)GIB;
    after = memory_plan_divide(&plan, &usage);
    assert_in_range(after.row_bytes + after.block_bytes, GIB / 4, GIB / 2);
    usage.other_bytes = 3 * GIB;
    after = memory_plan_divide(&plan, &usage);
    assert_in_range(after.row_bytes + after.block_bytes, MIB, 8 * MIB);
}

static void test_memory_plan_explicit_sizes_override_the_budget(void **state)
{
    (void)state;
    struct memory_settings settings = {.row_cache_bytes = 16 * GIB, .memtable_bytes = GIB};
    struct memory_plan plan = memory_plan_make(&settings, &machine);
    assert_int_equal(plan.sizes.memtable_bytes, GIB);
    assert_true(plan.sizes.budget_bytes > 18 * GIB);
    assert_true(memory_plan_divide(&plan, NULL).block_bytes >= 64 * MIB);
    settings.block_cache_bytes = 3 * MIB;
    plan = memory_plan_make(&settings, &machine);
    struct cache_limits limits =
        memory_plan_divide(&plan, &(struct memory_usage){.index_bytes = GIB, .spare_bytes = -1});
    assert_int_equal(limits.row_bytes, 16 * GIB);
    assert_int_equal(limits.block_bytes, 3 * MIB);
}

/* Each cache grows to its limit or to its data, and is cut back by the next adjustment. */
static void settle(struct row_share *shares, const uint64_t *data_bytes, size_t count)
{
    for (int round = 0; round < 100; round++) {
        memory_plan_lend(shares, count);
        for (size_t i = 0; i < count; i++) {
            assert_true(shares[i].limit_bytes >= shares[i].own_bytes);
            shares[i].used_bytes = min_of(shares[i].limit_bytes, data_bytes[i]);
        }
    }
}

static void test_memory_plan_lends_unused_rows_and_recalls_them(void **)
{
    struct row_share shares[] = {
        {.own_bytes = GIB}, {.own_bytes = GIB}, {.own_bytes = GIB}, {.own_bytes = GIB}};
    settle(shares, (const uint64_t[]){9 * GIB, 0, 0, 0}, 4);
    assert_in_range(shares[0].used_bytes, 7 * GIB / 2, 4 * GIB);

    /* A later borrower gets as much as the first. */
    settle(shares, (const uint64_t[]){9 * GIB, 9 * GIB, 0, 0}, 4);
    assert_in_range(shares[0].used_bytes, 7 * GIB / 4, 2 * GIB);
    assert_in_range(shares[1].used_bytes, shares[0].used_bytes - MIB, shares[0].used_bytes + MIB);

    settle(shares, (const uint64_t[]){9 * GIB, 9 * GIB, GIB / 2, 9 * GIB}, 4);
    for (size_t i = 0; i < 4; i++) {
        assert_int_equal(shares[i].limit_bytes, GIB);
    }
}

static void test_memory_plan_loans_leave_the_lenders_space_to_double(void **)
{
    for (uint64_t used = 0; used <= GIB / 2; used += GIB / 16) {
        struct row_share shares[] = {
            {.own_bytes = GIB, .used_bytes = used}, {.own_bytes = GIB, .used_bytes = 2 * GIB}, {}};
        memory_plan_lend(shares, 3);
        assert_true(shares[1].limit_bytes + (2 * used) <= 2 * GIB);
        assert_int_equal(shares[2].limit_bytes, 0);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_system_memory_cgroup_v2_includes_ancestors),
        TEST(test_system_memory_cgroup_v1_in_a_container_uses_the_mount_point),
        TEST(test_memory_plan_budget_follows_the_lowest_limit),
        TEST(test_memory_plan_memtable_grows_with_the_budget),
        TEST(test_memory_plan_rows_yield_to_every_other_need),
        TEST(test_memory_plan_explicit_sizes_override_the_budget),
        TEST(test_memory_plan_lends_unused_rows_and_recalls_them),
        TEST(test_memory_plan_loans_leave_the_lenders_space_to_double),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
