/* The limits of valid UTF-8. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/text/utf8.h"

static void test_utf8_characters_at_each_boundary_round_trip(void **state)
{
    (void)state;
    static const struct {
        uint32_t code;
        size_t size;
    } characters[] = {{0, 1},      {0x7f, 1},   {0x80, 2},   {0x7ff, 2},   {0x800, 3},
                      {0xd7ff, 3}, {0xe000, 3}, {0xffff, 3}, {0x10000, 4}, {0x10ffff, 4}};
    assert_true(utf8_is_valid(BYTES_EMPTY));
    for (size_t i = 0; i < sizeof(characters) / sizeof(characters[0]); i++) {
        struct buf text = {0};
        uint32_t code = 0;
        utf8_append(&text, characters[i].code);
        assert_true(utf8_is_valid(buf_view(&text)));
        assert_int_equal(utf8_decode(buf_view(&text), &code), characters[i].size);
        assert_int_equal(code, characters[i].code);
        buf_deinit(&text);
    }
}

static void test_utf8_malformed_sequences_are_refused(void **state)
{
    (void)state;
    static const char *const malformed[] = {
        "\x80",         "\xc3",         "\xe2\x82",         "\xc3(",           "\xc0\x80",
        "\xe0\x9f\xbf", "\xed\xa0\x80", "\xf0\x8f\xbf\xbf", "\xf4\x90\x80\x80"};
    for (size_t i = 0; i < sizeof(malformed) / sizeof(malformed[0]); i++) {
        uint32_t code = 0;
        assert_false(utf8_is_valid(bytes_of_string(malformed[i])));
        assert_int_equal(utf8_decode(bytes_of_string(malformed[i]), &code), 0);
    }
}

static void test_utf8_appending_a_surrogate_makes_the_text_invalid(void **state)
{
    (void)state;
    struct buf text = {0};
    utf8_append(&text, 0xd800);
    assert_false(utf8_is_valid(buf_view(&text)));
    buf_deinit(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_utf8_characters_at_each_boundary_round_trip),
        cmocka_unit_test(test_utf8_malformed_sequences_are_refused),
        cmocka_unit_test(test_utf8_appending_a_surrogate_makes_the_text_invalid),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
