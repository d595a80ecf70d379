/* Batches that the fill writer never offers to a shard, so that no cluster is needed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/restore/fill_writer.h"

enum { ROW_COUNT = 200 }; /* more than one turn of puts */

static void count_put(void *context, const struct input_row *row, bool maybe_written)
{
    size_t *count = context;
    assert_int_equal(row->key.data[0], (*count)++);
    assert_int_equal(row->ttl_ms, 5000);
    assert_false(maybe_written);
}

/* A TTL starts with its put, and a restore may not step the writer for a long time. */
static void test_restore_puts_rows_with_a_ttl_when_their_batch_is_sent(void **state)
{
    (void)state;
    const enum fill_mode modes[] = {FILL_ADD, FILL_OVERWRITE};
    for (size_t i = 0; i < sizeof(modes) / sizeof(modes[0]); i++) {
        const uint64_t owner = 1;
        size_t put_count = 0;
        struct fill_writer *writer =
            fill_writer_create(&(struct fill_writer_options){.hash_count = 1,
                                                             .owners = &owner,
                                                             .mode = modes[i],
                                                             .batch_bytes = FILL_BYTES_MAX,
                                                             .put = count_put,
                                                             .context = &put_count});
        for (size_t row = 0; row < ROW_COUNT; row++) {
            const uint8_t key = (uint8_t)row;
            fill_writer_add(writer, 0,
                            &(struct input_row){.key = bytes_of(&key, 1), .ttl_ms = 5000});
        }
        fill_writer_send(writer, 0);
        assert_int_equal(put_count, ROW_COUNT);
        assert_false(fill_writer_is_busy(writer, 0));
        fill_writer_destroy(writer);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_restore_puts_rows_with_a_ttl_when_their_batch_is_sent),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
