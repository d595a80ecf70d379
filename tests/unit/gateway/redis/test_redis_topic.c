#include "support/base_test.h"

#include "base/rng.h"
#include "gateway/redis/pubsub/topic.h"

static const char *const PATTERNS[] = {"*",   "?b",   "",   "a*",  "a?", "a[b]", "a\\b",
                                       "ab*", "ab?c", "ab", "abc", "b*", "ac*"};
enum { COUNT = sizeof(PATTERNS) / sizeof(*PATTERNS), RELATED_COUNT = 10 }; /* to "ab" */

static struct topic pattern_at(size_t index)
{
    return (struct topic){TOPIC_PATTERN, bytes_of_string(PATTERNS[index])};
}

static void search_during_changes(struct rng *rng, struct topic_table *table)
{
    int returned[COUNT] = {0};
    bool changed[COUNT] = {0};
    struct pattern_search search;
    pattern_search_init(&search, table, bytes_of_string("ab"));
    for (const struct topic_tally *found; (found = pattern_search_next(&search)) != NULL;) {
        returned[found->count - 1]++;
        size_t index = rng_below(rng, COUNT);
        int64_t count = topic_tally_get(table, pattern_at(index));
        topic_tally_add(table, pattern_at(index), count > 0 ? -count : (int64_t)index + 1);
        changed[index] = true;
    }
    pattern_search_deinit(&search);
    for (size_t i = 0; i < COUNT; i++) {
        assert_in_range(returned[i], i < RELATED_COUNT && !changed[i], i < RELATED_COUNT);
    }
}

static void test_search_during_changes_returns_lasting_patterns_once(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 1);
    struct pattern_index index = {0};
    struct topic_table table = {.index = &index};
    for (int round = 0; round < 2000; round++) {
        for (size_t i = 0; i < COUNT; i++) {
            topic_tally_add(&table, pattern_at(i), (int64_t)i + 1);
        }
        struct pattern_search suspended;
        pattern_search_init(&suspended, &table, bytes_of_string("ab"));
        assert_non_null(pattern_search_next(&suspended));
        search_during_changes(&rng, &table);
        topic_table_clear(&table);
        assert_null(pattern_search_next(&suspended));
        pattern_search_deinit(&suspended);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_search_during_changes_returns_lasting_patterns_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
