/* The overlay finds exactly the rows of its batch, while batches grow and shrink. */
#include "unit/base/vfs_test.h"

#include "shardkv/machine/overlay.h"

enum { KEY_COUNT = 20000 };

static uint32_t numbers[KEY_COUNT];

static struct bytes key_of(uint32_t number)
{
    numbers[number] = number;
    return bytes_of(&numbers[number], sizeof(numbers[number]));
}

static void run_batch(struct overlay *overlay, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        assert_null(overlay_find(overlay, 1, key_of(i)));
        overlay_row_set(overlay_row_of(overlay, 1, key_of(i)), BYTES_EMPTY, i + 1);
    }
    assert_int_equal(overlay->count, count);
    for (uint32_t i = 0; i < KEY_COUNT; i++) {
        const struct overlay_row *row = overlay_find(overlay, 1, key_of(i));
        assert_int_equal(row != NULL ? row->version : 0, i < count ? i + 1 : 0);
    }
    overlay_clear(overlay);
}

static void test_overlay_batches_of_any_size_find_their_own_rows(void **state)
{
    (void)state;
    static const uint32_t counts[] = {1, 16, 17, 256, 257, 3, 5000, 0, 5, 600, KEY_COUNT, 2, 40};
    struct overlay overlay;
    overlay_init(&overlay);
    for (size_t i = 0; i < sizeof(counts) / sizeof(counts[0]); i++) {
        run_batch(&overlay, counts[i]);
    }
    overlay_deinit(&overlay);
}

static void test_overlay_small_batch_after_a_large_one_uses_few_slots(void **state)
{
    (void)state;
    struct overlay overlay;
    overlay_init(&overlay);
    run_batch(&overlay, 10000);
    run_batch(&overlay, 5);
    assert_in_range(overlay.slot_count, 10, 64);
    overlay_deinit(&overlay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_overlay_batches_of_any_size_find_their_own_rows),
        cmocka_unit_test(test_overlay_small_batch_after_a_large_one_uses_few_slots),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
