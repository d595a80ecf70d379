/* How accounts share a real node (shardkv/service/limits/). */
#include "unit/shardkv/service/kv_service_fixture.h"

#include "base/threads/thread.h"
#include "shardkv/service/service_internal.h"

enum { HEAVY = 1, LIGHT = 5, FLOOD = 12 }; /* both accounts are users */

struct request {
    struct waiter *waiter;
    int check_error;
    int error;
    uint32_t turn;
    uint64_t busy_ns, checked_ns, ended_ns;
};

static pthread_mutex_t gate = PTHREAD_MUTEX_INITIALIZER;
static uint32_t finished_count;

static size_t served(void *context, int error)
{
    struct request *request = context;
    thread_sleep_ns(request->busy_ns);
    request->ended_ns = clock_now_ns(clock_system());
    pthread_mutex_lock(&gate);
    request->error = error;
    request->turn = ++finished_count;
    pthread_mutex_unlock(&gate);
    waiter_add(request->waiter, error, BYTES_EMPTY);
    return VALUE_BYTES_MAX;
}

static void written(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)position;
    (void)result;
    (void)served(context, error);
}

static bool check(struct admission_request *admitted)
{
    struct request *request = admitted->context;
    request->checked_ns = clock_now_ns(clock_system());
    int error = request->check_error;
    if (error != 0) {
        (void)served(admitted->context, error);
    }
    return error == 0;
}

/* The last of `requests` is another account's. None finishes before all are submitted. */
static void flood(struct service_fixture *fixture, struct admission_request form,
                  struct request requests[FLOOD + 1])
{
    waiter_reset(&fixture->waiter);
    pthread_mutex_lock(&gate);
    finished_count = 0;
    for (uint32_t i = 0; i <= FLOOD; i++) {
        requests[i].waiter = &fixture->waiter;
        form.account = i < FLOOD ? HEAVY : LIGHT;
        form.context = &requests[i];
        form.check = check;
        admission_submit(fixture->service->admission, &form);
    }
    pthread_mutex_unlock(&gate);
    waiter_wait(&fixture->waiter, FLOOD + 1);
}

static void test_writes_of_a_shared_group_wait_in_order(void **state)
{
    struct request requests[FLOOD + 1] = {0};
    struct buf payload = {0};
    kv_command_encode(&(struct kv_command){.kind = KV_COMMAND_TIME}, &payload);
    struct blob *blob = blob_take_buf(&payload);
    const struct admission_request form = {.payload = blob_view(blob),
                                           .owner = blob,
                                           .operation_count = BLOCK_OPERATIONS_MAX,
                                           .done = written};
    flood(*state, form, requests);
    assert_int_equal(requests[FLOOD].turn, FLOOD + 1); /* the first account was alone */
    assert_int_equal(requests[FLOOD - 1].error, 0);

    requests[FLOOD - 1].check_error = ERR_CANCELED;
    flood(*state, form, requests);
    assert_in_range(requests[FLOOD].turn, 1, 2);
    for (uint32_t i = 1; i < FLOOD; i++) {
        assert_true(requests[i].turn > requests[i - 1].turn);
        assert_int_equal(requests[i].error, requests[i].check_error);
    }
    blob_unref(blob);
}

static void test_a_user_backs_off_after_a_large_write(void **state)
{
    struct request requests[FLOOD + 1] = {0};
    struct buf payload = {0};
    kv_command_encode(&(struct kv_command){.kind = KV_COMMAND_TIME}, &payload);
    struct blob *blob = blob_take_buf(&payload);
    struct admission_request form = {.payload = blob_view(blob), .owner = blob, .done = written};
    flood(*state, form, requests); /* from now on, the group is shared */
    form.operation_count = 2 * BLOCK_OPERATIONS_MAX;
    requests[1].busy_ns = 100 * NS_PER_MS;
    flood(*state, form, requests);
    assert_true(requests[2].checked_ns >= requests[1].ended_ns + requests[1].busy_ns);
    assert_int_equal(requests[FLOOD - 1].error, 0);
    blob_unref(blob);
}

static void test_large_reads_yield_to_another_account(void **state)
{
    struct request requests[FLOOD + 1] = {0};
    flood(*state, (struct admission_request){.serve = served}, requests);
    assert_in_range(requests[FLOOD].turn, 1, 3);
    for (uint32_t i = 0; i <= FLOOD; i++) {
        assert_int_equal(requests[i].error, 0);
    }
}

static void test_addresses_do_not_narrow_the_window(void **state)
{
    struct service_fixture *fixture = *state;
    char value[64];
    (void)service_get(fixture, key_in(2), value);
    assert_false(admission_is_shared(fixture->service->admission, HEAVY));
}

static void test_long_pauses_beyond_the_allowance_are_shortened(void **state)
{
    (void)state;
    const struct {
        struct pause_request request;
        uint32_t granted_ms;
    } cases[] = {
        {{HEAVY, 0, 500}, 500},    {{HEAVY, 100, 500}, 500},
        {{HEAVY, 500, 500}, 500},  {{HEAVY, 1000, 500}, PAUSE_SHORT_MS},
        {{LIGHT, 1000, 500}, 500}, {{HEAVY, PAUSE_PERIOD_MS, 500}, 500},
    };
    struct pause_allowance allowance = {0};
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(pause_allowance_grant(&allowance, cases[i].request), cases[i].granted_ms);
    }
    pause_allowance_deinit(&allowance);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_writes_of_a_shared_group_wait_in_order),
        SERVICE_TEST(test_a_user_backs_off_after_a_large_write),
        SERVICE_TEST(test_large_reads_yield_to_another_account),
        SERVICE_TEST(test_addresses_do_not_narrow_the_window),
        cmocka_unit_test(test_long_pauses_beyond_the_allowance_are_shortened),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
