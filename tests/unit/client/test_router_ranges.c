/* The router while the shard map changes. */
#include "router_fixture.h"

#include "proto/ranges/map_change.h"
#include "proto/ranges/route_update.h"
#include "proto/transaction.h"

enum { FIRST_RANGE = FIXTURE_SHARDS };

/* takes `map`. Its last shard goes to `owner`. */
static void next_config(struct config *config, const struct shard_map *map, uint64_t owner)
{
    config_set_map(config, map);
    shard_map_unref(map);
    config->number++;
    config->owners[config->shard_count - 1] = owner;
}

static struct config *config_with_prefix(void)
{
    struct config *config = fixture_config(1, fixture_owners);
    const struct shard_map *map;
    config->foundation = 9;
    assert_int_equal(shard_map_fence(config->map, bytes_of_string("o/"), &map), 0);
    next_config(config, map, 2);
    assert_int_equal(shard_map_add_prefix(config->map, 1, &map), 0);
    next_config(config, map, 1);
    return config;
}

static void split(struct config *config, const char *key, uint64_t owner)
{
    uint32_t from = shard_map_find(config->map, bytes_of_string(key));
    const struct key_transfer transfer = {
        from, config->shard_count, {bytes_of_string(key), shard_map_keys(config->map, from).end}};
    const struct shard_map *map;
    assert_int_equal(shard_map_transfer(config->map, &transfer, &map), 0);
    next_config(config, map, owner);
}

static void give(struct fixture *fixture, const struct config *config)
{
    assert_int_equal(router_config(fixture->router, config, fixture->now_ns), 0);
    router_check(fixture->router);
}

static void submit_key(struct fixture *fixture, enum op_kind kind, const char *key)
{
    /* NOLINTNEXTLINE(performance-no-int-to-ptr): the fixture's contexts are numbers */
    void *context = (void *)(uintptr_t)++fixture->tag;
    const struct router_command command = {.kind = kind,
                                           .key = bytes_of_string(key),
                                           .deadline_ns = fixture->now_ns + 5 * NS_PER_S,
                                           .context = context};
    assert_int_equal(router_submit(fixture->router, &command, fixture->now_ns), 0);
}

static int group_of(const struct flight *flight)
{
    return flight->batch.address[strlen("127.0.0.1:")] - '0';
}

/* Refuses the flight's only command, as a group with `config` does. */
static void refuse_with_map(struct fixture *fixture, struct flight *flight, struct op_result result,
                            const struct config *config)
{
    struct buf results = {0};
    struct buf update = {0};
    results_put_count(&results, 1);
    results_put(&results, flight->ops[0].kind, &result);
    route_update_encode_partial(flight->request.map_version, config, &update);
    send_response(
        fixture, flight,
        &(struct msg_batch_response){.results = buf_view(&results), .update = buf_view(&update)});
    buf_deinit(&results);
    buf_deinit(&update);
    flight_end(flight);
}

static void lose(struct fixture *fixture, struct flight *flight)
{
    router_connection_lost(fixture->router, flight->batch.connection, fixture->now_ns);
    flight_end(flight);
}

static void test_commands_in_every_state_follow_a_split(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct config *config = config_with_prefix();
    struct flight flying, flight;
    give(&fixture, config);
    submit_key(&fixture, OP_APPEND, "o/x-held");
    take(&fixture, &flight);
    answer_all(&fixture, &flight, ERR_BUSY);
    submit_key(&fixture, OP_APPEND, "o/x-flying");
    take(&fixture, &flying);
    submit_key(&fixture, OP_APPEND, "o/x-queued");
    split(config, "o/m", 2);
    give(&fixture, config);
    lose(&fixture, &flying);
    take(&fixture, &flying);
    assert_int_equal(group_of(&flying), 2);
    assert_int_equal(flying.count, 3);
    for (uint32_t i = 0; i < 3; i++) {
        assert_int_equal(flying.ops[i].shard, OP_SHARD_ORDERED);
        assert_int_equal(flying.ops[i].sequence, i + 1);
    }
    /* The two ranges may merge, so neither acknowledges the other's writes. */
    submit_key(&fixture, OP_APPEND, "o/a");
    take(&fixture, &flight);
    assert_int_equal(group_of(&flight), 1);
    assert_int_equal(flight.header.acked_below, 1);
    answer_all(&fixture, &flying, 0);
    answer_all(&fixture, &flight, 0);
    for (uint64_t tag = 1; tag <= 4; tag++) {
        expect_completion(&fixture, tag, OUTCOME_DONE, 0);
    }
    config_free(config);
    fixture_end(&fixture);
}

static void test_hashed_write_switches_only_after_the_refusal(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct config *config = config_with_prefix();
    struct flight hashed, flight;
    submit_key(&fixture, OP_APPEND, "o/a");
    take(&fixture, &hashed);
    config->owners[FIRST_RANGE] = group_of(&hashed) == 1 ? 2 : 1;
    give(&fixture, config);
    lose(&fixture, &hashed);
    take(&fixture, &hashed);
    assert_in_range(hashed.ops[0].shard, 0, FIXTURE_SHARDS - 1);
    submit_key(&fixture, OP_APPEND, "o/b");
    take(&fixture, &flight);
    assert_int_equal(flight.header.acked_below, 2);
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 2, OUTCOME_DONE, 0);
    refuse_with_map(&fixture, &hashed,
                    (struct op_result){.error = ERR_UNSUPPORTED, .version = RESULT_ORDERED_KEY},
                    config);
    take(&fixture, &flight);
    assert_int_equal(flight.ops[0].shard, OP_SHARD_ORDERED);
    assert_int_equal(flight.ops[0].sequence, 3);
    answer_all(&fixture, &flight, ERR_DENIED);
    expect_completion(&fixture, 1, OUTCOME_NOT_DONE, ERR_DENIED);
    config_free(config);
    fixture_end(&fixture);
}

static void test_transaction_ends_with_the_new_map(void **state)
{
    (void)state;
    const struct op_result refusals[] = {{.error = ERR_UNSUPPORTED, .version = RESULT_ORDERED_STEP},
                                         {.error = ERR_SHARD_RANGE}};
    for (size_t i = 0; i < 2; i++) {
        struct fixture fixture = fixture_make();
        struct config *config = config_with_prefix();
        struct flight flight;
        submit_key(&fixture, OP_TXN, "o/a");
        take(&fixture, &flight);
        lose(&fixture, &flight);
        take(&fixture, &flight);
        refuse_with_map(&fixture, &flight, refusals[i], config);
        advance(&fixture, 2 * MS);
        expect_completion(&fixture, 1, OUTCOME_NOT_DONE, ERR_SHARD_RANGE);
        assert_int_equal(router_map(fixture.router)->version, config->map->version);
        config_free(config);
        fixture_end(&fixture);
    }
}

static void test_group_update_outlives_an_older_config(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct config *config = config_with_prefix();
    struct flight flight;
    give(&fixture, config);
    config->number++;
    struct config *older = config_clone(config);
    split(config, "o/m", 2);
    submit_key(&fixture, OP_GET, "o/x");
    for (uint64_t instance_id = 8; instance_id <= 9; instance_id++) { /* the first is foreign */
        config->foundation = instance_id;
        advance(&fixture, 20 * MS);
        take(&fixture, &flight);
        assert_int_equal(group_of(&flight), 1);
        refuse_with_map(&fixture, &flight, (struct op_result){.error = ERR_WRONG_GROUP}, config);
    }
    give(&fixture, older);
    take(&fixture, &flight);
    assert_int_equal(group_of(&flight), 2);
    older->foundation = 10; /* restored controllers, with fewer shards */
    give(&fixture, older);
    lose(&fixture, &flight);
    take(&fixture, &flight);
    assert_int_equal(group_of(&flight), 1);
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 1, OUTCOME_DONE, 0);
    config_free(older);
    config_free(config);
    fixture_end(&fixture);
}

static void test_update_has_only_the_changes(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct config *config = config_with_prefix();
    char key[16];
    for (int i = 0; i < 200; i++) {
        (void)snprintf(key, sizeof(key), "o/%04d", i);
        split(config, key, 1);
    }
    struct config *base = config_clone(config);
    struct buf update = {0};
    config->groups[1].id = 3; /* replaces group 2 */
    for (uint32_t shard = FIXTURE_SHARDS / 2; shard < FIXTURE_SHARDS; shard++) {
        config->owners[shard] = 3;
    }
    split(config, "o/m", 3);
    route_update_encode(base, config, &update);
    assert_in_range(update.size, 1, 200);
    assert_int_equal(router_update(fixture.router, buf_view(&update), fixture.now_ns),
                     ERR_PROTOCOL);
    assert_true(router_wants_config(fixture.router, fixture.now_ns));
    give(&fixture, base);
    assert_int_equal(router_update(fixture.router, buf_view(&update), fixture.now_ns), 0);
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        assert_int_equal(router_server_id(fixture.router, shard), config->owners[shard]);
    }
    assert_true(router_group_is_member(fixture.router, 1));
    assert_false(router_group_is_member(fixture.router, 2));
    /* The next one builds on that result, and on no other config with its number. */
    for (int is_rebuilt = 1; is_rebuilt >= 0; is_rebuilt--) {
        config->owners[0] = is_rebuilt ? 3 : 1;
        struct config *next = config_clone(config);
        split(next, "o/n", 1);
        buf_clear(&update);
        route_update_encode(config, next, &update);
        assert_int_equal(router_update(fixture.router, buf_view(&update), fixture.now_ns),
                         is_rebuilt ? ERR_PROTOCOL : 0);
        config_free(next);
    }
    buf_deinit(&update);
    config_free(base);
    config_free(config);
    fixture_end(&fixture);
}

static void test_corrupt_update_keeps_the_invariants(void **state)
{
    (void)state;
    struct config *base = config_with_prefix();
    struct config *config = config_clone(base);
    struct buf updates[2] = {{0}, {0}};
    split(config, "o/m", 2);
    route_update_encode(base, config, &updates[0]);
    route_update_encode_partial(base->map->version, config, &updates[1]);
    for (struct buf *update = updates; update < updates + 2; update++) {
        for (size_t bit = 0; bit < 8 * update->size; bit++) {
            struct fixture fixture = fixture_make();
            give(&fixture, base);
            submit_key(&fixture, OP_PUT, "o/x");
            update->data[bit / 8] ^= (uint8_t)(1U << bit % 8);
            (void)!router_update(fixture.router, buf_view(update), fixture.now_ns);
            update->data[bit / 8] ^= (uint8_t)(1U << bit % 8);
            router_check(fixture.router);
            router_destroy(fixture.router);
        }
        buf_deinit(update);
    }
    config_free(base);
    config_free(config);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_commands_in_every_state_follow_a_split),
        cmocka_unit_test(test_hashed_write_switches_only_after_the_refusal),
        cmocka_unit_test(test_transaction_ends_with_the_new_map),
        cmocka_unit_test(test_group_update_outlives_an_older_config),
        cmocka_unit_test(test_update_has_only_the_changes),
        cmocka_unit_test(test_corrupt_update_keeps_the_invariants),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
