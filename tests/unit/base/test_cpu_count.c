/* The CPU count follows the affinity mask and the cgroup quota. */
#include "unit/base/vfs_test.h"

#include "base/threads/cpu_count.h"

#include <sched.h>
#include <string.h>
#include <sys/stat.h>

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

static void test_cpu_count_cgroup_v2_uses_the_lowest_ancestor(void **state)
{
    const struct place *place = *state;
    assert_int_equal(cpu_count_quota(place->dir), UINT32_MAX);
    write_file(place, "proc/self/cgroup", "0::/pod/server\n");
    write_file(place, "sys/fs/cgroup/pod/server/cpu.max", "max 100000\n");
    assert_int_equal(cpu_count_quota(place->dir), UINT32_MAX);
    write_file(place, "sys/fs/cgroup/cpu.max", "800000 100000\n");
    assert_int_equal(cpu_count_quota(place->dir), 8);
    write_file(place, "sys/fs/cgroup/pod/cpu.max", "125000 50000\n");
    assert_int_equal(cpu_count_quota(place->dir), 3);
}

static void test_cpu_count_cgroup_v1_rounds_a_fraction_up(void **state)
{
    const struct place *place = *state;
    write_file(place, "proc/self/cgroup", "6:cpuset:/\n5:cpu,cpuacct:/docker/1\n0::/\n");
    write_file(place, "sys/fs/cgroup/cpu/docker/cpu.cfs_quota_us", "-1\n");
    write_file(place, "sys/fs/cgroup/cpu/docker/cpu.cfs_period_us", "100000\n");
    write_file(place, "sys/fs/cgroup/cpu/cpu.cfs_quota_us", "10000\n");
    assert_int_equal(cpu_count_quota(place->dir), UINT32_MAX);
    write_file(place, "sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n");
    assert_int_equal(cpu_count_quota(place->dir), 1);
}

static void test_cpu_count_pinned_thread_has_one(void **state)
{
    (void)state;
    cpu_set_t mask;
    CPU_ZERO(&mask);
    CPU_SET((size_t)sched_getcpu(), &mask);
    assert_int_equal(sched_setaffinity(0, sizeof(mask), &mask), 0);
    assert_int_equal(cpu_count(), 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_cpu_count_cgroup_v2_uses_the_lowest_ancestor),
        TEST(test_cpu_count_cgroup_v1_rounds_a_fraction_up),
        TEST(test_cpu_count_pinned_thread_has_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
