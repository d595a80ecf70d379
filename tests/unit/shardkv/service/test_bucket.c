/* The bound on operations a second, by a clock of the test's own. */
#include "support/base_test.h"

#include "base/rng.h"
#include "shardkv/service/quota/bucket.h"
#include <stdlib.h>

enum { OFFERED_MAX = 400000 };

/* Offers an operation every `step_ns`, for `span_ns`; how many come through. */
static uint64_t offer(struct bucket *bucket, uint64_t *now_ns, uint64_t span_ns, uint64_t step_ns)
{
    uint64_t done = 0;
    for (uint64_t end_ns = *now_ns + span_ns; *now_ns < end_ns; *now_ns += step_ns) {
        if (bucket_has_token(bucket, *now_ns)) {
            bucket_take(bucket, *now_ns);
            done++;
        }
    }
    return done;
}

static void test_the_rate_is_reached_and_kept(void **state)
{
    (void)state;
    const double rates[] = {0.5, 1, 3.3, 250, 5000, 90000};
    for (size_t i = 0; i < sizeof(rates) / sizeof(rates[0]); i++) {
        struct bucket bucket = {0};
        uint64_t now_ns = 5000 * NS_PER_S;
        bucket_set_rate(&bucket, rates[i]);
        while (bucket_has_token(&bucket, now_ns)) { /* what was saved up */
            bucket_take(&bucket, now_ns);
        }
        uint64_t span_s = rates[i] < 1000 ? 100 : 2;
        uint64_t done = offer(&bucket, &now_ns, span_s * NS_PER_S,
                              rates[i] < 1000 ? NS_PER_MS : (uint64_t)(NS_PER_S / rates[i] / 2));
        double wanted = rates[i] * (double)span_s;
        if ((double)done < wanted * 0.99 - 1 || (double)done > wanted * 1.01 + 1) {
            fail_msg("%llu operations in %llu s, and the rate is %f", (unsigned long long)done,
                     (unsigned long long)span_s, rates[i]);
        }
    }
}

/* In whatever span of time, and however clients come. */
static void test_bursts_are_bounded_in_every_span(void **state)
{
    (void)state;
    enum { TIMES = 4000, RATE = 100 };
    uint64_t *done_ns = malloc(TIMES * sizeof(*done_ns));
    struct bucket bucket = {0};
    struct rng rng;
    uint64_t now_ns = 1;
    size_t count = 0;
    assert_non_null(done_ns);
    rng_init(&rng, 7);
    bucket_set_rate(&bucket, RATE);
    for (uint32_t i = 0; count < TIMES && i < OFFERED_MAX; i++) {
        now_ns +=
            rng_below(&rng, 50) == 0 ? rng_below(&rng, 3 * NS_PER_S) : rng_below(&rng, 200000);
        if (bucket_has_token(&bucket, now_ns)) {
            bucket_take(&bucket, now_ns);
            done_ns[count++] = now_ns;
        }
    }
    assert_int_equal(count, TIMES);
    uint64_t most = 0;
    for (size_t from = 0; from < count; from++) {
        for (size_t to = from; to < count && done_ns[to] - done_ns[from] < 5 * NS_PER_S; to++) {
            uint64_t span_ns = done_ns[to] - done_ns[from];
            uint64_t allowed = RATE * (span_ns + BUCKET_BURST_NS) / NS_PER_S + 1;
            assert_true(to - from + 1 <= allowed);
            most = to - from + 1 > most ? to - from + 1 : most;
        }
    }
    assert_true(most > RATE); /* there were bursts */
    free(done_ns);
}

static void test_waits_are_never_zero_and_differ(void **state)
{
    (void)state;
    struct bucket bucket = {0};
    uint64_t now_ns = 100 * NS_PER_S;
    bucket_set_rate(&bucket, 100);
    while (bucket_has_token(&bucket, now_ns)) {
        bucket_take(&bucket, now_ns);
    }
    uint32_t first_ms = bucket_wait_ms(&bucket, now_ns);
    assert_in_range(first_ms, 1, 10);
    uint32_t last_ms = first_ms;
    for (int i = 0; i < 1000; i++) {
        uint32_t wait_ms = bucket_wait_ms(&bucket, now_ns);
        assert_in_range(wait_ms, last_ms, BUCKET_WAIT_MS_MAX);
        last_ms = wait_ms;
    }
    assert_int_equal(last_ms, BUCKET_WAIT_MS_MAX);
    now_ns += first_ms * NS_PER_MS;
    assert_true(bucket_has_token(&bucket, now_ns)); /* who does as he was told finds one */
    /* Also where a token comes every ten seconds, and time is young. */
    struct bucket slow = {0};
    bucket_set_rate(&slow, 0);
    assert_int_equal(slow.cost_ns, BUCKET_SLOWEST_NS);
    assert_int_equal(bucket_wait_ms(&slow, 5), BUCKET_WAIT_MS_MAX);
}

/* Clients that do as they are told use all of the rate, and seldom ask in vain. */
static void test_obedient_clients_get_the_whole_rate(void **state)
{
    (void)state;
    enum { CLIENTS = 64, RATE = 1000, SECONDS = 20 };
    uint64_t wake_ms[CLIENTS] = {0};
    uint64_t done = 0;
    uint64_t refused = 0;
    struct bucket bucket = {0};
    bucket_set_rate(&bucket, RATE);
    for (uint64_t ms = 10000; ms < 10000 + SECONDS * 1000; ms++) {
        for (uint32_t i = 0; i < CLIENTS; i++) {
            if (wake_ms[i] > ms) {
                continue;
            }
            if (bucket_has_token(&bucket, ms * NS_PER_MS)) {
                bucket_take(&bucket, ms * NS_PER_MS);
                done++;
                wake_ms[i] = ms + 1;
            } else {
                refused++;
                wake_ms[i] = ms + bucket_wait_ms(&bucket, ms * NS_PER_MS);
            }
        }
    }
    assert_in_range(done, RATE * SECONDS * 99 / 100, RATE * (SECONDS + 1) + 1);
    assert_true(refused > 0 && refused <= 2 * done);
}

static void test_a_rate_changes_while_it_is_used(void **state)
{
    (void)state;
    struct bucket bucket = {0};
    uint64_t now_ns = 100 * NS_PER_S;
    assert_int_equal(offer(&bucket, &now_ns, NS_PER_S, NS_PER_MS), 1000); /* no bound */
    bucket_set_rate(&bucket, 10);
    (void)offer(&bucket, &now_ns, 2 * NS_PER_S, NS_PER_MS);
    assert_in_range(offer(&bucket, &now_ns, 10 * NS_PER_S, NS_PER_MS), 99, 101);
    bucket_set_rate(&bucket, 500);
    assert_in_range(offer(&bucket, &now_ns, 10 * NS_PER_S, NS_PER_MS), 4950, 5051);
    bucket_set_rate(&bucket, 1);
    assert_in_range(offer(&bucket, &now_ns, 10 * NS_PER_S, NS_PER_MS), 9, 11);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_rate_is_reached_and_kept),
        cmocka_unit_test(test_bursts_are_bounded_in_every_span),
        cmocka_unit_test(test_waits_are_never_zero_and_differ),
        cmocka_unit_test(test_obedient_clients_get_the_whole_rate),
        cmocka_unit_test(test_a_rate_changes_while_it_is_used),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
