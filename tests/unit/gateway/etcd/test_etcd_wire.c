/* The JSON cases give the behaviour of etcd 3.4.23. */
#include "support/base_test.h"

#include "base/codec.h"
#include "gateway/etcd/wire/messages.h"

#include <string.h>

#define LITERAL(text) bytes_of(text, sizeof(text) - 1)
#define RANGE         (&etcd_range_request_type)
#define TXN           (&etcd_txn_request_type)

/* JSON is written with single quotes here. */
static struct bytes json_of(const char *text, struct message_arena *arena)
{
    uint8_t *json = message_arena_alloc(arena, strlen(text) + 1);
    for (size_t i = 0; text[i] != '\0'; i++) {
        json[i] = text[i] == '\'' ? '"' : (uint8_t)text[i];
    }
    return bytes_of(json, strlen(text));
}

/* `expected` is the message in JSON, or a part of the error. */
static void check(bool is_json, const struct message_type *type, struct bytes input,
                  const char *expected)
{
    struct message_arena arena = {0};
    struct buf out = {0};
    const char *why = "";
    void *message = (is_json ? message_decode_json : message_decode)(type, input, &arena, &why);
    if (message != NULL) {
        message_encode_json(type, message, &out);
        put_u8(&out, 0);
        assert_string_equal(out.data, json_of(expected, &arena).data);
    } else if (strstr(why, expected) == NULL) {
        assert_string_equal(why, expected);
    }
    buf_deinit(&out);
    message_arena_deinit(&arena);
}

static void check_json(const struct message_type *type, const char *input, const char *expected)
{
    struct message_arena arena = {0};
    check(true, type, json_of(input, &arena), expected);
    message_arena_deinit(&arena);
}

static void check_both(const struct message_type *type, struct bytes protobuf, const char *json)
{
    struct message_arena arena = {0};
    struct buf out = {0};
    const char *why = NULL;
    check(false, type, protobuf, json);
    message_encode(type, message_decode_json(type, json_of(json, &arena), &arena, &why), &out);
    assert_true(bytes_equal(buf_view(&out), protobuf));
    buf_deinit(&out);
    message_arena_deinit(&arena);
}

static void test_messages_have_their_exact_forms(void **state)
{
    (void)state;
    check_both(RANGE, BYTES_EMPTY, "{}");
    check_both(
        RANGE, LITERAL("\x0a\x01k\x18\x80\x01\x28\x02\x30\x09\x48\x01"),
        "{'key':'aw==','limit':'128','sort_order':'DESCEND','sort_target':9,'count_only':true}");
    check_both(RANGE, LITERAL("\x28\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"), "{'sort_order':-1}");
    check_both(RANGE, LITERAL("\x18\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01"),
               "{'limit':'-9223372036854775808'}");
    check_both(&etcd_member_type,
               LITERAL("\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x22\x00\x22\x02\"\x01"),
               "{'ID':'18446744073709551615','clientURLs':['','\\'\\u0001']}");
    check_both(
        TXN, LITERAL("\x0a\x06\x30\x00\x82\x04\x01k\x12\x02\x22\x00\x12\x00"),
        "{'compare':[{'mod_revision':'0','range_end':'aw=='}],'success':[{'request_txn':{}},{}]}");
    check_both(&etcd_watch_create_request_type, LITERAL("\x2a\x02\x00\x01"),
               "{'filters':['NOPUT','NODELETE']}");
}

static void test_protobuf_may_repeat_and_add_fields(void **state)
{
    (void)state;
    check(false, RANGE, LITERAL("\x18\x05\x78\x01\x7a\x01k\x7d....\x79........\x18\x81\x00"),
          "{'limit':'1'}");
    check(false, TXN, LITERAL("\x12\x04\x0a\x00\x12\x00\x1a\x00\x12\x00"),
          "{'success':[{'request_put':{}},{}],'failure':[{}]}");
    check(false, &etcd_event_type, LITERAL("\x12\x02\x20\x01\x12\x02\x30\x02"),
          "{'kv':{'version':'1','lease':'2'}}");
    check(false, &etcd_watch_create_request_type, LITERAL("\x28\x01\x2a\x00\x2a\x01\x00"),
          "{'filters':['NODELETE','NOPUT']}");
}

static void test_malformed_protobuf_is_refused(void **state)
{
    (void)state;
    check(false, RANGE, LITERAL("\x0a\x02k"), "not valid");
    check(false, RANGE, LITERAL("\x0a\x81\x80\x80\x80\x10k"), "not valid");
    check(false, RANGE, LITERAL("\x18\x80"), "not valid");
    check(false, RANGE, LITERAL("\x00\x00"), "not valid");
    check(false, RANGE, LITERAL("\x08\x01"), "wire type");
}

static void test_json_is_as_lenient_as_in_etcd(void **state)
{
    (void)state;
    static const char *const cases[][2] = {
        {" \n", "{}"},
        {"null", "{}"},
        {"{'Key':1,'limit':null} x", "{}"},
        {"{'key':'a\\nw=='}", "{'key':'aw=='}"},
        {"{'key':[107]}", "{'key':'aw=='}"},
        {"{'countOnly':true,'count_only':false}", "{'count_only':true}"},
        {"{'limit':1,'sort_order':1}", "{'limit':'1','sort_order':'ASCEND'}"},
        {"[]", "JSON object"},
        {"{", "JSON object"},
        {"{'key':'aw'}", "invalid key"},
        {"{'key':'-_-_'}", "invalid key"},
        {"{'count_only':1}", "invalid count_only"},
        {"{'sort_order':'1'}", "invalid sort_order"},
        {"{'limit':1.0}", "invalid limit"},
        {"{'limit':''}", "invalid limit"},
        {"{'limit':'01'}", "invalid limit"},
        {"{'limit':'9223372036854775808'}", "invalid limit"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        check_json(RANGE, cases[i][0], cases[i][1]);
    }
    check_json(TXN, "{'success':{}}", "an array");
}

static void check_refused(const struct etcd_txn_request *txn, const char *why)
{
    for (int is_json = 0; is_json <= 1; is_json++) {
        struct buf out = {0};
        (is_json ? message_encode_json : message_encode)(TXN, txn, &out);
        check(is_json, TXN, buf_view(&out), why);
        buf_deinit(&out);
    }
}

static void test_depth_and_growth_are_limited(void **state)
{
    (void)state;
    struct etcd_txn_request txns[MESSAGE_DEPTH_MAX / 2 + 1] = {0};
    struct etcd_request_op ops[MESSAGE_DEPTH_MAX / 2] = {0};
    for (size_t i = 0; i < MESSAGE_DEPTH_MAX / 2; i++) {
        txns[i] = (struct etcd_txn_request){.success = &ops[i], .success_count = 1};
        ops[i].request_txn = &txns[i + 1];
    }
    check_refused(txns, "too deeply");
    static struct etcd_compare compares[10000];
    check_refused(&(struct etcd_txn_request){.compare = compares, .compare_count = 10000},
                  "too many");
}

static void test_a_long_reply_of_the_smallest_events_is_within_the_limit(void **state)
{
    (void)state;
    struct message_arena arena = {0};
    struct buf reply = {0};
    const char *why = NULL;
    for (int i = 0; i < 100000; i++) {
        buf_append_bytes(&reply, LITERAL("\x5a\x09\x08\x01\x12\x05\x0a\x01k\x18\x02"));
    }
    assert_non_null(message_decode(&etcd_watch_response_type, buf_view(&reply), &arena, &why));
    assert_in_range(arena.bytes, reply.size, 9 * reply.size);
    buf_deinit(&reply);
    message_arena_deinit(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_messages_have_their_exact_forms),
        cmocka_unit_test(test_protobuf_may_repeat_and_add_fields),
        cmocka_unit_test(test_malformed_protobuf_is_refused),
        cmocka_unit_test(test_json_is_as_lenient_as_in_etcd),
        cmocka_unit_test(test_depth_and_growth_are_limited),
        cmocka_unit_test(test_a_long_reply_of_the_smallest_events_is_within_the_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
