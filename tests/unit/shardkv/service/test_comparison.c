/* Whose word is enough: the judgement over what the replicas of a group count. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "support/keywords.h"
#include "shardkv/service/checksum/comparison.h"

#include <string.h>

/* A letter a replica, the first is the one that asks: A, B, C: rows that are the same for the same
 * letter; a, b, c: a learner's; ?: has not answered; !: is not there; +: is still counting; -: has no
 * such mark. */
static struct group_sums group_of(const char *letters)
{
    struct group_sums group = {0};
    for (const char *at = letters; *at != '\0'; at++) {
        struct replica_sums *replica = &group.replicas[group.count++];
        bool learner = *at >= 'a' && *at <= 'c';
        char rows = learner ? (char)(*at - 'a' + 'A') : *at;
        *replica =
            (struct replica_sums){.id = group.count, .voter = !learner, .answered = *at != '?'};
        group.voter_count += !learner;
        replica->error = rows == '!'   ? ERR_UNAVAILABLE
                         : rows == '+' ? ERR_BUSY
                         : rows == '-' ? ERR_NOT_FOUND
                                       : 0;
        if (replica->answered && replica->error == 0) {
            replica->sums = (struct kv_sums){.rows = 5, .bytes = 50, .checksum = (uint64_t)rows};
        }
    }
    return group;
}

static void expect(const char *letters, enum sums_verdict verdict)
{
    struct group_sums group = group_of(letters);
    if (group_sums_judge(&group) != verdict) {
        fail_msg("%s: %d, not %d", letters, (int)group_sums_judge(&group), (int)verdict);
    }
}

static void test_comparison_one_other_replica_is_enough(void **state)
{
    (void)state;
    expect("A??", SUMS_WAIT);
    expect("AA?", SUMS_CONFIRMED);
    expect("A?A", SUMS_CONFIRMED);
    expect("AA!", SUMS_CONFIRMED);
    expect("AAB", SUMS_CONFIRMED);
    expect("Aa?", SUMS_CONFIRMED); /* a learner has a disk of its own, too */
    expect("A!!", SUMS_OPEN);      /* never on the word of one disk */
    expect("A+!", SUMS_OPEN);
    expect("?AA", SUMS_WAIT); /* nothing is judged before it is there */
}

static void test_comparison_majority_refutes_one(void **state)
{
    (void)state;
    expect("ABB", SUMS_REFUTED);
    expect("AB?", SUMS_WAIT);
    expect("AB!", SUMS_OPEN); /* one against one: nobody can tell who is wrong */
    expect("AB", SUMS_OPEN);
    expect("ABbb", SUMS_OPEN); /* learners are no majority */
    expect("ABBB?", SUMS_REFUTED);
    expect("AABBB", SUMS_REFUTED);
    expect("ABC", SUMS_OPEN);
}

static void test_comparison_group_of_one_has_nobody_to_ask(void **state)
{
    (void)state;
    expect("A", SUMS_CONFIRMED);
    expect("!", SUMS_OPEN);
}

/* Of a hold: its reader begins anew, instead of asking until his time is over. */
static void test_comparison_is_lost_when_nobody_can_count_it_any_more(void **state)
{
    (void)state;
    const char *lost[] = {"A--", "A-!", "AB-"};
    const char *not_lost[] = {"A!!", "A-+", "A-?", "AB!"};
    for (size_t i = 0; i < sizeof(lost) / sizeof(lost[0]); i++) {
        struct group_sums group = group_of(lost[i]);
        assert_true(group_sums_lost(&group));
    }
    for (size_t i = 0; i < sizeof(not_lost) / sizeof(not_lost[0]); i++) {
        struct group_sums group = group_of(not_lost[i]);
        assert_false(group_sums_lost(&group));
    }
}

static void test_comparison_says_who_is_missing(void **state)
{
    (void)state;
    char text[256];
    struct group_sums group = group_of("AB!");
    group_sums_describe(&group, text, sizeof(text));
    assert_keywords(text, "replica 2: has different rows & replica 3:");
    char small[8];
    group_sums_describe(&group, small, sizeof(small));
    assert_string_equal(small, "replica");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_comparison_one_other_replica_is_enough),
        cmocka_unit_test(test_comparison_majority_refutes_one),
        cmocka_unit_test(test_comparison_group_of_one_has_nobody_to_ask),
        cmocka_unit_test(test_comparison_is_lost_when_nobody_can_count_it_any_more),
        cmocka_unit_test(test_comparison_says_who_is_missing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
