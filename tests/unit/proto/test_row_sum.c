/* A row's sum, for ever: backups keep it, and programs of different versions compare it. The values were computed when the
 * first release that has them was built; sizes are around those at which the hash is made in another way. */
#include "unit/proto/proto_test.h"

#include "proto/row_sum.h"

struct vector {
    size_t value_size;
    uint64_t sum;
};

static const struct vector vectors[] = {
    {0, 0xe2c4dcb653bc435e},    {1, 0xb79978f8c678b1ff},    {300, 0xb46a962d9265b899},
    {4093, 0x5950ee0f60611133}, {4094, 0xe584a557d298bf51}, {4095, 0x92408fc21c3bba8a},
    {4096, 0x69826a5ec35cf909}, {9000, 0x16d8757d158c6cc2},
};

static void test_row_sum_pinned_rows_never_change(void **state)
{
    (void)state;
    static uint8_t bytes[9000];
    for (size_t i = 0; i < sizeof(bytes); i++) {
        bytes[i] = (uint8_t)(i * 7);
    }
    for (size_t i = 0; i < sizeof(vectors) / sizeof(vectors[0]); i++) {
        struct bytes value = bytes_of(bytes, vectors[i].value_size);
        assert_int_equal(row_sum(bytes_of_string("key"), 300, value), vectors[i].sum);
    }
    assert_int_equal(row_sum(bytes_of(bytes, 4096), 1, bytes_of_string("v")), 0xc6acfa18490cc18f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_row_sum_pinned_rows_never_change),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
