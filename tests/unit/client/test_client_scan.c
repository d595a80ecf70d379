/* skv_scan_... through the public header, against a group inside the process.
 * What the merge does is in test_scan_merge.c. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "client/shardkv.h"
#include "proto/shard_hash.h"
#include "support/fake_cluster.h"
#include <stdio.h>
#include <string.h>

enum { TIMEOUT_MS = 20000 };

struct setup {
    struct fake_cluster *cluster;
    struct fake_server *one, *two; /* one leads at first */
    struct skv_client *client;
};

static uint64_t now_ns(void)
{
    return clock_now_ns(clock_system());
}

static int set_up(void **state)
{
    static struct setup setup;
    setup = (struct setup){.cluster = fake_cluster_create(cluster_id_of_name("test"))};
    char why[SKV_ERROR_TEXT_BYTES];
    setup.one = fake_server_start(setup.cluster, FAKE_LEADER);
    setup.two = fake_server_start(setup.cluster, FAKE_FOLLOWER);
    fake_server_mode(setup.two, FAKE_FOLLOWER, setup.one->address);
    fake_config_push(setup.cluster, setup.one, setup.two);
    const struct skv_options options = {.controllers = setup.one->address, .cluster = "test"};
    assert_int_equal(skv_open(&options, &setup.client, why, sizeof(why)), SKV_OK);
    for (uint32_t i = 0; i < 100; i++) {
        char key[16];
        struct skv_result result;
        int size = snprintf(key, sizeof(key), "%c%02u", i % 2 == 0 ? 'a' : 'b', i);
        assert_int_equal(
            skv_put(setup.client, key, (size_t)size, key, (size_t)size, TIMEOUT_MS, &result),
            SKV_OK);
    }
    *state = &setup;
    return 0;
}

static int tear_down(void **state)
{
    struct setup *setup = *state;
    uint64_t start_ns = now_ns();
    skv_close(setup->client); /* ends what scans have left under way */
    assert_true(now_ns() - start_ns < 5 * NS_PER_S);
    fake_cluster_destroy(setup->cluster);
    return 0;
}

static struct skv_scan *open_scan(struct setup *setup, struct skv_scan_options options)
{
    struct skv_scan *scan;
    char why[SKV_ERROR_TEXT_BYTES] = "";
    options.size = sizeof(options);
    assert_int_equal(skv_scan_open(setup->client, &options, &scan, why, sizeof(why)), SKV_OK);
    return scan;
}

/* The next row's key is its value and this one. */
static void expect_row(struct skv_scan *scan, const char *key)
{
    const struct skv_row *row = skv_scan_next(scan, TIMEOUT_MS);
    assert_int_equal(row->outcome, SKV_DONE);
    assert_int_equal(row->code, SKV_OK);
    assert_int_equal(row->key_size, strlen(key));
    assert_memory_equal(row->key, key, row->key_size);
    assert_int_equal(row->value_size, row->key_size);
    assert_memory_equal(row->value, key, row->key_size);
    assert_true(row->version > 0);
}

static void expect_end(struct skv_scan *scan)
{
    for (int i = 0; i < 2; i++) { /* it stays so */
        const struct skv_row *row = skv_scan_next(scan, TIMEOUT_MS);
        assert_int_equal(row->outcome, SKV_DONE);
        assert_int_equal(row->code, SKV_NOT_FOUND);
    }
}

static void test_scan_gives_the_range_and_no_more(void **state)
{
    struct skv_scan *scan = open_scan(*state, (struct skv_scan_options){.prefix = "b",
                                                                        .prefix_size = 1,
                                                                        .from = "b1",
                                                                        .from_size = 2,
                                                                        .to = "b2",
                                                                        .to_size = 2});
    static const char *const keys[] = {"b11", "b13", "b15", "b17", "b19"};
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        expect_row(scan, keys[i]);
    }
    expect_end(scan);
    skv_scan_close(scan);
    scan = open_scan(*state, (struct skv_scan_options){.limit = 2});
    expect_row(scan, "a00");
    expect_row(scan, "a02");
    expect_end(scan);
    skv_scan_close(scan);
}

static void test_scan_of_a_server_that_ignores_bounds_is_refused(void **state)
{
    struct setup *setup = *state;
    pthread_mutex_lock(&setup->cluster->mutex);
    setup->cluster->ignores_bounds = true;
    pthread_mutex_unlock(&setup->cluster->mutex);
    struct skv_scan *scan = open_scan(setup, (struct skv_scan_options){.end = "b", .end_size = 1});
    uint64_t start_ns = now_ns();
    const struct skv_row *row = skv_scan_next(scan, TIMEOUT_MS);
    assert_int_equal(row->outcome, SKV_NOT_DONE);
    assert_int_equal(row->code, SKV_UNSUPPORTED);
    assert_true(now_ns() - start_ns < TIMEOUT_MS / 2 * NS_PER_MS);
    skv_scan_close(scan);
}

static void test_scan_goes_on_where_its_cursor_says(void **state)
{
    struct setup *setup = *state;
    uint8_t cursor[SKV_CURSOR_BYTES_MAX];
    size_t size = 0;
    struct skv_scan_options options = {.prefix = "a", .prefix_size = 1, .limit = 1};
    char key[16] = "";
    for (uint32_t i = 0; i < 100; i += 2) {
        struct skv_scan *scan = open_scan(setup, options);
        (void)snprintf(key, sizeof(key), "a%02u", i);
        expect_row(scan, key);
        const void *bytes = skv_scan_cursor(scan, &size);
        assert_true(size <= sizeof(cursor));
        memcpy(cursor, bytes, size);
        options.cursor = cursor;
        options.cursor_size = size;
        skv_scan_close(scan);
    }
    struct skv_scan *scan = open_scan(setup, options);
    expect_end(scan);
    skv_scan_close(scan);
}

/* Nobody answers: each call ends in time, none loses a row, and closing does not wait. */
static void test_scan_waits_no_longer_than_it_may_and_goes_on(void **state)
{
    struct setup *setup = *state;
    struct skv_scan *scan = open_scan(setup, (struct skv_scan_options){0});
    fake_server_mode(setup->one, FAKE_SILENT, "");
    for (int i = 0; i < 3; i++) {
        uint64_t start_ns = now_ns();
        const struct skv_row *row = skv_scan_next(scan, 100);
        assert_int_equal(row->outcome, SKV_NOT_DONE);
        assert_true(row->code == SKV_TIMEOUT || row->code == SKV_UNAVAILABLE);
        assert_in_range(now_ns() - start_ns, 90 * NS_PER_MS, 5 * NS_PER_S);
    }
    fake_server_mode(setup->two, FAKE_LEADER, "");
    for (uint32_t i = 0; i < 100; i++) {
        char key[16];
        (void)snprintf(key, sizeof(key), "%c%02u", i < 50 ? 'a' : 'b', i % 50 * 2 + i / 50);
        expect_row(scan, key);
    }
    expect_end(scan);
    skv_scan_close(scan);
    fake_server_mode(setup->two, FAKE_SILENT, "");
    scan = open_scan(setup, (struct skv_scan_options){0});
    assert_int_equal(skv_scan_next(scan, 0)->outcome, SKV_NOT_DONE);
    uint64_t start_ns = now_ns();
    skv_scan_close(scan);
    assert_true(now_ns() - start_ns < NS_PER_S);
}

/* Its first replica is replaced by one that the library has never heard of. */
static void test_scan_finds_a_group_at_its_new_addresses(void **state)
{
    struct setup *setup = *state;
    struct skv_scan *scan = open_scan(setup, (struct skv_scan_options){.limit = 1});
    expect_row(scan, "a00");
    skv_scan_close(scan);
    struct fake_server *three = fake_server_start(setup->cluster, FAKE_LEADER);
    fake_config_push(setup->cluster, three, NULL);
    fake_server_mode(setup->one, FAKE_SILENT, "");
    fake_server_stop(setup->two);
    scan = open_scan(setup, (struct skv_scan_options){.limit = 1, .from = "b", .from_size = 1});
    expect_row(scan, "b01");
    skv_scan_close(scan);
    assert_true(fake_calls(three) > 0);
}

static void test_scan_options_are_those_of_any_version(void **state)
{
    struct setup *setup = *state;
    struct {
        struct skv_scan_options known;
        uint64_t later; /* a field of a version to come */
    } options = {.known = {.size = sizeof(options)}};
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES] = "";
    assert_int_equal(skv_scan_open(setup->client, &options.known, &scan, why, sizeof(why)), SKV_OK);
    expect_row(scan, "a00");
    skv_scan_close(scan);
    options.later = 1; /* would mean something that this library does not do */
    assert_int_equal(skv_scan_open(setup->client, &options.known, &scan, why, sizeof(why)),
                     SKV_INVALID);
    assert_non_null(strstr(why, skv_version()));
    options.known.size = 0; /* forgotten */
    assert_int_equal(skv_scan_open(setup->client, &options.known, &scan, why, sizeof(why)),
                     SKV_INVALID);
    assert_non_null(strstr(why, "sizeof"));
    options.known = (struct skv_scan_options){
        .size = sizeof(options.known), .cursor = "cursor", .cursor_size = 6};
    assert_int_equal(skv_scan_open(setup->client, &options.known, &scan, NULL, 0), SKV_INVALID);
    assert_int_equal(skv_scan_open(setup->client, NULL, &scan, NULL, 0), SKV_OK); /* all rows */
    expect_row(scan, "a00");
    skv_scan_close(scan);
    skv_scan_close(NULL);
}

int main(void)
{
#define SCAN_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        SCAN_TEST(test_scan_gives_the_range_and_no_more),
        SCAN_TEST(test_scan_of_a_server_that_ignores_bounds_is_refused),
        SCAN_TEST(test_scan_goes_on_where_its_cursor_says),
        SCAN_TEST(test_scan_waits_no_longer_than_it_may_and_goes_on),
        SCAN_TEST(test_scan_finds_a_group_at_its_new_addresses),
        SCAN_TEST(test_scan_options_are_those_of_any_version),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
