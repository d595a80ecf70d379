/* Users, roles and rights: what is permitted, who cannot be locked out, and what is stored. */
#include "support/base_test.h"

#include "base/codec.h"
#include "base/rng.h"
#include "proto/limits.h"
#include "cluster/policy/roles.h"
#include <stdio.h>
#include <string.h>

struct asked {
    const char *by;
    const char *user;
    const char *role;
    uint32_t rights;
    const char *prefix;
};

static int change(struct roles *roles, enum roles_change_kind kind, struct asked asked)
{
    struct roles_change made = {.kind = kind, .rights = asked.rights};
    char why[256] = "";
    snprintf(made.by, sizeof(made.by), "%s", asked.by != NULL ? asked.by : "root");
    snprintf(made.user, sizeof(made.user), "%s", asked.user != NULL ? asked.user : "");
    snprintf(made.role, sizeof(made.role), "%s", asked.role != NULL ? asked.role : "");
    made.prefix = bytes_of_string(asked.prefix != NULL ? asked.prefix : "");
    uint64_t before = roles->version;
    int error = roles_change(roles, &made, why, sizeof(why));
    assert_true((error == 0) == (roles->version > before));
    assert_true((error == 0) == (why[0] == '\0'));
    return error;
}

static int setup(void **state)
{
    struct roles *roles = mem_calloc(1, sizeof(*roles));
    roles_init(roles);
    *state = roles;
    return 0;
}

static int teardown(void **state)
{
    roles_deinit(*state);
    free(*state);
    return 0;
}

static bool may(const struct roles *roles, const char *user, enum right right, const char *key)
{
    return roles_may_key(roles, roles_find_user(roles, user), right, bytes_of_string(key));
}

static void test_rights_are_those_of_the_roles_by_prefix(void **state)
{
    struct roles *roles = *state;
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "bob"}), 0);
    assert_int_equal(change(roles, ROLES_ROLE_ADD, (struct asked){.role = "orders"}), 0);
    assert_false(may(roles, "bob", RIGHT_READ, "orders/1"));
    assert_int_equal(
        change(roles, ROLES_USER_GRANT, (struct asked){.user = "bob", .role = "orders"}), 0);
    assert_false(may(roles, "bob", RIGHT_READ, "orders/1"));
    assert_int_equal(
        change(roles, ROLES_ROLE_GRANT,
               (struct asked){.role = "orders", .rights = RIGHT_READ, .prefix = "orders/"}),
        0);
    assert_true(may(roles, "bob", RIGHT_READ, "orders/1"));
    assert_true(may(roles, "bob", RIGHT_READ, "orders/"));
    assert_false(may(roles, "bob", RIGHT_READ, "orders"));
    assert_false(may(roles, "bob", RIGHT_WRITE, "orders/1"));
    assert_false(may(roles, "eve", RIGHT_READ, "orders/1"));
    assert_int_equal(roles_rights(roles, roles_find_user(roles, "bob")), RIGHT_READ);
    assert_int_equal(
        change(roles, ROLES_ROLE_REVOKE,
               (struct asked){.role = "orders", .rights = RIGHT_READ, .prefix = "orders/"}),
        0);
    assert_false(may(roles, "bob", RIGHT_READ, "orders/1"));
    assert_int_equal(change(roles, ROLES_ROLE_GRANT,
                            (struct asked){.role = "orders", .rights = RIGHT_READ | RIGHT_WRITE}),
                     0);
    assert_true(may(roles, "bob", RIGHT_WRITE, "anything"));
    assert_int_equal(change(roles, ROLES_ROLE_DELETE, (struct asked){.role = "orders"}), 0);
    assert_int_equal(roles_find_user(roles, "bob")->role_count, 0);
    /* A new role of the same name gives nothing to who had the former one. */
    assert_int_equal(change(roles, ROLES_ROLE_ADD, (struct asked){.role = "orders"}), 0);
    assert_int_equal(
        change(roles, ROLES_ROLE_GRANT, (struct asked){.role = "orders", .rights = RIGHT_READ}), 0);
    assert_false(may(roles, "bob", RIGHT_READ, "orders/1"));
}

static void test_nobody_locks_himself_out(void **state)
{
    struct roles *roles = *state;
    assert_int_equal(change(roles, ROLES_ENABLE, (struct asked){0}), ERR_DENIED);
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "root"}), 0);
    assert_int_equal(change(roles, ROLES_ENABLE, (struct asked){0}), ERR_DENIED);
    assert_int_equal(
        change(roles, ROLES_USER_GRANT, (struct asked){.user = "root", .role = "admin"}), 0);
    assert_int_equal(change(roles, ROLES_ENABLE, (struct asked){.by = "bob"}), ERR_DENIED);
    assert_int_equal(change(roles, ROLES_ENABLE, (struct asked){0}), 0);
    assert_int_equal(change(roles, ROLES_USER_DELETE, (struct asked){.user = "root"}), ERR_INVALID);
    assert_int_equal(
        change(roles, ROLES_USER_REVOKE, (struct asked){.user = "root", .role = "admin"}),
        ERR_INVALID);
    assert_int_equal(change(roles, ROLES_ROLE_DELETE, (struct asked){.role = "admin"}),
                     ERR_INVALID);
    assert_int_equal(change(roles, ROLES_DISABLE, (struct asked){.by = "bob"}), ERR_DENIED);
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.by = "", .user = "eve"}),
                     ERR_DENIED);
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "second"}), 0);
    assert_int_equal(
        change(roles, ROLES_USER_GRANT, (struct asked){.user = "second", .role = "admin"}), 0);
    assert_int_equal(
        change(roles, ROLES_USER_DELETE, (struct asked){.by = "second", .user = "root"}), 0);
    assert_int_equal(change(roles, ROLES_DISABLE, (struct asked){.by = "second"}), 0);
}

static void test_what_is_wrong_changes_nothing(void **state)
{
    struct roles *roles = *state;
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "bob"}), 0);
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "bob"}), ERR_EXISTS);
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = ""}), ERR_INVALID);
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "a b"}), ERR_INVALID);
    assert_int_equal(change(roles, ROLES_USER_GRANT, (struct asked){.user = "bob", .role = "none"}),
                     ERR_NOT_FOUND);
    assert_int_equal(
        change(roles, ROLES_USER_GRANT, (struct asked){.user = "eve", .role = "admin"}),
        ERR_NOT_FOUND);
    assert_int_equal(change(roles, ROLES_ROLE_ADD, (struct asked){.role = "node"}), ERR_INVALID);
    assert_int_equal(change(roles, ROLES_ROLE_ADD, (struct asked){.role = "r"}), 0);
    assert_int_equal(
        change(roles, ROLES_ROLE_GRANT, (struct asked){.role = "r", .rights = RIGHT_ADMIN}),
        ERR_INVALID);
    assert_int_equal(change(roles, ROLES_ROLE_GRANT, (struct asked){.role = "r"}), ERR_INVALID);
    assert_int_equal(change(roles, (enum roles_change_kind)77, (struct asked){.role = "r"}),
                     ERR_UNSUPPORTED);
}

/* What clients ask for when they say "from": the last key before it. */
static void test_a_range_needs_the_right_to_every_key_in_it(void **state)
{
    struct roles *roles = *state;
    (void)change(roles, ROLES_USER_ADD, (struct asked){.user = "bob"});
    (void)change(roles, ROLES_ROLE_ADD, (struct asked){.role = "r"});
    (void)change(roles, ROLES_ROLE_GRANT,
                 (struct asked){.role = "r", .rights = RIGHT_READ, .prefix = "b/"});
    (void)change(roles, ROLES_USER_GRANT, (struct asked){.user = "bob", .role = "r"});
    struct buf before = {0}; /* the last key before "b/" */
    buf_append(&before, "b.", 2);
    while (before.size < KEY_BYTES_MAX) {
        put_u8(&before, 0xff);
    }
    const struct {
        const char *prefix, *after, *end;
        bool allowed;
    } cases[] = {
        {"b/", "", "", true},    {"b/x", "", "", true},     {"b", "", "", false},
        {"", "", "", false},     {"", "b/", "b0", true},    {"", "b/1", "b/9", true},
        {"", "b/1", "", false},  {"", "b/1", "b01", false}, {"", "", "b/9", false},
        {"", "b", "b/9", false}, {"", "b.", "b/9", false},  {"", "b/1", "c", false},
        {"b/", "a", "z", true},
    };
    const struct roles_user *bob = roles_find_user(roles, "bob");
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const struct roles_range range = {.prefix = bytes_of_string(cases[i].prefix),
                                          .after = bytes_of_string(cases[i].after),
                                          .before = bytes_of_string(cases[i].end)};
        if (roles_may_range(roles, bob, RIGHT_READ, &range) != cases[i].allowed) {
            fail_msg("prefix '%s', after '%s', before '%s'", cases[i].prefix, cases[i].after,
                     cases[i].end);
        }
    }
    struct roles_range from = {.after = buf_view(&before), .before = bytes_of_string("b0")};
    assert_true(roles_may_range(roles, bob, RIGHT_READ, &from));
    before.data[before.size - 1] = 0xfe; /* then there is a key between */
    assert_false(roles_may_range(roles, bob, RIGHT_READ, &from));
    buf_deinit(&before);
}

static void test_versions_grow_and_are_no_lower_than_the_time(void **state)
{
    struct roles *roles = *state;
    struct roles_change made = {.kind = ROLES_USER_ADD, .user = "a", .at_ms = 5000};
    char why[256];
    assert_int_equal(roles_change(roles, &made, why, sizeof(why)), 0);
    assert_int_equal(roles->version, 5000);
    made.user[0] = 'b';
    made.at_ms = 70; /* a clock that was set back */
    assert_int_equal(roles_change(roles, &made, why, sizeof(why)), 0);
    assert_int_equal(roles->version, 5001);
}

static void test_encoding_gives_the_same_back_and_refuses_what_is_cut(void **state)
{
    struct roles *roles = *state;
    struct rng rng;
    rng_init(&rng, 7);
    char name[32];
    for (int i = 0; i < 200; i++) {
        snprintf(name, sizeof(name), "n%u", (unsigned)rng_below(&rng, 40));
        struct asked asked = {
            .user = name, .role = name, .rights = 1 + (uint32_t)rng_below(&rng, 3), .prefix = name};
        int ignored = change(
            roles, (enum roles_change_kind)rng_between(&rng, ROLES_USER_ADD, ROLES_ROLE_REVOKE),
            asked);
        (void)ignored;
    }
    struct buf bytes = {0};
    struct buf again = {0};
    struct roles read;
    roles_init(&read);
    roles_encode(roles, &bytes);
    assert_int_equal(roles_decode(buf_view(&bytes), &read), 0);
    assert_int_equal(roles_version_of(buf_view(&bytes)), roles->version);
    roles_encode(&read, &again);
    assert_true(bytes_equal(buf_view(&bytes), buf_view(&again)));
    for (size_t size = 0; size < bytes.size; size++) {
        assert_int_equal(roles_decode(bytes_of(bytes.data, size), &read), ERR_CORRUPT);
    }
    assert_int_equal(read.version, roles->version);
    roles_deinit(&read);
    buf_deinit(&bytes);
    buf_deinit(&again);
}

static void add_at(struct roles *roles, uint64_t foundation, uint64_t at_ms)
{
    struct roles_change made = {.kind = ROLES_USER_ADD, .at_ms = at_ms, .foundation = foundation};
    char why[256];
    snprintf(made.user, sizeof(made.user), "u%u", (unsigned)at_ms);
    assert_int_equal(roles_change(roles, &made, why, sizeof(why)), 0);
}

static int restore(struct roles *roles, const struct roles *from, size_t cut_bytes)
{
    struct buf bytes = {0};
    char why[256];
    roles_encode(from, &bytes);
    const struct roles_change made = {.kind = ROLES_RESTORE,
                                      .state = bytes_of(bytes.data, bytes.size - cut_bytes),
                                      .foundation = 2};
    int error = roles_change(roles, &made, why, sizeof(why));
    buf_deinit(&bytes);
    return error;
}

/* Of two changes, other controllers remember none (founded anew), one (recovered from a disk that was
 * behind), or both. */
static void test_controllers_that_forgot_are_followed_only_after_a_restore(void **state)
{
    struct roles *known = *state;
    add_at(known, 1, 100);
    add_at(known, 1, 200);
    for (uint64_t remembered = 0; remembered <= 2; remembered++) {
        struct roles others;
        roles_init(&others);
        for (uint64_t i = 1; i <= remembered; i++) {
            add_at(&others, 1, 100 * i);
        }
        for (uint64_t at_ms = 300; at_ms <= 400; at_ms += 100) {
            add_at(&others, 2, at_ms);
            assert_int_equal(roles_follow(&others, known), remembered == 2);
        }
        assert_int_equal(restore(&others, known, 0), 0);
        assert_true(roles_follow(&others, known));
        assert_int_equal(others.version, 401);
        assert_non_null(roles_find_user(&others, "u200"));
        assert_null(roles_find_user(&others, "u300"));
        roles_deinit(&others);
    }
}

static void test_restore_of_what_is_cut_or_has_no_admin_changes_nothing(void **state)
{
    struct roles *roles = *state;
    add_at(roles, 1, 100);
    assert_int_equal(restore(roles, roles, 1), ERR_INVALID);
    assert_int_equal(restore(roles, &(struct roles){.version = 1, .enabled = true}, 0),
                     ERR_INVALID);
    assert_int_equal(restore(roles, &(struct roles){.version = UINT64_MAX}, 0), ERR_INVALID);
    assert_int_equal(roles->version, 100);
    assert_int_equal(roles->user_count, 1);
}

static void expect_refusal(struct roles *roles, const struct roles_change *made, int error)
{
    struct buf before = {0};
    struct buf after = {0};
    char why[256] = "";
    roles_encode(roles, &before);
    if (roles_change(roles, made, why, sizeof(why)) != error || why[0] == '\0') {
        fail_msg("change %d: expected %s, got '%s'", made->kind, err_name(error), why);
    }
    roles_encode(roles, &after);
    assert_true(bytes_equal(buf_view(&before), buf_view(&after)));
    buf_deinit(&before);
    buf_deinit(&after);
}

static void test_malformed_credential_or_quota_changes_nothing(void **state)
{
    struct roles *roles = *state;
    static const uint8_t zeros[ROLES_PREFIX_BYTES_MAX + 1];
    const struct bytes token = bytes_of(zeros, ROLES_TOKEN_BYTES);
    const struct bytes too_long = bytes_of(zeros, sizeof(zeros));
    const struct {
        int error;
        struct roles_change change;
    } cases[] = {
        {ERR_INVALID, {.kind = ROLES_USER_TOKEN, .user = "bob", .token = bytes_of(zeros, 1)}},
        {ERR_INVALID, {.kind = ROLES_USER_TOKEN_TTL, .user = "bob", .ttl_ms = 1}},
        {ERR_INVALID, {.kind = ROLES_USER_TOKEN_TTL, .user = "bob", .token = token}},
        {ERR_INVALID,
         {.kind = ROLES_USER_TOKEN_TTL, .user = "bob", .token = token, .ttl_ms = UINT64_MAX}},
        {ERR_EXISTS, {.kind = ROLES_USER_GRANT, .user = "bob", .role = "r"}},
        {ERR_INVALID, {.kind = ROLES_ROLE_ADD, .role = "two words"}},
        {ERR_TOO_LARGE,
         {.kind = ROLES_ROLE_GRANT, .role = "r", .rights = RIGHT_READ, .prefix = too_long}},
        {ERR_INVALID, {.kind = ROLES_CERTIFICATE_REVOKE, .certificate = bytes_of("\1Z\0", 3)}},
        {ERR_INVALID, {.kind = ROLES_CERTIFICATE_REVOKE, .certificate = bytes_of("\0020A\0", 4)}},
        {ERR_INVALID, {.kind = ROLES_SET_HOSTS, .hosts = bytes_of("\2\1b\1\0\1a\1\0", 9)}},
        {ERR_INVALID, {.kind = ROLES_SET_HOSTS, .hosts = bytes_of("\1\3a\0b\1\0", 7)}},
        {ERR_INVALID, {.kind = ROLES_QUOTA_SET, .user = "bob", .prefix = token, .bytes = 1}},
        {ERR_TOO_LARGE, {.kind = ROLES_QUOTA_SET, .prefix = too_long, .bytes = 1}},
        {ERR_INVALID, {.kind = ROLES_QUOTA_SET, .operations = QUOTA_OPERATIONS_MAX + 1}},
        {ERR_INVALID, {.kind = ROLES_QUOTA_SET, .bytes = QUOTA_BYTES_MAX + 1}},
        {ERR_INVALID, {.kind = ROLES_QUOTA_SET, .bytes = QUOTA_NONE}},
    };
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "bob"}), 0);
    assert_int_equal(change(roles, ROLES_ROLE_ADD, (struct asked){.role = "r"}), 0);
    assert_int_equal(change(roles, ROLES_USER_GRANT, (struct asked){.user = "bob", .role = "r"}),
                     0);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        expect_refusal(roles, &cases[i].change, cases[i].error);
    }
}

/* Beyond a limit, the state could no longer be decoded. */
static void test_change_beyond_a_limit_changes_nothing(void **state)
{
    struct roles *roles = *state;
    char name[16];
    char why[256];
    assert_int_equal(change(roles, ROLES_USER_ADD, (struct asked){.user = "bob"}), 0);
    for (int i = 0; i < ROLES_OF_USER_MAX; i++) {
        snprintf(name, sizeof(name), "r%d", i);
        assert_int_equal(change(roles, ROLES_ROLE_ADD, (struct asked){.role = name}), 0);
        assert_int_equal(
            change(roles, ROLES_USER_GRANT, (struct asked){.user = "bob", .role = name}), 0);
    }
    for (int i = 0; i < ROLES_PERMISSIONS_MAX; i++) {
        snprintf(name, sizeof(name), "%d/", i);
        const struct asked asked = {.role = "r0", .rights = RIGHT_READ, .prefix = name};
        assert_int_equal(change(roles, ROLES_ROLE_GRANT, asked), 0);
    }
    for (int i = 0; i < QUOTAS_MAX; i++) {
        snprintf(name, sizeof(name), "%d/", i);
        assert_int_equal(
            quotas_set(&roles->quotas, "", bytes_of_string(name), 1, 1, why, sizeof(why)), 0);
    }
    const struct roles_change changes[] = {
        {.kind = ROLES_USER_GRANT, .user = "bob", .role = ROLES_ADMIN},
        {.kind = ROLES_ROLE_GRANT, .role = "r0", .rights = RIGHT_READ},
        {.kind = ROLES_QUOTA_SET, .user = "bob", .bytes = 1},
    };
    for (size_t i = 0; i < sizeof(changes) / sizeof(changes[0]); i++) {
        expect_refusal(roles, &changes[i], ERR_TABLE_FULL);
    }
}

static void test_range_at_the_edge_of_a_binary_prefix(void **state)
{
    (void)state;
#define B(text) bytes_of(text, sizeof(text) - 1)
    const struct {
        struct bytes prefix, after, before;
        bool within;
    } cases[] = {
        {B("a\xff"), B("a\xff"), B("b"), true},
        {B("a\xff"), B("a\xff"), B("b\0"), false},
        {B("a\xff"), B("a\xff"), B("c"), false},
        {B("a\0"), B("a"), B("a\1"), true},
        {B("a\0"), B("A"), B("a\1"), false},
        {B("a\0\0"), B("a"), B("a\0\1"), false},
    };
#undef B
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const struct roles_range range = {.after = cases[i].after, .before = cases[i].before};
        if (roles_range_is_within(&range, cases[i].prefix) != cases[i].within) {
            fail_msg("case %zu", i);
        }
    }
}

static void test_restore_of_an_older_state_readmits_no_host(void **state)
{
    struct roles *roles = *state;
    struct roles older = {.version = 100, .foundation = 2, .secret = 1};
    hosts_add_address(&older.hosts, "gone:1", 1);
    *roles = (struct roles){.version = 200, .foundation = 2, .secret = 2};
    hosts_add_address(&roles->hosts, "gone:1", 1);
    hosts_add_address(&roles->hosts, "new:1", 1);
    roles->hosts.items[0].left_version = 150;
    assert_int_equal(restore(roles, &older, 0), 0);
    assert_int_equal(roles->hosts.count, 2);
    assert_string_equal(roles->hosts.items[0].name, "gone");
    assert_int_equal(roles->hosts.items[0].left_version, 150);
    assert_int_equal(roles->secret, 2);
    roles_deinit(&older);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_rights_are_those_of_the_roles_by_prefix),
        TEST(test_nobody_locks_himself_out),
        TEST(test_what_is_wrong_changes_nothing),
        TEST(test_a_range_needs_the_right_to_every_key_in_it),
        TEST(test_versions_grow_and_are_no_lower_than_the_time),
        TEST(test_encoding_gives_the_same_back_and_refuses_what_is_cut),
        TEST(test_controllers_that_forgot_are_followed_only_after_a_restore),
        TEST(test_restore_of_what_is_cut_or_has_no_admin_changes_nothing),
        TEST(test_malformed_credential_or_quota_changes_nothing),
        TEST(test_change_beyond_a_limit_changes_nothing),
        TEST(test_range_at_the_edge_of_a_binary_prefix),
        TEST(test_restore_of_an_older_state_readmits_no_host),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
