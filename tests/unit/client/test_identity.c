/* Instance IDs in requests, in the router, and in watch tokens. */
#include "unit/client/router_fixture.h"

#include "client/watch/watch_internal.h"
#include "proto/instance_id.h"

static void test_instance_id_appended_equals_the_declared_field(void **state)
{
    (void)state;
    struct buf bytes = {0};
    struct msg_batch_request request = {.cluster_id = 5, .operations = bytes_of_string("block")};
    msg_batch_request_encode(&request, &bytes);
    assert_int_equal(instance_id_of_request(buf_view(&bytes)), 0);
    instance_id_append(&bytes, 0xf00d);
    assert_int_equal(instance_id_of_request(buf_view(&bytes)), 0xf00d);
    assert_int_equal(msg_batch_request_decode(buf_view(&bytes), &request), 0);
    assert_int_equal(request.instance_id, 0xf00d);
    for (size_t size = 0; size < bytes.size; size++) {
        assert_int_equal(instance_id_of_request(bytes_of(bytes.data, size)), 0);
    }
    buf_deinit(&bytes);
}

struct cluster {
    uint64_t controllers; /* instance ID */
    uint64_t groups;      /* instance ID of group 1; that of group 2 is the next number */
    bool elsewhere;       /* the groups are not at the fixture's addresses */
};

/* Returns the instance ID that the next put names. */
static uint64_t instance_after(struct fixture *fixture, struct cluster cluster)
{
    struct config *config = fixture_config(9, fixture_owners);
    config->foundation = cluster.controllers;
    for (uint32_t i = 0; i < config->group_count; i++) {
        config->groups[i].foundation = cluster.groups + i;
        for (uint32_t k = 1; cluster.elsewhere && k < config->groups[i].replica_count; k++) {
            config->groups[i].replicas[k].address[strlen("127.0.0.")] = '2';
        }
    }
    assert_int_equal(router_config(fixture->router, config, fixture->now_ns), 0);
    config_free(config);
    struct flight flight;
    struct router_completion completion;
    submit(fixture, OP_PUT, 0);
    take(fixture, &flight);
    uint64_t instance_id = flight.request.instance_id;
    answer_all(fixture, &flight, 0);
    assert_true(router_next_completion(fixture->router, &completion));
    blob_unref(completion.owner);
    return instance_id;
}

static void test_router_follows_other_controllers_only_to_its_own_groups_or_addresses(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    assert_int_equal(instance_after(&fixture, (struct cluster){0xc1, 10, false}), 10);
    /* A foreign cluster, with one replica of each group at one of our addresses. */
    assert_int_equal(instance_after(&fixture, (struct cluster){0xc2, 20, true}), 10);
    assert_int_equal(router_identity(fixture.router).instance_id, 0xc1);
    /* Re-created controllers. */
    assert_int_equal(instance_after(&fixture, (struct cluster){0xc3, 10, false}), 10);
    assert_int_equal(router_identity(fixture.router).instance_id, 0xc3);
    assert_int_equal(router_identity(fixture.router).replacements, 0);
    /* A new cluster in the place of ours. */
    assert_int_equal(instance_after(&fixture, (struct cluster){0xc4, 30, false}), 30);
    assert_int_equal(router_identity(fixture.router).replacements, 1);
    fixture_end(&fixture);
}

enum { GROUP_ID = (1 << 20) - 1 }; /* the largest that a mark can have */

struct token_side {
    struct router_identity cluster;
    uint32_t shard_count;
};

/* Where a watch resumes that stood after change 30. */
static uint64_t resumed_in_group(struct token_side from, struct token_side to, uint64_t home,
                                 uint8_t format)
{
    struct skv_watch watch = {.what = WATCH_TAG, .hash_count = from.shard_count};
    *watch__part_of(&watch, 0) = (struct watch_part){.given = 30, .home = home};
    struct buf token = {0};
    watch__token_encode(&watch, from.cluster, &token);
    assert_int_equal(token.data[0], format);
    watch__free_parts(&watch);
    watch.hash_count = to.shard_count;
    for (size_t size = 0; size < token.size; size++) {
        assert_int_equal(watch__token_decode(&watch, to.cluster, bytes_of(token.data, size)),
                         ERR_INVALID);
    }
    int error = watch__token_decode(&watch, to.cluster, buf_view(&token));
    buf_deinit(&token);
    if (error == ERR_WRONG_CLUSTER) {
        return WATCH_POSITION_LOST;
    }
    assert_int_equal(error, 0);
    struct watch_part part = *watch.parts.items[0];
    watch__free_parts(&watch);
    assert_true(part.after == WATCH_POSITION_LOST || part.home == GROUP_ID);
    return part.after;
}

/* Releases 0.3.0 and 0.4.0 wrote format 1 with a mark instead of format 2. Both resume alike. */
static uint64_t resumed_at(struct token_side from, struct token_side to)
{
    uint64_t instance_id = from.cluster.instance_id;
    uint64_t after = resumed_in_group(from, to, GROUP_ID, instance_id != 0 ? 2 : 1);
    if (instance_id != 0) {
        uint64_t marked = UINT64_C(0xfe1d) << 48 | instance_id << 20 | GROUP_ID;
        from.cluster.instance_id = 0;
        assert_int_equal(resumed_in_group(from, to, marked, 1), after);
    }
    return after;
}

static void test_token_of_another_history_is_lost(void **state)
{
    (void)state;
    const struct token_side ours = {{0xc1, 0}, 16};
    assert_int_equal(resumed_at(ours, ours), 30);
    assert_int_equal(resumed_at((struct token_side){{0, 0}, 16}, ours), 30); /* of version 0.2 */
    assert_int_equal(resumed_at((struct token_side){{0xc2, 0}, 16}, ours), WATCH_POSITION_LOST);
    assert_int_equal(resumed_at((struct token_side){{0, 0}, 4}, ours), WATCH_POSITION_LOST);
    /* Taken after the cluster was replaced, and before the part was placed again. */
    assert_int_equal(resumed_at((struct token_side){{0xc1, 1}, 16}, ours), WATCH_POSITION_LOST);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_instance_id_appended_equals_the_declared_field),
        cmocka_unit_test(test_router_follows_other_controllers_only_to_its_own_groups_or_addresses),
        cmocka_unit_test(test_token_of_another_history_is_lost),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
