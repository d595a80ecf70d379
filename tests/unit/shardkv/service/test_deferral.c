/* Writes that wait for a linearizable snapshot (shardkv/service/deferral.h), at a real node. */
#include "unit/shardkv/service/kv_service_fixture.h"

#include "shardkv/service/deferral.h"

enum { LONG_MS = 600 * 1000, FIRST = 1, SECOND = 2 };

struct write {
    struct waiter *waiter;
    int error;
    uint64_t index;
};

static void written(void *context, int error, struct raft_position position, struct bytes result)
{
    struct write *write = context;
    write->error = error;
    write->index = position.index;
    waiter_add(write->waiter, error, result);
}

static void start(struct deferral *deferral, struct write *write)
{
    struct buf payload = {0};
    kv_command_encode(&(struct kv_command){.kind = KV_COMMAND_TIME}, &payload);
    struct blob *blob = blob_take_buf(&payload);
    assert_int_equal(deferral_propose(deferral, blob_view(blob), blob, written, write), 0);
    blob_unref(blob);
}

/* The index of an entry that is proposed now, past any deferral. */
static uint64_t next_index(struct service_fixture *fixture)
{
    struct waiter waiter;
    struct write write = {.waiter = &waiter};
    struct deferral *open = deferral_create(fixture->node, NULL, NULL);
    waiter_init(&waiter);
    start(open, &write);
    waiter_wait(&waiter, 1);
    waiter_deinit(&waiter);
    deferral_destroy(open);
    return write.index;
}

static void test_write_with_two_snapshots_waits_for_both(void **state)
{
    struct service_fixture *fixture = *state;
    struct deferral *deferral = deferral_create(fixture->node, fixture->rpc, clock_system());
    struct write write = {.waiter = &fixture->waiter};
    waiter_reset(&fixture->waiter);
    deferral_begin(deferral, FIRST, LONG_MS);
    deferral_begin(deferral, SECOND, LONG_MS);
    deferral_begin(deferral, SECOND, LONG_MS);
    start(deferral, &write);
    deferral_end(deferral, FIRST);
    uint64_t index = next_index(fixture);
    deferral_end(deferral, SECOND);
    waiter_wait(&fixture->waiter, 1);
    assert_int_equal(write.error, 0);
    assert_true(write.index > index);
    deferral_destroy(deferral);
}

static void test_write_with_a_dead_client_proceeds_at_the_first_limit(void **state)
{
    struct service_fixture *fixture = *state;
    struct deferral *deferral = deferral_create(fixture->node, fixture->rpc, clock_system());
    struct write write = {.waiter = &fixture->waiter};
    waiter_reset(&fixture->waiter);
    deferral_begin(deferral, FIRST, 200);
    start(deferral, &write);
    deferral_begin(deferral, SECOND, LONG_MS);
    waiter_wait(&fixture->waiter, 1);
    assert_int_equal(write.error, 0);
    deferral_destroy(deferral);
}

static void test_write_at_shutdown_is_not_executed(void **state)
{
    struct service_fixture *fixture = *state;
    struct deferral *deferral = deferral_create(fixture->node, fixture->rpc, clock_system());
    struct write write = {.waiter = &fixture->waiter};
    deferral_begin(deferral, FIRST, LONG_MS);
    start(deferral, &write);
    deferral_destroy(deferral);
    assert_int_equal(write.error, ERR_SHUTDOWN);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_write_with_two_snapshots_waits_for_both),
        SERVICE_TEST(test_write_with_a_dead_client_proceeds_at_the_first_limit),
        SERVICE_TEST(test_write_at_shutdown_is_not_executed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
