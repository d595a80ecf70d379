/* The measurements of a machine, from a directory that stands for /proc and /sys. */
#include "unit/base/vfs_test.h"

#include "cluster/control/json_call.h"
#include "node/fitness/vitals.h"

#include <unistd.h>

static void put(const struct place *place, const char *dir, const char *name, const char *text)
{
    assert_int_equal(vfs_make_dirs(vfs_system(), path_in(place, dir)), 0);
    assert_int_equal(
        vfs_write_atomic(vfs_system(), path_in(place, dir), name, bytes_of_string(text)), 0);
}

/* The sync is the last measurement. */
static uint64_t measure(const struct place *place, const char *field)
{
    struct vitals *vitals = NULL;
    json_t *json = NULL;
    assert_int_equal(vitals_create(&(struct vitals_options){place->dir, NULL, place->dir}, &vitals),
                     0);
    for (int i = 0; json_uint(json, "sync_us") == 0; i++) {
        assert_true(i < 6000);
        (void)usleep(10000);
        json_decref(json);
        json = vitals_json(vitals);
    }
    uint64_t value = json_uint(json, field);
    json_decref(json);
    vitals_destroy(vitals);
    return value;
}

static void test_vitals_follow_the_files_of_the_kernel(void **state)
{
    const struct place *place = *state;
    assert_int_equal(measure(place, "memory_stall_percent"), 0);
    put(place, "proc", "stat", "cpu  10 0 15 70 5 0 0 0 9 9\n");
    assert_int_equal(measure(place, "cpu_percent"), 25);
    put(place, "proc", "meminfo", "MemTotal: 9 kB\nMemFree: 1 kB\nMemAvailable: 5 kB\n");
    assert_int_equal(measure(place, "memory_used_bytes"), 4096);
    put(place, "proc/pressure", "memory", "some avg10=50.00\nfull avg10=12.50 avg60=1.00\n");
    assert_int_equal(measure(place, "memory_stall_percent"), 12);
    put(place, "proc/self", "cgroup", "0::/pod\n");
    put(place, "sys/fs/cgroup/pod", "memory.pressure", "some avg10=90.00\nfull avg10=70.00\n");
    assert_int_equal(measure(place, "memory_stall_percent"), 70);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_vitals_follow_the_files_of_the_kernel),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
