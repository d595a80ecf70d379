/* The status table, the deadline margin and the limits of memory and decompression. */
#include "base/clock.h"
#include "server/api/compression.h"
#include "server/api/status.h"
#include "server/api/unary/call.h"
#include "support/base_test.h"

#include <stdlib.h>
#include <zlib.h>

static void test_status_code_separates_unknown_from_not_executed(void **state)
{
    (void)state;
#define ROW(name, number, outcome, text) number,
    static const int codes[] = {ERROR_TABLE(ROW)};
    for (size_t i = 0; i < sizeof(codes) / sizeof(codes[0]); i++) {
        for (int unknown = 0; unknown <= 1; unknown++) {
            struct rpc_status status;
            api_status_of(codes[i], unknown ? SKV_UNKNOWN : SKV_NOT_DONE, NULL, &status);
            assert_int_equal(status.code == RPC_STATUS_UNKNOWN ||
                                 status.code == RPC_STATUS_DEADLINE_EXCEEDED,
                             unknown);
            assert_string_equal(status.trailers[0].value, unknown ? "unknown" : "not-executed");
        }
    }
}

static void test_status_text_with_binary_key_is_valid_utf8(void **state)
{
    (void)state;
    struct rpc_status status;
    api_status_of(SKV_DENIED, SKV_NOT_DONE, "key '\xc3\xa9'", &status);
    assert_string_equal(status.text, "key '\xc3\xa9'");
    api_status_of(SKV_DENIED, SKV_NOT_DONE, "key '\xc3'", &status);
    assert_string_equal(status.text, "key '?'");
}

static void test_timeout_ends_before_the_deadline(void **state)
{
    (void)state;
    const uint64_t now_ns = NS_PER_S;
    assert_int_equal(api_timeout_ms(now_ns - 1, now_ns), 0);
    assert_int_equal(api_timeout_ms(now_ns + 80 * NS_PER_MS, now_ns), 70);
    assert_int_equal(api_timeout_ms(now_ns + 30 * NS_PER_S, now_ns), 29500);
    assert_int_equal(api_timeout_ms(UINT64_MAX - 1, now_ns), 60000);
    assert_int_equal(api_timeout_ms(UINT64_MAX, now_ns), 10000);
}

/* Compresses `size` zeros, removes the last `cut` bytes, and decompresses the rest. */
static int round_trip(size_t size, size_t cut)
{
    uint8_t packed[4096];
    uLongf packed_size = sizeof(packed);
    uint8_t *zeros = mem_calloc(size + 1, 1);
    struct buf out = {0};
    assert_int_equal(compress(packed, &packed_size, zeros, size), Z_OK);
    int error = api_compression_stream_request(bytes_of(packed, packed_size - cut), &out);
    assert_true(error != 0 || bytes_equal(buf_view(&out), bytes_of(zeros, size)));
    assert_in_range(out.size, 0, 600000);
    buf_deinit(&out);
    free(zeros);
    return error;
}

static void test_decompression_refuses_truncated_and_oversized_input(void **state)
{
    (void)state;
    const size_t limit = (size_t)512 * 1024;
    assert_int_equal(round_trip(0, 0), 0);
    assert_int_equal(round_trip(limit, 0), 0);
    assert_int_equal(round_trip(limit, 1), ERR_PROTOCOL);
    assert_int_equal(round_trip(limit + 1, 0), ERR_TOO_LARGE);
    assert_int_equal(round_trip(4 * limit, 0), ERR_TOO_LARGE);
}

static void test_operation_beyond_a_limit_is_refused(void **state)
{
    (void)state;
    uint8_t *data = mem_calloc((size_t)SKV_VALUE_BYTES_MAX + 1, 1);
    const struct bytes key = bytes_of(data, SKV_KEY_BYTES_MAX);
    const struct bytes value = bytes_of(data, (size_t)SKV_VALUE_BYTES_MAX);
    const struct {
        int code;
        struct api_request operation;
    } cases[] = {
        {SKV_OK,
         {.kind = MSG_API_PUT,
          .key = key,
          .value = value,
          .ttl_ms = SKV_TTL_MS_MAX,
          .request_id = bytes_of(data, 64)}},
        {SKV_INVALID, {.kind = MSG_API_NONE, .key = key}},
        {SKV_TOO_LARGE, {.kind = MSG_API_PUT, .key = bytes_of(data, key.size + 1)}},
        {SKV_TOO_LARGE, {.kind = MSG_API_PUT, .key = key, .value = bytes_of(data, value.size + 1)}},
        {SKV_INVALID, {.kind = MSG_API_PUT, .key = key, .ttl_ms = SKV_TTL_MS_MAX + 1}},
        {SKV_INVALID, {.kind = MSG_API_PUT, .key = key, .request_id = bytes_of(data, 65)}},
        {SKV_INVALID, {.kind = MSG_API_TOUCH, .key = key}},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const char *why = NULL;
        assert_int_equal(api_operation_check(&cases[i].operation, &why), cases[i].code);
        assert_int_equal(why == NULL, cases[i].code == SKV_OK);
    }
    free(data);
}

static void test_idle_watches_leave_memory_for_the_largest_change(void **state)
{
    (void)state;
    struct budget budget = BUDGET_INITIALIZER(64 << 20); /* the smallest of a server */
    struct charge idle = api_charge(&budget, 1);
    struct charge change = idle;
    while (api_charge_stream(&idle, idle.amount + 20000, API_HEADROOM_FOR_CHANGES)) {
    }
    uint64_t bytes = SKV_KEY_BYTES_MAX + SKV_VALUE_BYTES_MAX;
    assert_true(api_charge_stream(&change, 2 * bytes, API_HEADROOM_FOR_CALLS));
    charge_release(&change);
    charge_release(&idle);
}

/* Incomplete requests may take half of the clients' limit in addition. */
static void test_client_memory_leaves_room_for_incomplete_requests(void **state)
{
    (void)state;
    for (uint64_t bytes = 192 << 20; bytes <= UINT64_C(8) << 30; bytes *= 2) {
        uint64_t limit = api_client_memory(bytes);
        assert_in_range(limit + limit / 2, bytes / 4 * 3, bytes - (24 << 20));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_idle_watches_leave_memory_for_the_largest_change),
        cmocka_unit_test(test_client_memory_leaves_room_for_incomplete_requests),
        cmocka_unit_test(test_status_code_separates_unknown_from_not_executed),
        cmocka_unit_test(test_status_text_with_binary_key_is_valid_utf8),
        cmocka_unit_test(test_timeout_ends_before_the_deadline),
        cmocka_unit_test(test_decompression_refuses_truncated_and_oversized_input),
        cmocka_unit_test(test_operation_beyond_a_limit_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
