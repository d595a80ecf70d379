/* Ownership of MapReduce keys. */
#include "support/base_test.h"

#include "server/auth/job_access.h"
#include <stdio.h>

/* The tag is the beginning of SHA-256("alice"). It is stored in keys, so it must never change. */
#define ALICE_TAG "2bd806c97f0e00af1a1fc332"
#define SERIAL    "20260101-120000-123ab"
#define ID        SERIAL "-" ALICE_TAG

static struct roles roles;

static void change(enum roles_change_kind kind, const char *name, uint32_t rights,
                   const char *prefix)
{
    char why[256];
    struct roles_change made = {.kind = kind, .rights = rights, .prefix = bytes_of_string(prefix)};
    (void)snprintf(made.user, sizeof(made.user), "%s", name);
    (void)snprintf(made.role, sizeof(made.role), "%s", name);
    assert_int_equal(roles_change(&roles, &made, why, sizeof(why)), 0);
}

/* With a role of the same name. */
static void add_user(const char *name, uint32_t rights, const char *prefix)
{
    change(ROLES_USER_ADD, name, 0, "");
    change(ROLES_ROLE_ADD, name, 0, "");
    change(ROLES_USER_GRANT, name, 0, "");
    change(ROLES_ROLE_GRANT, name, RIGHT_READ | RIGHT_WRITE, "{");
    change(ROLES_ROLE_GRANT, name, rights, prefix);
}

static int setup(void **state)
{
    (void)state;
    roles_init(&roles);
    add_user("alice", RIGHT_READ, "a/");
    add_user("bob", RIGHT_READ, "b/");
    add_user("reader", RIGHT_READ, "");
    add_user("writer", RIGHT_WRITE, "");
    add_user("all", RIGHT_READ | RIGHT_WRITE, "");
    add_user(JOB_WORKER_ROLE, RIGHT_READ, "a/");
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    roles_deinit(&roles);
    return 0;
}

static bool permits(const char *user, struct claim claim)
{
    char why[256];
    return job_access_permits(&roles, roles_find_user(&roles, user), &claim, why, sizeof(why));
}

static bool may(const char *user, enum right right, const char *key)
{
    return permits(
        user, (struct claim){.right = right, .is_key = true, .range.prefix = bytes_of_string(key)});
}

static bool alice_may_scan(const char *prefix, const char *after, const char *before)
{
    return permits("alice",
                   (struct claim){.right = RIGHT_READ,
                                  .range = {bytes_of_string(prefix), bytes_of_string(after),
                                            bytes_of_string(before)}});
}

static void test_job_keys_of_another_user_are_denied(void **state)
{
    (void)state;
    const char *keys[] = {JOB_TAG "log/" ID "/map", JOB_TAG "ended/" ID,
                          JOB_FILE_PREFIX ID ":program}/0"};
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        assert_true(may("alice", RIGHT_WRITE, keys[i]));
        assert_true(may("all", RIGHT_WRITE, keys[i]));
        assert_true(may(JOB_WORKER_ROLE, RIGHT_WRITE, keys[i]));
        assert_true(may("reader", RIGHT_READ, keys[i]));
        assert_false(may("reader", RIGHT_WRITE, keys[i]));
        assert_false(may("writer", RIGHT_WRITE, keys[i]));
        assert_false(may("bob", RIGHT_READ, keys[i]));
        assert_false(may("bob", RIGHT_WRITE, keys[i]));
    }
    struct claim listing = {.right = RIGHT_READ, .range.prefix = bytes_of_string(JOB_TAG "job/")};
    assert_false(permits("bob", listing));
    listing.keys_only = true;
    assert_true(permits("bob", listing));
    assert_false(may("bob", RIGHT_READ, JOB_TAG "job/" ID));
    assert_false(may("bob", RIGHT_WRITE, JOB_TAG "job/" ID));
    assert_false(may("alice", RIGHT_WRITE, JOB_TAG "done/" ID "/map/00000000"));
}

static void test_job_without_an_owner_needs_all_permissions(void **state)
{
    (void)state;
    assert_true(may("all", RIGHT_WRITE, JOB_TAG "job/" SERIAL));
    assert_false(may("alice", RIGHT_WRITE, JOB_TAG "job/" SERIAL));
    assert_false(may("alice", RIGHT_WRITE, JOB_TAG "todo/" SERIAL "/" ALICE_TAG));
}

static void test_range_that_may_include_other_jobs_is_denied(void **state)
{
    (void)state;
    assert_true(alice_may_scan(JOB_TAG "log/" ID, "", ""));
    assert_false(alice_may_scan(JOB_TAG "log/" SERIAL, "", ""));
    assert_true(alice_may_scan("", JOB_TAG "log/" ID "/a", JOB_TAG "log/" ID "0"));
    assert_false(alice_may_scan("", JOB_TAG "log/" SERIAL, JOB_TAG "log/" ID "0"));
    assert_true(alice_may_scan("", JOB_TAG "live/1", JOB_TAG "live0"));
    assert_false(alice_may_scan("", JOB_TAG "job/1", JOB_TAG "log0"));
    assert_false(alice_may_scan("{", "", ""));
    assert_false(alice_may_scan("", "{a", "{z"));
    assert_false(alice_may_scan("", JOB_TAG "log/" ID, "{z"));
    assert_true(alice_may_scan("", "{a", JOB_OWN_PREFIX));
    assert_true(alice_may_scan("{", "{n", ""));
    assert_true(alice_may_scan("{user}", "", ""));
    assert_true(may("alice", RIGHT_WRITE, "{map"));
}

static void test_query_follows_the_permissions_of_the_owner(void **state)
{
    (void)state;
    assert_true(may("all", RIGHT_READ, JOB_QUERY_PREFIX ID "/read/alice a/x y"));
    assert_true(may("alice", RIGHT_READ, JOB_QUERY_PREFIX ID "/submit/alice "));
    assert_false(may("bob", RIGHT_READ, JOB_QUERY_PREFIX ID "/read/alice a/"));
    const char *denied[] = {"/read/alice a",  "/read/alice ",    "/write/alice a/", "/read/all a/",
                            "/submit/alice ", "/other/alice a/", "/run/",           ""};
    for (size_t i = 0; i < sizeof(denied) / sizeof(denied[0]); i++) {
        char key[128];
        (void)snprintf(key, sizeof(key), JOB_QUERY_PREFIX ID "%s", denied[i]);
        assert_false(may("all", RIGHT_READ, key));
    }
    assert_true(may("all", RIGHT_READ, JOB_QUERY_PREFIX ID "/run/alice "));
    change(ROLES_ROLE_REVOKE, "alice", RIGHT_WRITE, "{");
    assert_false(may("all", RIGHT_READ, JOB_QUERY_PREFIX ID "/run/alice "));
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_job_keys_of_another_user_are_denied),
        TEST(test_job_without_an_owner_needs_all_permissions),
        TEST(test_range_that_may_include_other_jobs_is_denied),
        TEST(test_query_follows_the_permissions_of_the_owner),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
