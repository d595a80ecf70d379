/* Commands that open a view of the store are named by their log index, so each needs its own. */
#include "unit/shardkv/service/kv_service_fixture.h"

enum { COMMANDS = 400 };

struct proposal {
    struct waiter *waiter;
    uint64_t index;
};

static void applied(void *context, int error, struct raft_position position, struct bytes result)
{
    struct proposal *proposal = context;
    proposal->index = error == 0 ? position.index : 0;
    waiter_add(proposal->waiter, error, result);
}

/* With a PIN and a NOTE in one entry, a migration took the pin's row count for its own, and never
 * passed its checksum. The commands come faster than they commit, so they are batched. */
static void test_views_proposed_together_get_different_indexes(void **state)
{
    static const enum kv_command_kind kinds[] = {KV_COMMAND_PIN, KV_COMMAND_NOTE, KV_COMMAND_HOLD,
                                                 KV_COMMAND_MARK};
    static struct proposal proposals[COMMANDS];
    struct service_fixture *fixture = *state;
    waiter_reset(&fixture->waiter);
    for (uint32_t i = 0; i < COMMANDS; i++) {
        struct buf payload = {0};
        kv_command_encode(&(struct kv_command){.kind = kinds[i % 4], .number = 1, .generation = 1},
                          &payload);
        struct blob *blob = blob_take_buf(&payload);
        proposals[i].waiter = &fixture->waiter;
        assert_int_equal(node_propose(fixture->node, blob_view(blob), blob, applied, &proposals[i]),
                         0);
        blob_unref(blob);
    }
    waiter_wait(&fixture->waiter, COMMANDS);
    for (uint32_t i = 1; i < COMMANDS; i++) {
        assert_true(proposals[i].index > proposals[i - 1].index);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_views_proposed_together_get_different_indexes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
