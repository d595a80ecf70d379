/* The lock record, which clients in other languages also read and write. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/lock/record.h"

#define OWNER "0123456789abcdef0123456789abcdef"

static void test_record_with_any_value_round_trips(void **state)
{
    (void)state;
    const char text[] = OWNER " 18446744073709551615  1\0\xff";
    const struct bytes stored = bytes_of(text, sizeof(text) - 1);
    struct lock_record record;
    assert_true(lock_record_decode(stored, &record));
    assert_int_equal(record.token, UINT64_MAX);
    assert_true(bytes_equal(record.value, bytes_of(" 1\0\xff", 4)));
    struct buf encoded = {0};
    lock_record_encode(&record, &encoded);
    assert_true(bytes_equal(buf_view(&encoded), stored));
    buf_deinit(&encoded);
}

static void test_record_with_other_data_is_refused(void **state)
{
    (void)state;
    struct lock_record record;
    const struct bytes shortest = bytes_of_string(OWNER " 0 ");
    for (size_t size = 0; size <= shortest.size; size++) {
        assert_int_equal(lock_record_decode(bytes_of(shortest.data, size), &record),
                         size == shortest.size);
    }
    const char *const others[] = {OWNER "  v",
                                  OWNER " -1 ",
                                  OWNER " 1x ",
                                  OWNER "0 1 ",
                                  OWNER " 18446744073709551616 ",
                                  "0123456789abcdef0123456789abcdeg 1 "};
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]); i++) {
        assert_false(lock_record_decode(bytes_of_string(others[i]), &record));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_record_with_any_value_round_trips),
        cmocka_unit_test(test_record_with_other_data_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
