#include "support/base_test.h"

#include "gateway/etcd/server/roster.h"

#include <string.h>

#define MEMBER(name, age_s, silent_s)                                                              \
    {                                                                                              \
        .url = (name), .age_ms = UINT64_C(1000) * (age_s),                                         \
        .silent_ms = UINT64_C(1000) * (silent_s)                                                   \
    }
#define ASSERT_LISTED(expected, ...)                                                               \
    do {                                                                                           \
        struct roster_member members[] = {__VA_ARGS__};                                            \
        assert_string_equal(listed(members, sizeof(members) / sizeof(members[0])), expected);      \
    } while (0)

/* Each name is one letter. */
static const char *listed(struct roster_member *members, size_t count)
{
    static char names[27];
    size_t size = 0;
    roster_select(members, count);
    for (int letter = 'a'; letter <= 'z'; letter++) {
        for (size_t i = 0; i < count; i++) {
            if (members[i].is_listed && members[i].url[0] == letter) {
                names[size++] = (char)letter;
            }
        }
    }
    names[size] = '\0';
    return names;
}

static void test_roster_with_gateways_down_keeps_them(void **state)
{
    (void)state;
    ASSERT_LISTED("abc", MEMBER("a", 90000, 80000), MEMBER("b", 85000, 70), MEMBER("c", 84000, 3));
    /* It failed just after all three had started. */
    ASSERT_LISTED("abc", MEMBER("a", 100, 100), MEMBER("b", 95, 5), MEMBER("c", 80, 5));
}

static void test_roster_with_a_new_address_drops_one_gateway(void **state)
{
    (void)state;
    ASSERT_LISTED("bcd", MEMBER("a", 9000, 500), MEMBER("b", 9000, 400), MEMBER("c", 9000, 1),
                  MEMBER("d", 10, 10));
    ASSERT_LISTED("ab", MEMBER("a", 9000, 5), MEMBER("b", 10, 10));
}

static void test_roster_after_rolling_updates_has_the_last_generation(void **state)
{
    (void)state;
    ASSERT_LISTED("ef", MEMBER("a", 9000, 990), MEMBER("b", 9000, 970), MEMBER("c", 1000, 190),
                  MEMBER("d", 980, 170), MEMBER("e", 200, 5), MEMBER("f", 180, 100));
}

static void test_roster_after_scaling_down_keeps_the_last_to_stop(void **state)
{
    (void)state;
    ASSERT_LISTED("abc", MEMBER("a", 9000, 1), MEMBER("b", 9000, 100), MEMBER("c", 9000, 200),
                  MEMBER("d", 9000, 300), MEMBER("e", 9000, 400));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_roster_with_gateways_down_keeps_them),
        cmocka_unit_test(test_roster_with_a_new_address_drops_one_gateway),
        cmocka_unit_test(test_roster_after_rolling_updates_has_the_last_generation),
        cmocka_unit_test(test_roster_after_scaling_down_keeps_the_last_to_stop),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
