/* Retired names, and the users that have a deleted user's name. */
#include "support/base_test.h"

#include "cluster/policy/user_names.h"

#include <stdio.h>

static void add_user(struct roles *roles, const char *name)
{
    char why[256];
    struct roles_change change = {.kind = ROLES_USER_ADD};
    (void)snprintf(change.user, sizeof(change.user), "%s", name);
    assert_int_equal(roles_change(roles, &change, why, sizeof(why)), 0);
}

static void retire(struct roles *roles, const char *name)
{
    const struct certificate_id entry = user_names_entry(name);
    assert_int_equal(revocations_add(&roles->revoked, &entry), 0);
}

static void test_retired_name_is_free_only_for_a_host(void **state)
{
    (void)state;
    struct roles roles = {0};
    hosts_add_address(&roles.hosts, "d:7400", 1);
    retire(&roles, "ann");
    retire(&roles, "d");
    add_user(&roles, "bob"); /* encodes and decodes the entries */
    assert_true(user_names_is_free(&roles, "anna", ""));
    assert_true(user_names_is_free(&roles, "ann~0123abcd", ""));
    assert_true(user_names_is_free(&roles, "d", ROLES_NODE));
    assert_false(user_names_is_free(&roles, "d", ROLES_ADMIN));
    assert_false(user_names_is_free(&roles, "ann", ""));
    assert_false(user_names_is_free(&roles, "ann", ROLES_NODE));
    roles_deinit(&roles);
}

/* Entries are stored, so the hash must never change. */
static void test_entry_is_stable_and_revokes_no_certificate(void **state)
{
    (void)state;
    struct roles roles = {0};
    struct certificate_id id = user_names_entry("ann");
    assert_int_equal(load_u64(id.key_hash), UINT64_C(0x205d0920aa4ee4ac));
    retire(&roles, "ann");
    id.key_hash[CERTIFICATE_KEY_HASH_BYTES - 1] = 1;
    assert_false(revocations_contain(&roles.revoked, &id));
    roles_deinit(&roles);
}

static void test_full_list_retires_every_name_without_a_suffix(void **state)
{
    (void)state;
    struct roles roles = {0};
    char name[ROLES_NAME_BYTES_MAX];
    for (int i = 0; i < USER_NAMES_RETIRED_MAX; i++) {
        (void)snprintf(name, sizeof(name), "user%d", i);
        retire(&roles, name);
    }
    assert_false(user_names_needs_entry(&roles, "ann"));
    assert_false(user_names_is_free(&roles, "ann", ""));
    assert_true(user_names_add_suffix("ann", 1, name));
    assert_true(user_names_is_free(&roles, name, ""));
    roles_deinit(&roles);
}

static void test_stem_finds_only_an_unambiguous_user(void **state)
{
    (void)state;
    struct roles roles = {0};
    char name[ROLES_NAME_BYTES_MAX];
    assert_true(user_names_add_suffix("ann~0123abcd", 1, name));
    assert_string_equal(name, "ann~00000001");
    add_user(&roles, "ann~notahash");
    add_user(&roles, "ann.0123abcd");
    assert_null(user_names_find(&roles, "ann"));
    add_user(&roles, name);
    assert_string_equal(user_names_find(&roles, "ann")->name, name);
    assert_null(user_names_find(&roles, "ann~00000002"));
    add_user(&roles, "ann~00000002");
    assert_null(user_names_find(&roles, "ann"));
    add_user(&roles, "ann");
    assert_string_equal(user_names_find(&roles, "ann")->name, "ann");
    roles_deinit(&roles);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_retired_name_is_free_only_for_a_host),
        cmocka_unit_test(test_entry_is_stable_and_revokes_no_certificate),
        cmocka_unit_test(test_full_list_retires_every_name_without_a_suffix),
        cmocka_unit_test(test_stem_finds_only_an_unambiguous_user),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
