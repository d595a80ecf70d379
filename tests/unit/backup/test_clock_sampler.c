/* How many calls a clock sample takes, and how precise it is, with a scripted leader and clock. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/write/clock_sampler.h"
#include "client/controller/controller_client.h"
#include "client/embedded.h"
#include "proto/messages/messages.h"

enum { FAST_US = 200, SLOW_US = 150 * 1000, ALWAYS = 1000 };

static struct {
    uint64_t now_us;
    uint32_t call_count;
    uint32_t slow_count; /* the first so many requests take `slow_us` to arrive */
    uint64_t slow_us;
} leader;

static uint64_t read_clock(void *context)
{
    (void)context;
    return leader.now_us * NS_PER_US;
}

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names */
__typeof__(client_group_use) __wrap_client_group_use;
__typeof__(client_group_release) __wrap_client_group_release;
__typeof__(client_group_id) __wrap_client_group_id;
__typeof__(client_group_calls) __wrap_client_group_calls;
__typeof__(client_cluster_id) __wrap_client_cluster_id;
__typeof__(controller_client_call_wait) __wrap_controller_client_call_wait;

int __wrap_client_group_use(struct skv_client *client, uint32_t shard, uint32_t shard_count,
                            struct asked_group **out)
{
    (void)client, (void)shard, (void)shard_count;
    *out = NULL;
    return 0;
}

void __wrap_client_group_release(struct skv_client *client, struct asked_group *group,
                                 uint32_t shard, int error, const struct msg_route *route)
{
    (void)client, (void)group, (void)shard, (void)error, (void)route;
}

uint64_t __wrap_client_group_id(const struct asked_group *group)
{
    (void)group;
    return 1;
}

struct controller_client *__wrap_client_group_calls(const struct asked_group *group)
{
    (void)group;
    return NULL;
}

uint64_t __wrap_client_cluster_id(const struct skv_client *client)
{
    (void)client;
    return 1;
}

int __wrap_controller_client_call_wait(struct controller_client *client, const char *method,
                                       struct buf *request, uint64_t deadline_ns, struct buf *reply,
                                       char *text, size_t text_size)
{
    (void)client, (void)method, (void)request, (void)deadline_ns, (void)text_size;
    text[0] = '\0';
    leader.now_us += leader.call_count++ < leader.slow_count ? leader.slow_us : FAST_US;
    msg_clock_response_encode(
        &(struct msg_clock_response){.stamp = {.term = 1, .time_us = leader.now_us}}, reply);
    return 0;
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* Returns the width of the new sample. */
static uint64_t take(struct clock_samples *samples, uint32_t slow_count, uint64_t slow_us)
{
    const struct clock clock = {.monotonic_ns = read_clock, .wall_ns = read_clock};
    leader.call_count = 0;
    leader.slow_count = slow_count;
    leader.slow_us = slow_us;
    clock_samples_take(NULL, &clock, 2, samples);
    assert_int_equal(samples->list.count, 1);
    const struct clock_sample *sample = &samples->list.items[0];
    assert_in_range(sample->stamp.time_us, sample->earliest_us, sample->latest_us);
    return sample->latest_us - sample->earliest_us;
}

static void test_sample_outlasts_a_burst_of_slow_requests(void **state)
{
    (void)state;
    struct clock_samples samples = {0};
    for (uint32_t slow_count = 0; slow_count <= 6; slow_count++) {
        assert_int_equal(take(&samples, slow_count, SLOW_US), FAST_US + 1);
        assert_int_equal(leader.call_count, slow_count < 4 ? 4 : slow_count + 1);
    }
    ARRAY_DEINIT(&samples.list);
}

static void test_distant_group_gets_no_further_calls(void **state)
{
    (void)state;
    struct clock_samples samples = {0};
    for (uint32_t i = 0; i < 2; i++) {
        assert_int_equal(take(&samples, ALWAYS, SLOW_US), SLOW_US + 1);
        assert_int_equal(leader.call_count, 4);
    }
    ARRAY_DEINIT(&samples.list);
}

static void test_further_calls_are_limited_in_time_and_number(void **state)
{
    (void)state;
    struct clock_samples samples = {0};
    (void)take(&samples, 0, 0);
    (void)take(&samples, ALWAYS, SLOW_US);
    assert_int_equal(leader.call_count, 7); /* the seventh ends after a second */
    (void)take(&samples, 0, 0);
    (void)take(&samples, ALWAYS, 10000);
    assert_int_equal(leader.call_count, 16);
    ARRAY_DEINIT(&samples.list);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_sample_outlasts_a_burst_of_slow_requests),
        cmocka_unit_test(test_distant_group_gets_no_further_calls),
        cmocka_unit_test(test_further_calls_are_limited_in_time_and_number),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
