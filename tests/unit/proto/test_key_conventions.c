/* The table of key conventions keeps its contract, and its answers for stored rows stay the same. */
#include "unit/proto/proto_test.h"

#include "proto/etcd/rows.h"
#include "proto/keys/key_conventions.h"

#define TEXT(text) ((struct bytes)KEY_LITERAL(text))

#define HEAD  "r:0:k"
#define PAGE  HEAD "\0\1p0123456789abcdef01234567"
#define EVENT HEAD "\0\1\0\2e"

/* Values of Redis heads: a tag, and a deadline if it has the bit 0x10. */
#define PLAIN       "\x01"
#define INTENT      "\x0f"
#define FIELD_TTLS  "\x82"
#define DUE_AT_5    "\x11\5\0\0\0\0\0\0\0"
#define PLACEHOLDER "\x19\1\0\0\0\0\0\0\0"

static void test_table_finds_every_reserved_prefix_and_filter(void **)
{
    const struct gateway_keys *previous = NULL;
    size_t count = 0;
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        const struct key_convention *convention = *at;
        for (size_t i = 0; i < convention->reserved_count; i++, count++) {
            const struct gateway_keys *reserved = &convention->reserved[i];
            assert_ptr_equal(gateway_keys_find(reserved->keys.start), reserved);
            assert_ptr_not_equal(gateway_keys_find(reserved->keys.end), reserved);
            assert_ptr_equal(gateway_keys_next(reserved->keys, NULL), reserved);
            assert_null(gateway_keys_next(reserved->keys, reserved));
            assert_ptr_equal(gateway_keys_next(KEY_INTERVAL_ALL, previous), reserved);
            previous = reserved;
        }
        for (size_t i = 0; i < convention->filter_count; i++) {
            const struct change_filter *filter = &convention->filters[i];
            assert_ptr_equal(key_conventions_filter(filter->number), filter);
        }
        assert_int_equal(convention->split_key == NULL, convention->split_bound == NULL);
    }
    assert_int_equal(count, 23);
    assert_null(gateway_keys_next(KEY_INTERVAL_ALL, previous));
    assert_null(key_conventions_filter(0));
}

static void test_table_ignores_the_keys_of_applications(void **)
{
    const struct bytes keys[] = {BYTES_EMPTY,     TEXT("user:1"), TEXT("redis:16:k"),
                                 TEXT("etcd:ah"), TEXT("\xff"),   TEXT("{channel}x")};
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        bool needs_key = false;
        assert_null(gateway_keys_find(keys[i]));
        assert_null(key_conventions_marking(keys[i]));
        assert_false(key_conventions_is_polled(keys[i]));
        assert_bytes_equal(key_conventions_split_key(keys[i]), keys[i]);
        assert_bytes_equal(key_conventions_split_bound(keys[i], &needs_key), keys[i]);
        assert_false(needs_key);
    }
}

static void test_splits_keep_related_rows_together(void **)
{
    bool needs_key = false;
    assert_bytes_equal(key_conventions_split_key(TEXT(PAGE)), TEXT(HEAD));
    assert_bytes_equal(key_conventions_split_key(TEXT(EVENT)), TEXT(HEAD));
    assert_bytes_equal(key_conventions_split_key(TEXT(PAGE "x")), TEXT(PAGE "x"));
    assert_bytes_equal(key_conventions_split_key(TEXT("r:{channels}a")), TEXT("r:{channels}"));
    assert_bytes_equal(key_conventions_split_bound(TEXT("r:{channels}\0"), &needs_key),
                       TEXT("r:{channels}"));
    assert_false(needs_key);
    assert_bytes_equal(key_conventions_split_bound(TEXT(HEAD "\0"), &needs_key), TEXT(HEAD "\0"));
    assert_true(needs_key);
}

static void test_only_the_notification_setting_is_polled(void **)
{
    assert_true(key_conventions_is_polled(TEXT("r:0:\0\2notify-keyspace-events")));
    assert_false(key_conventions_is_polled(TEXT("r:0:notify-keyspace-events")));
}

static void test_counting_finds_heads_and_their_deadlines(void **)
{
    const struct key_counting *counting = redis_key_convention.counting;
    struct buf key = {0};
    uint32_t found = 0;
    for (uint32_t db = 0; db < KEY_DATABASES; db++) {
        buf_clear(&key);
        buf_append_bytes(&key, TEXT("r:"));
        counting->append_database(&key, db);
        buf_append_bytes(&key, TEXT("k\0\xff"));
        assert_true(key_counting_find(counting, TEXT("r:"), buf_view(&key), &found));
        assert_int_equal(found, db);
    }
    const struct bytes others[] = {TEXT("r:"),      TEXT("s:0:k"), TEXT("r:16:k"), TEXT("r:01:k"),
                                   TEXT(HEAD "\0"), TEXT(PAGE),    TEXT(EVENT)};
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]); i++) {
        assert_false(key_counting_find(counting, TEXT("r:"), others[i], &found));
    }
    buf_clear(&key);
    buf_append_bytes(&key, TEXT(PAGE));
    counting->skip_auxiliary_rows(&key);
    assert_bytes_equal(buf_view(&key), TEXT(HEAD "\0\2"));
    buf_deinit(&key);

    assert_int_equal(counting->deadline_of(TEXT(PLAIN)), KEY_NO_DEADLINE);
    assert_int_equal(counting->deadline_of(TEXT(INTENT)), KEY_UNDECIDED);
    assert_int_equal(counting->deadline_of(TEXT(PLACEHOLDER)), KEY_ABSENT);
    assert_int_equal(counting->deadline_of(bytes_of(DUE_AT_5, counting->deadline_bytes)), 5);
}

static void test_filters_select_heads_or_events(void **)
{
    const struct change_filter *heads = key_conventions_filter(1);
    const struct change_filter *events = key_conventions_filter(2);
    const struct {
        struct filtered_change change;
        bool is_head;
        bool is_event;
    } cases[] = {
        {{TEXT(HEAD), TEXT(PLAIN), .is_put = true}, true, false},
        {{TEXT(HEAD), BYTES_EMPTY, .is_put = false}, true, false},
        {{TEXT(HEAD), TEXT(DUE_AT_5), .has_expired = true}, true, true},
        {{TEXT(HEAD), TEXT(DUE_AT_5), .expiry_ms = 2005, .is_put = true}, true, false},
        {{TEXT(HEAD), TEXT(DUE_AT_5), .expiry_ms = 2006, .is_put = true}, true, true},
        {{TEXT(HEAD), TEXT(FIELD_TTLS), .expiry_ms = 1, .is_put = true}, true, true},
        {{TEXT(HEAD), TEXT(FIELD_TTLS), .is_put = true}, true, false},
        {{TEXT(HEAD), TEXT(PLACEHOLDER), .expiry_ms = 9000, .is_put = true}, false, false},
        {{TEXT(HEAD), TEXT(PLACEHOLDER), .has_expired = true}, false, false},
        {{TEXT(PAGE), TEXT(FIELD_TTLS), .expiry_ms = 1, .is_put = true}, false, false},
        {{TEXT(EVENT), TEXT(PLAIN), .is_put = true}, false, true},
        {{TEXT(EVENT), TEXT(PLAIN), .has_expired = true}, false, false},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(heads->passes(&cases[i].change), cases[i].is_head);
        assert_int_equal(events->passes(&cases[i].change), cases[i].is_event);
    }
    assert_false(heads->sends_values || heads->authorizes_each_key);
    assert_true(events->sends_values && events->authorizes_each_key);
}

static void test_marking_sets_one_bit_and_lasts_for_the_epoch(void **)
{
    enum { FLAGS_AT = 5, REWOUND = 2 };
    const struct key_marking *marking = key_conventions_marking(TEXT("etcd:{a}h"));
    assert_non_null(marking);
    assert_null(key_conventions_marking(TEXT("etcd:{a}")));
    assert_null(key_conventions_marking(TEXT("etcd:{a}hh")));
    assert_null(key_conventions_marking(TEXT("etcd:{@gateways}h")));
    assert_bytes_equal(marking->keyspace_of(TEXT("etcd:{a}r1")), TEXT("etcd:{a}"));

    struct buf head = {0};
    struct buf renewed = {0};
    struct buf marked = {0};
    etcd_head_encode(&(struct etcd_head){.epoch = 1, .revision = 1}, &head);
    etcd_head_encode(&(struct etcd_head){.epoch = 2, .revision = 1}, &renewed);
    assert_false(marking->mark(BYTES_EMPTY, &marked));
    assert_false(marking->mark(bytes_of(head.data, head.size - 1), &marked));
    assert_true(marking->mark(buf_view(&head), &marked));
    assert_true(marking->keeps_mark(buf_view(&marked), buf_view(&head)));
    assert_false(marking->keeps_mark(buf_view(&marked), buf_view(&renewed)));
    assert_false(marking->keeps_mark(buf_view(&head), buf_view(&head)));
    assert_false(marking->keeps_mark(BYTES_EMPTY, buf_view(&head)));
    head.data[FLAGS_AT] = REWOUND;
    assert_bytes_equal(buf_view(&marked), buf_view(&head));
    buf_deinit(&head);
    buf_deinit(&renewed);
    buf_deinit(&marked);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_table_finds_every_reserved_prefix_and_filter),
        cmocka_unit_test(test_table_ignores_the_keys_of_applications),
        cmocka_unit_test(test_splits_keep_related_rows_together),
        cmocka_unit_test(test_only_the_notification_setting_is_polled),
        cmocka_unit_test(test_counting_finds_heads_and_their_deadlines),
        cmocka_unit_test(test_filters_select_heads_or_events),
        cmocka_unit_test(test_marking_sets_one_bit_and_lasts_for_the_epoch),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
