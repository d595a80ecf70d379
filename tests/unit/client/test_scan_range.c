/* Bounds, tags and cursors of scans, with keys that have bytes 0 and 255 at their ends. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/scan/scan_range.h"
#include "proto/limits.h"
#include "proto/shard_hash.h"
#include <string.h>

enum { SHARDS = 64 };

#define BYTES(text) text, sizeof(text) - 1
#define VIEW(text)  bytes_of(text, sizeof(text) - 1)

static struct scan_range make(const struct skv_scan_options *options)
{
    struct scan_range range;
    char why[SKV_ERROR_TEXT_BYTES] = "";
    assert_int_equal(scan_range_init(&range, options, why, sizeof(why)), 0);
    return range;
}

static bool is_in(const struct scan_range *range, struct bytes key)
{
    return !range->empty && bytes_compare(key, buf_view(&range->after)) > 0 &&
           (range->before.size == 0 || bytes_compare(key, buf_view(&range->before)) < 0);
}

/* All keys of up to three letters, and some of the longest: each is in the range iff the options say so. */
static void check_range(struct bytes prefix, struct bytes from, struct bytes to)
{
    static const uint8_t letters[] = {0, 1, 'a', 0xfe, 0xff};
    static uint8_t longest[KEY_BYTES_MAX];
    const struct skv_scan_options options = {.prefix = prefix.data,
                                             .prefix_size = prefix.size,
                                             .from = from.data,
                                             .from_size = from.size,
                                             .to = to.data,
                                             .to_size = to.size};
    struct scan_range range = make(&options);
    for (uint32_t i = 0; i < 5 * 5 * 5 * 4; i++) {
        longest[0] = letters[i % 5];
        longest[1] = letters[i / 5 % 5];
        longest[2] = letters[i / 25 % 5];
        memset(longest + 3, i % 2 == 0 ? 0xff : 0, sizeof(longest) - 3);
        size_t size = i / 125 == 3 ? sizeof(longest) : i / 125 + 1;
        struct bytes key = bytes_of(longest, size);
        bool wanted = bytes_has_prefix(key, prefix) && bytes_compare(key, from) >= 0 &&
                      (to.size == 0 || bytes_compare(key, to) < 0);
        assert_int_equal(is_in(&range, key), wanted);
    }
    scan_range_deinit(&range);
}

static void test_scan_range_holds_the_keys_that_its_bounds_name(void **state)
{
    (void)state;
    const struct bytes bounds[] = {
        {NULL, 0},        VIEW("\0"),    VIEW("\0\0"),      VIEW("a"),
        VIEW("a\0"),      VIEW("a\xff"), VIEW("\xff"),      VIEW("\xff\xff\xff"),
        VIEW("\xff\xfe"), VIEW("\1"),    VIEW("a\xff\xff"), VIEW("\xfe\xff"),
    };
    enum { COUNT = sizeof(bounds) / sizeof(bounds[0]) };
    for (size_t i = 0; i < COUNT * COUNT * COUNT; i++) {
        check_range(bounds[i % COUNT], bounds[i / COUNT % COUNT], bounds[i / COUNT / COUNT]);
    }
}

static void test_scan_range_knows_when_one_shard_has_all(void **state)
{
    (void)state;
    const struct skv_scan_options one[] = {
        {.tag = BYTES("user1")},
        {.prefix = BYTES("{user1}")},
        {.prefix = BYTES("mail{user1}in")},
        {.from = BYTES("{user1}3"), .to = BYTES("{user1}5")},
    };
    const struct skv_scan_options several[] = {
        {.size = 0},
        {.prefix = BYTES("{user1")},
        {.prefix = BYTES("user1")},
        {.prefix = BYTES("{}user1")}, /* no tag: all of the key is hashed */
        {.from = BYTES("{user1}")},
        {.from = BYTES("{user1}"), .to = BYTES("{user2}")},
    };
    uint32_t shard = SHARDS;
    for (size_t i = 0; i < sizeof(one) / sizeof(one[0]); i++) {
        struct scan_range range = make(&one[i]);
        assert_true(scan_range_one_shard(&range, SHARDS, &shard));
        assert_int_equal(shard, shard_of_key(VIEW("other{user1}key"), SHARDS));
        scan_range_deinit(&range);
    }
    for (size_t i = 0; i < sizeof(several) / sizeof(several[0]); i++) {
        struct scan_range range = make(&several[i]);
        assert_false(scan_range_one_shard(&range, SHARDS, &shard));
        scan_range_deinit(&range);
    }
}

static void test_scan_range_tag_is_that_of_the_whole_key(void **state)
{
    (void)state;
    struct scan_range range = make(&(struct skv_scan_options){.tag = BYTES("a")});
    assert_true(scan_range_has_tag(&range, VIEW("{a}")));
    assert_true(scan_range_has_tag(&range, VIEW("x{a}{b}")));
    assert_false(scan_range_has_tag(&range, VIEW("x{b}{a}")));
    assert_false(scan_range_has_tag(&range, VIEW("a"))); /* hashes alike, and has no tag */
    assert_false(scan_range_has_tag(&range, VIEW("{a")));
    assert_false(scan_range_has_tag(&range, VIEW("{aa}")));
    scan_range_deinit(&range);
}

static void test_scan_range_refuses_what_cannot_be_meant(void **state)
{
    (void)state;
    static uint8_t long_key[KEY_BYTES_MAX + 1];
    const struct {
        struct skv_scan_options options;
        int error;
        const char *word;
    } cases[] = {
        {{.prefix = long_key, .prefix_size = sizeof(long_key)}, ERR_TOO_LARGE, "4096"},
        {{.to = long_key, .to_size = sizeof(long_key)}, ERR_TOO_LARGE, "to has"},
        {{.from_size = 3}, ERR_INVALID, "from"},
        {{.tag = BYTES("a}")}, ERR_INVALID, "tag"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct scan_range range;
        char why[SKV_ERROR_TEXT_BYTES] = "";
        assert_int_equal(scan_range_init(&range, &cases[i].options, why, sizeof(why)),
                         cases[i].error);
        assert_non_null(strstr(why, cases[i].word));
        scan_range_deinit(&range);
    }
}

static void test_scan_cursor_is_of_one_range_and_whole(void **state)
{
    (void)state;
    struct scan_range range = make(&(struct skv_scan_options){.prefix = BYTES("a")});
    struct scan_range others[] = {
        make(&(struct skv_scan_options){.prefix = BYTES("a"), .backward = 1}),
        make(&(struct skv_scan_options){.prefix = BYTES("b")}),
        make(&(struct skv_scan_options){.prefix = BYTES("a"), .tag = BYTES("t")}),
        make(&(struct skv_scan_options){.prefix = BYTES("a"), .to = BYTES("ab")}),
    };
    const struct bytes keys[] = {{NULL, 0}, VIEW("a\0"), VIEW("a\xff\xff")};
    struct buf cursor = {0};
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        struct bytes last;
        scan_cursor_encode(&range, keys[i], &cursor);
        assert_int_equal(scan_cursor_decode(&range, buf_view(&cursor), &last), 0);
        assert_true(bytes_equal(last, keys[i]));
        for (size_t k = 0; k < sizeof(others) / sizeof(others[0]); k++) {
            assert_int_equal(scan_cursor_decode(&others[k], buf_view(&cursor), &last), ERR_INVALID);
        }
        for (size_t at = 0; at < cursor.size; at++) {
            assert_int_equal(scan_cursor_decode(&range, bytes_of(cursor.data, at), &last),
                             ERR_INVALID);
            cursor.data[at] ^= 0x10;
            assert_int_equal(scan_cursor_decode(&range, buf_view(&cursor), &last), ERR_INVALID);
            cursor.data[at] ^= 0x10;
        }
    }
    static uint8_t large[SKV_CURSOR_BYTES_MAX + 1] = {1};
    struct bytes last;
    assert_int_equal(scan_cursor_decode(&range, bytes_of(large, sizeof(large)), &last),
                     ERR_INVALID);
    for (size_t k = 0; k < sizeof(others) / sizeof(others[0]); k++) {
        scan_range_deinit(&others[k]);
    }
    scan_range_deinit(&range);
    buf_deinit(&cursor);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_scan_range_holds_the_keys_that_its_bounds_name),
        cmocka_unit_test(test_scan_range_knows_when_one_shard_has_all),
        cmocka_unit_test(test_scan_range_tag_is_that_of_the_whole_key),
        cmocka_unit_test(test_scan_range_refuses_what_cannot_be_meant),
        cmocka_unit_test(test_scan_cursor_is_of_one_range_and_whole),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
