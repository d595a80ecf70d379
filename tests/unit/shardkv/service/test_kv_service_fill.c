/* Kv.Fill as a client meets it: what it takes, and that nothing wrong gets into the log. */
#include "support/keywords.h"
#include "unit/shardkv/service/kv_service_fixture.h"

#include "base/crc32c.h"
#include "base/rng.h"
#include "proto/fill_rows.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "proto/version_floor.h"
#include "shardkv/machine/keys.h"
#include "server/auth/auth.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* All keys with this tag lie in one shard. */
static uint32_t shard_of_tag(char tag[8], bool ours)
{
    for (unsigned i = 0;; i++) {
        snprintf(tag, 8, "{%u}", i % 1000);
        uint32_t shard = shard_of_key(bytes_of_string(tag), SHARDS);
        if ((shard % 2 == 0) == ours) {
            return shard;
        }
    }
}

/* A key for each letter, behind the tag. */
static void put_rows(struct buf *rows, const char *tag, const char *letters, struct bytes value)
{
    for (; *letters != '\0'; letters++) {
        char key[16];
        snprintf(key, sizeof(key), "%s%c", tag, *letters);
        fill_rows_put(rows, (struct fill_row){bytes_of_string(key), value});
    }
}

/* Its checksum is what `request` has, and that of the rows, which are taken. */
static struct msg_fill_response fill(struct service_fixture *fixture,
                                     struct msg_fill_request request, struct buf *rows)
{
    struct buf bytes = {0};
    struct buf reply = {0};
    struct msg_fill_response response;
    request.rows = buf_view(rows);
    request.rows_crc32c += crc32c_extend(0, rows->data, rows->size);
    msg_fill_request_encode(&request, &bytes);
    service_call(fixture, METHOD_KV_FILL, &bytes, &reply);
    assert_int_equal(msg_fill_response_decode(buf_view(&reply), &response), 0);
    buf_deinit(&bytes);
    buf_deinit(&reply);
    buf_deinit(rows);
    return response;
}

static struct msg_fill_response fill_letters(struct service_fixture *fixture, const char *letters,
                                             struct bytes value)
{
    char tag[8];
    struct buf rows = {0};
    uint32_t shard = shard_of_tag(tag, true);
    put_rows(&rows, tag, letters, value);
    return fill(fixture, (struct msg_fill_request){.shard = shard, .prefix = bytes_of_string(tag)},
                &rows);
}

static void assert_refused(struct msg_fill_response response, int error, const char *text)
{
    assert_int_equal(response.header.error, error);
    assert_false(response.same);
    assert_keywords(response.header.message, text);
}

static void test_rows_are_put_and_a_second_call_finds_them(void **state)
{
    char key[16];
    char value[64];
    struct msg_fill_response response = fill_letters(*state, "ace", bytes_of_string("one"));
    assert_int_equal(response.header.error, 0);
    assert_true(response.same);
    response = fill_letters(*state, "ace", bytes_of_string("one"));
    assert_int_equal(response.header.error, ERR_EXISTS);
    assert_true(response.same);
    assert_int_equal(response.shard_version, 3);
    assert_int_equal(fill_letters(*state, "xy", BYTES_EMPTY).shard_version, 3);
    assert_refused(fill_letters(*state, "ace", bytes_of_string("two")), ERR_EXISTS, "has rows");
    (void)shard_of_tag(key, true);
    memcpy(key + strlen(key), "e", 2);
    assert_int_equal(service_get(*state, key, value).version, 3);
    assert_string_equal(value, "one");
}

static void test_a_delayed_copy_brings_back_no_deleted_row(void **state)
{
    char tag[8];
    char key[16];
    char value[64];
    struct buf rows = {0};
    struct msg_fill_request request = {.shard = shard_of_tag(tag, true)};
    request.version_below = fill(*state, request, &rows).version_below;
    put_rows(&rows, tag, "a", bytes_of_string("one"));
    struct msg_fill_response response = fill(*state, request, &rows);
    assert_int_equal(response.header.error, 0);
    assert_int_equal(response.version_below, 2);

    struct buf bytes = {0};
    struct buf reply = {0};
    snprintf(key, sizeof(key), "%sa", tag);
    msg_delete_request_encode(&(struct msg_delete_request){.key = bytes_of_string(key)}, &bytes);
    service_call(*state, METHOD_KV_DELETE, &bytes, &reply);
    buf_deinit(&bytes);
    buf_deinit(&reply);
    put_rows(&rows, tag, "a", bytes_of_string("one"));
    assert_refused(fill(*state, request, &rows), ERR_VERSION_MISMATCH, "modified");
    assert_int_equal(service_get(*state, key, value).version, 0);
}

static void test_wrong_rows_are_refused_with_what_would_be_right(void **state)
{
    char tag[8];
    struct buf rows = {0};
    uint32_t shard = shard_of_tag(tag, true);
    assert_refused(fill_letters(*state, "", BYTES_EMPTY), ERR_INVALID, "one row");
    assert_refused(fill_letters(*state, "ba", BYTES_EMPTY), ERR_INVALID, "ascend");
    assert_refused(fill_letters(*state, "aa", BYTES_EMPTY), ERR_INVALID, "ascend");
    put_rows(&rows, tag, "a", BYTES_EMPTY);
    assert_refused(fill(*state, (struct msg_fill_request){.shard = shard, .rows_crc32c = 1}, &rows),
                   ERR_INVALID, "crc32c");
    put_rows(&rows, tag, "a", BYTES_EMPTY);
    assert_refused(fill(*state, (struct msg_fill_request){.shard = shard ^ 2}, &rows), ERR_INVALID,
                   "belong to the shard");
    put_rows(&rows, tag, "a", BYTES_EMPTY); /* rights are judged by the prefix alone */
    assert_refused(
        fill(*state, (struct msg_fill_request){.shard = shard, .prefix = bytes_of_string("mine/")},
             &rows),
        ERR_INVALID, "prefix");
    put_rows(&rows, tag, "ab", bytes_of_string("cut"));
    rows.size--;
    assert_refused(fill(*state, (struct msg_fill_request){.shard = shard}, &rows), ERR_PROTOCOL,
                   "length-prefixed value");
    assert_int_equal(kv_machine_shard_version(((struct service_fixture *)*state)->machine, shard),
                     0);
    shard = shard_of_tag(tag, false);
    put_rows(&rows, tag, "a", BYTES_EMPTY);
    struct msg_fill_response response =
        fill(*state, (struct msg_fill_request){.shard = shard}, &rows);
    assert_refused(response, ERR_WRONG_GROUP, "");
    assert_int_equal(response.header.route.group_id, OTHER);
}

static void test_the_most_that_may_come_fits_the_log(void **state)
{
    char tag[8];
    struct rng rng;
    (void)shard_of_tag(tag, true);
    size_t size = FILL_BYTES_MAX / 2 - FILL_ROW_OVERHEAD_BYTES - strlen(tag) - 1;
    uint8_t *value = mem_alloc(size + 1);
    rng_init(&rng, 1);
    for (size_t i = 0; i <= size; i++) {
        value[i] = (uint8_t)rng_next(&rng);
    }
    assert_refused(fill_letters(*state, "ab", bytes_of(value, size + 1)), ERR_TOO_LARGE, "10 MiB");
    assert_true(fill_letters(*state, "ab", bytes_of(value, size)).same);
    free(value);
}

static void test_rows_after_a_floor_have_higher_versions(void **state)
{
    const uint64_t floor = VERSION_FLOOR_MAX - 10; /* ahead of the leader's clock */
    struct service_fixture *fixture = *state;
    char key[16];
    char value[64];
    uint32_t shard = shard_of_tag(key, true);
    assert_int_equal(
        service_propose(fixture, &(struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES}), 0);
    assert_true(fill_letters(fixture, "a", bytes_of_string("old")).same);
    struct buf no_rows = {0};
    const struct msg_fill_request raise = {.shard = shard, .version_floor = floor};
    assert_int_equal(fill(fixture, raise, &no_rows).header.error, 0);
    assert_int_equal(kv_machine_shard_version(fixture->machine, shard), floor);
    assert_true(fill_letters(fixture, "b", bytes_of_string("new")).same);
    memcpy(key + strlen(key), "a", 2);
    assert_int_equal(service_get(fixture, key, value).version, 1);
    key[strlen(key) - 1] = 'b';
    assert_int_equal(service_get(fixture, key, value).version, floor + 1);
}

static bool next_placeholder(void *context, struct store_row *out)
{
    bool *is_first = context;
    bool has_row = *is_first;
    *is_first = false;
    *out = (struct store_row){.key = key_deletes_numbered(), .value = BYTES_EMPTY};
    return has_row;
}

/* At the level of 0.2.0, a leader logged a floor as a FILL that claims rows and has none. */
static void test_a_floor_in_an_old_log_is_replayed(void **state)
{
    const uint64_t floor = VERSION_FLOOR_MAX - 10;
    struct service_fixture *fixture = *state;
    char key[16];
    char value[64];
    uint32_t shard = shard_of_tag(key, true);
    assert_int_equal(
        service_propose(fixture, &(struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES}), 0);
    struct buf table = {0};
    assert_int_equal(fixture->store.ops->table_make(fixture->store.store, next_placeholder,
                                                    &(bool){true}, &table),
                     0);
    const struct kv_command command = {.kind = KV_COMMAND_FILL,
                                       .shard = shard,
                                       .number = 1,
                                       .row_count = floor,
                                       .rows = buf_view(&table)};
    assert_int_equal(service_propose(fixture, &command), 0);
    buf_deinit(&table);
    assert_int_equal(kv_machine_shard_version(fixture->machine, shard), floor);
    assert_int_equal(kv_machine_shard_version(fixture->machine, shard ^ 2), 0);
    assert_true(fill_letters(fixture, "a", bytes_of_string("new")).same);
    memcpy(key + strlen(key), "a", 2);
    assert_int_equal(service_get(fixture, key, value).version, floor + 1);
}

/* With a service of its own, under these. */
static void assert_one_by_one(bool audit_writes, bool quota)
{
    char dir[] = "/tmp/shardkv-fill-XXXXXX";
    char why[256] = "";
    void *fixture;
    assert_non_null(mkdtemp(dir));
    const struct auth_options options = {
        .vfs = vfs_system(), .dir = dir, .audit_log = "-", .audit_writes = audit_writes};
    assert_int_equal(auth_create(&options, &service_auth, why, sizeof(why)), 0);
    assert_int_equal(service_set_up(&fixture), 0);
    if (quota) {
        struct roles roles;
        struct buf encoded = {0};
        roles_init(&roles);
        assert_int_equal(roles_change(&roles,
                                      &(struct roles_change){.kind = ROLES_QUOTA_SET,
                                                             .prefix = bytes_of_string("{"),
                                                             .bytes = 1,
                                                             .at_ms = 1},
                                      why, sizeof(why)),
                         0);
        roles_encode(&roles, &encoded);
        auth_take_roles(service_auth, buf_view(&encoded));
        buf_deinit(&encoded);
        roles_deinit(&roles);
    }
    assert_int_equal(fill_letters(fixture, "ab", BYTES_EMPTY).header.error,
                     audit_writes || quota ? ERR_UNSUPPORTED : 0);
    assert_int_equal(service_tear_down(&fixture), 0);
    auth_destroy(service_auth);
    service_auth = NULL;
    assert_int_equal(vfs_system()->remove_tree(NULL, dir), 0);
}

static void test_no_row_gets_past_a_quota_or_the_audit_log(void **state)
{
    (void)state;
    assert_one_by_one(false, false);
    assert_one_by_one(true, false);
    assert_one_by_one(false, true);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_rows_are_put_and_a_second_call_finds_them),
        SERVICE_TEST(test_a_delayed_copy_brings_back_no_deleted_row),
        SERVICE_TEST(test_wrong_rows_are_refused_with_what_would_be_right),
        SERVICE_TEST(test_the_most_that_may_come_fits_the_log),
        SERVICE_TEST(test_rows_after_a_floor_have_higher_versions),
        SERVICE_TEST(test_a_floor_in_an_old_log_is_replayed),
        cmocka_unit_test(test_no_row_gets_past_a_quota_or_the_audit_log),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
