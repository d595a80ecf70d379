#include "support/base_test.h"

#include "gateway/redis/import/stale_keys.h"
#include "gateway/redis/server/command_table.h"

static struct stale_keys stale;
static struct import_batch batch;

#define ADD_UNIT(stream_offset, ...)                                                               \
    do {                                                                                           \
        BATCH_PUT(&batch.commands, 0, __VA_ARGS__);                                                \
        ARRAY_PUSH(&batch.units, (struct batch_unit){batch.commands.size, stream_offset, 0});      \
    } while (0)

static int reset(void **state)
{
    (void)state;
    key_set_clear(&stale.set);
    buf_deinit(&batch.commands);
    ARRAY_DEINIT(&batch.units);
    stale = (struct stale_keys){0};
    return 0;
}

static bool is_stale(uint32_t db, struct bytes key)
{
    return key_set_find(&stale.set, db, key) != NULL;
}

static void test_add_drops_the_later_uses_and_spreads_only_to_written_keys(void **state)
{
    (void)state;
    ADD_UNIT(1, WORD("SUNIONSTORE"), WORD("a"), WORD("input"));
    ADD_UNIT(2, WORD("SADD"), WORD("input"), WORD("1"));
    ADD_UNIT(3, WORD("COPY"), WORD("a"), WORD("b"), WORD("DB"), WORD("2"));
    size_t kept_size = batch.units.items[1].end - batch.units.items[0].end;
    assert_true(stale_keys_add(&stale, &batch, 0, STALE_WHOLE_UNIT));
    assert_int_equal(stale.set.count, 2);
    assert_true(is_stale(0, WORD("a")));
    assert_true(is_stale(2, WORD("b")));
    assert_int_equal(batch.units.items[0].end, 0);
    assert_int_equal(batch.units.items[2].end, kept_size);
    struct reader reader = reader_of(buf_view(&batch.commands));
    assert_true(bytes_equal(batch_next(&reader).words[0], WORD("SADD")));
    assert_false(stale_keys_add(&stale, &batch, 0, STALE_WHOLE_UNIT));
}

static void test_filter_keeps_a_copy_only_if_it_has_every_dropped_write(void **state)
{
    (void)state;
    stale = (struct stale_keys){.is_copied = true, .last_offset = 20};
    key_set_add(&stale.set, 0, WORD("a"))->offset = 10;
    ADD_UNIT(10, WORD("INCR"), WORD("a"));
    ADD_UNIT(15, WORD("INCR"), WORD("other"));
    stale_keys_filter(&stale, &batch, 0);
    assert_true(stale.is_copied);
    ADD_UNIT(16, WORD("INCR"), WORD("a"));
    stale_keys_filter(&stale, &batch, 2);
    assert_false(stale.is_copied);
    assert_false(stale.needs_snapshot);
    ADD_UNIT(17, WORD("SWAPDB"), WORD("0"), WORD("1"));
    stale_keys_filter(&stale, &batch, 3);
    assert_true(stale.needs_snapshot);
}

int main(void)
{
    commands_register(redis_command_groups);
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_add_drops_the_later_uses_and_spreads_only_to_written_keys,
                                  reset),
        cmocka_unit_test_teardown(test_filter_keeps_a_copy_only_if_it_has_every_dropped_write,
                                  reset),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
