/* The order in which a fair queue serves accounts. */
#include "support/base_test.h"

#include "base/limits/fair_queue.h"

static void test_fair_queue_newcomer_passes_a_backlog(void **state)
{
    (void)state;
    struct fair_queue queue = {0};
    struct fair_item backlog[] = {{.account = 1}, {.account = 1}, {.account = 1}};
    struct fair_item newcomer = {.account = 2};
    for (size_t i = 0; i < 3; i++) {
        fair_queue_push(&queue, &backlog[i]);
    }
    assert_ptr_equal(fair_queue_pop(&queue), &backlog[0]);
    fair_queue_push(&queue, &newcomer);
    fair_queue_remove(&queue, &backlog[1]);
    assert_ptr_equal(fair_queue_pop(&queue), &newcomer);
    assert_ptr_equal(fair_queue_pop(&queue), &backlog[2]);
    assert_null(fair_queue_pop(&queue));
}

/* Each item costs its account's number. Returns how often `wanted` was served. */
static size_t serve(struct fair_queue *queue, size_t count, const struct fair_item *wanted)
{
    size_t served = 0;
    for (size_t i = 0; i < count; i++) {
        struct fair_item *item = fair_queue_pop(queue);
        fair_queue_bill(queue, item->account, item->account);
        fair_queue_push(queue, item);
        served += item == wanted;
    }
    return served;
}

static void test_fair_queue_shares_cost_without_credit_for_idleness(void **state)
{
    (void)state;
    struct fair_queue queue = {0};
    struct fair_item slow = {.account = 9000};
    struct fair_item quick = {.account = 1000};
    fair_queue_push(&queue, &slow);
    assert_int_equal(serve(&queue, 1000, &slow), 1000);
    fair_queue_push(&queue, &quick);
    assert_in_range(serve(&queue, 1000, &slow), 99, 101);
    fair_queue_deinit(&queue);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_fair_queue_newcomer_passes_a_backlog),
        cmocka_unit_test(test_fair_queue_shares_cost_without_credit_for_idleness),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
