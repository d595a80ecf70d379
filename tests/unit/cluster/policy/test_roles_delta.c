/* Local changes, their deltas, excerpts, and the limits on the number of entries. */
#include "support/base_test.h"

#include "base/rng.h"
#include "cluster/policy/roles/delta.h"
#include "cluster/policy/user_names.h"

#include <stdio.h>
#include <string.h>

static char why[256];

static void assert_same(const struct roles *a, const struct roles *b)
{
    struct buf first = {0};
    struct buf second = {0};
    roles_encode(a, &first);
    roles_encode(b, &second);
    assert_int_equal(first.size, second.size);
    assert_memory_equal(first.data, second.data, first.size);
    assert_int_equal(a->entry_bytes, roles_count_entry_bytes(b));
    assert_true(roles_bound_bytes(a, a->entry_bytes) >= first.size);
    buf_deinit(&first);
    buf_deinit(&second);
}

static struct roles_change named(enum roles_change_kind kind, const char *name)
{
    struct roles_change change = {.kind = kind, .by = "u0"};
    bool is_role = kind == ROLES_ROLE_ADD;
    (void)snprintf(is_role ? change.role : change.user, sizeof(change.user), "%s", name);
    return change;
}

static void add(struct roles *roles, enum roles_change_kind kind, const char *name)
{
    const struct roles_change change = named(kind, name);
    assert_int_equal(roles_change(roles, &change, why, sizeof(why)), 0);
}

static struct roles_change random_change(struct rng *rng, uint64_t at_ms)
{
    static const enum roles_change_kind KINDS[] = {
        ROLES_USER_ADD,   ROLES_USER_CREATE, ROLES_USER_DELETE,  ROLES_USER_TOKEN,
        ROLES_USER_GRANT, ROLES_USER_REVOKE, ROLES_USER_ROTATE,  ROLES_USER_TOKEN_TTL,
        ROLES_ROLE_ADD,   ROLES_ROLE_GRANT,  ROLES_ROLE_REVOKE,  ROLES_ROLE_DELETE,
        ROLES_QUOTA_SET,  ROLES_ENABLE,      ROLES_QUOTA_REMOVE, ROLES_DISABLE};
    static const char *const USERS[] = {"", "u0", "u1", "u2", "u3"};
    static const char *const ROLES[] = {"", "admin", "node", "r0", "r1"};
    static const uint8_t TOKEN[ROLES_TOKEN_BYTES] = {1};
    struct roles_change change = {.kind = KINDS[rng_below(rng, sizeof(KINDS) / sizeof(KINDS[0]))],
                                  .at_ms = at_ms};
    change.rights = (uint32_t)rng_below(rng, 4);
    change.prefix = bytes_of("ab", rng_below(rng, 3));
    change.token = bytes_of(TOKEN, rng_below(rng, 2) * sizeof(TOKEN));
    change.bytes = rng_below(rng, 3);
    change.ttl_ms = rng_below(rng, 2) * 50;
    change.keep_old_ms = 20;
    change.rotation = (enum roles_rotation)rng_below(rng, 4);
    change.foundation = 7;
    (void)snprintf(change.user, sizeof(change.user), "%s", USERS[rng_below(rng, 5)]);
    (void)snprintf(change.role, sizeof(change.role), "%s", ROLES[rng_below(rng, 5)]);
    (void)snprintf(change.by, sizeof(change.by), "%s", USERS[1 + rng_below(rng, 2)]);
    return change;
}

static void test_local_change_and_its_delta_equal_the_change_of_a_copy(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < 10; seed++) {
        struct rng rng;
        struct roles model = {0};
        struct roles roles = {0};
        struct roles replica = {0};
        struct roles_history history = {0};
        rng_init(&rng, seed);
        if (seed % 2 == 1) {
            hosts_add_address(&model.hosts, "db:1", 1);
            hosts_add_address(&roles.hosts, "db:1", 1);
        }
        for (uint64_t i = 0; i < 2000; i++) {
            const struct roles_change change = random_change(&rng, 1000 + i);
            uint64_t version = roles.version;
            bool is_local = roles_change_is_local(&roles, &change);
            int error = roles_change(&roles, &change, why, sizeof(why));
            assert_int_equal(error, roles_change_v0_4(&model, &change, why, sizeof(why)));
            assert_same(&roles, &model);
            if (error == 0 && is_local) {
                roles_history_record(&history, version, &roles, &change);
                const struct roles_span span = {replica.version, roles.version};
                roles_deltas_apply(&replica, roles_history_find(&history, span), NULL);
                assert_same(&replica, &model);
            } else if (error == 0) {
                roles_deinit(&replica);
                roles_copy(&replica, &roles);
            }
        }
        roles_history_clear(&history);
        roles_deinit(&model);
        roles_deinit(&roles);
        roles_deinit(&replica);
    }
}

static void check_limits(enum roles_change_kind kind, int max_v0_4, int max)
{
    struct roles roles = {0};
    struct roles copy;
    char name[16];
    const struct roles_change more = named(kind, "z");
    for (int i = 0; i < max; i++) {
        if (i == max_v0_4) {
            assert_true(roles_fit_v0_4(&roles));
            assert_int_equal(roles_change_v0_4(&roles, &more, why, sizeof(why)), ERR_TABLE_FULL);
            assert_non_null(strstr(why, "upgrade finish"));
        }
        (void)snprintf(name, sizeof(name), "n%05d", i);
        add(&roles, kind, name);
        assert_int_equal(roles_fit_v0_4(&roles), i < max_v0_4);
    }
    assert_int_equal(roles_change(&roles, &more, why, sizeof(why)), ERR_TABLE_FULL);
    assert_non_null(strstr(why, "limit of 16384"));
    roles_copy(&copy, &roles);
    assert_same(&copy, &roles);

    struct buf saved = {0};
    roles_encode(&roles, &saved);
    roles_deinit(&copy);
    const struct roles_change restore = {.kind = ROLES_RESTORE, .state = buf_view(&saved)};
    assert_int_equal(roles_change_v0_4(&copy, &restore, why, sizeof(why)), ERR_INVALID);
    assert_int_equal(roles_change(&copy, &restore, why, sizeof(why)), 0);
    assert_int_equal(copy.user_count + copy.role_count, max);
    buf_deinit(&saved);
    roles_deinit(&copy);
    roles_deinit(&roles);
}

static void test_higher_limits_do_not_apply_to_the_command_of_0_4(void **state)
{
    (void)state;
    check_limits(ROLES_USER_ADD, ROLES_USERS_MAX_V0_4, ROLES_USERS_MAX);
    check_limits(ROLES_ROLE_ADD, ROLES_ROLES_MAX_V0_4, ROLES_ROLES_MAX);
}

static void test_local_change_keeps_the_size_limit(void **state)
{
    (void)state;
    static const uint8_t TOKEN[ROLES_TOKEN_BYTES] = {1};
    struct roles roles = {0};
    struct buf bytes = {0};
    struct roles_change change = {.kind = ROLES_USER_ADD, .token = bytes_of(TOKEN, sizeof(TOKEN))};
    int error = 0;
    for (int i = 0; error == 0; i++) {
        (void)snprintf(change.user, sizeof(change.user), "%0255d", i);
        error = roles_change(&roles, &change, why, sizeof(why));
    }
    assert_non_null(strstr(why, "size limit"));
    roles_encode(&roles, &bytes);
    assert_in_range(bytes.size, ROLES_BYTES_MAX - ROLES_BYTES_MAX / 20, ROLES_BYTES_MAX);
    buf_deinit(&bytes);
    roles_deinit(&roles);
}

static void test_history_forgets_only_its_oldest_deltas(void **state)
{
    (void)state;
    struct roles roles = {0};
    struct roles replica = {0};
    struct roles_history history = {0};
    char name[128];
    for (int i = 0; i < 3000; i++) {
        (void)snprintf(name, sizeof(name), "%0100d", i);
        const struct roles_change change = named(ROLES_USER_ADD, name);
        add(&roles, ROLES_USER_ADD, name);
        roles_history_record(&history, roles.version - 1, &roles, &change);
        if (i % 100 == 99) {
            const struct roles_span span = {replica.version, roles.version};
            roles_deltas_apply(&replica, roles_history_find(&history, span), NULL);
        }
    }
    assert_same(&replica, &roles);
    assert_int_equal(roles_history_find(&history, (struct roles_span){1, roles.version}).size, 0);
    roles_history_clear(&history);
    roles_deinit(&replica);
    roles_deinit(&roles);
}

static void test_excerpt_has_only_the_named_entries(void **state)
{
    (void)state;
    static const char *const NAMES[] = {"an", "ann.1", "anna", "ann~00000001", "ann:read", "bob"};
    struct roles roles = {0};
    struct roles excerpt;
    for (size_t i = 0; i < sizeof(NAMES) / sizeof(NAMES[0]); i++) {
        add(&roles, ROLES_USER_ADD, NAMES[i]);
        add(&roles, ROLES_ROLE_ADD, NAMES[i]);
    }
    struct buf request = {0};
    struct roles_filter filter = roles_filter_of("ann", "ann");
    struct msg_query_roles_request message = {};
    assert_false(roles_filter_of_request(&message, &(struct roles_filter){0}));
    roles_filter_to_request(&filter, &message);
    msg_query_roles_request_encode(&message, &request);
    assert_int_equal(msg_query_roles_request_decode(buf_view(&request), &message), 0);
    assert_true(roles_filter_of_request(&message, &filter));
    roles_excerpt(&roles, &filter, &excerpt);
    assert_int_equal(excerpt.version, roles.version);
    assert_int_equal(excerpt.user_count, 2);
    assert_string_equal(user_names_find(&excerpt, "ann")->name, "ann~00000001");
    assert_int_equal(excerpt.role_count, 1);
    assert_string_equal(excerpt.roles[0].name, "ann:read");
    buf_deinit(&request);
    roles_deinit(&excerpt);
    roles_deinit(&roles);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_local_change_and_its_delta_equal_the_change_of_a_copy),
        cmocka_unit_test(test_higher_limits_do_not_apply_to_the_command_of_0_4),
        cmocka_unit_test(test_local_change_keeps_the_size_limit),
        cmocka_unit_test(test_history_forgets_only_its_oldest_deltas),
        cmocka_unit_test(test_excerpt_has_only_the_named_entries),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
