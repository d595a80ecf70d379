/* The .proto files as data: every symbol is found, and nothing that is only like one. */
#include "support/base_test.h"

#include "proto/descriptors.h"
#include "proto/generated/reflection.h"

static struct bytes text(const char *words)
{
    return bytes_of(words, strlen(words));
}

static void test_descriptors_every_symbol_is_found(void **state)
{
    (void)state;
    assert_true(descriptor_symbol_count > 100);
    for (size_t i = 0; i < descriptor_symbol_count; i++) {
        const struct descriptor_symbol *symbol = &descriptor_symbols[i];
        assert_ptr_equal(descriptor_by_symbol(text(symbol->name)), &descriptor_files[symbol->file]);
    }
    for (size_t i = 0; i < descriptor_file_count; i++) {
        assert_ptr_equal(descriptor_by_name(text(descriptor_files[i].name)), &descriptor_files[i]);
    }
}

static void test_descriptors_what_is_only_alike_is_not_found(void **state)
{
    (void)state;
    const char *const wrong[] = {"", "shardkv.v1.K", "shardkv.v1.Kv.", "shardkv.v1.Kvv", "a", "z"};
    for (size_t i = 0; i < sizeof(wrong) / sizeof(wrong[0]); i++) {
        assert_null(descriptor_by_symbol(text(wrong[i])));
        assert_null(descriptor_by_name(text(wrong[i])));
    }
    assert_non_null(descriptor_by_symbol(text("shardkv.v1.Kv")));
    assert_null(descriptor_by_symbol(bytes_of("shardkv.v1.Kv\0", 14)));
}

/* By hand: field 4 "a", field 7 empty, field 5 with nothing in it, none, and what is no message. */
static void test_reflection_requests_are_told_apart(void **state)
{
    (void)state;
    const struct {
        struct bytes bytes;
        int error;
        uint32_t kind;
        const char *text;
    } requests[] = {
        {bytes_of("\x22\x01"
                  "a",
                  3),
         0, MSG_REFLECTION_REQUEST_FILE_CONTAINING_SYMBOL_FIELD, "a"},
        {bytes_of("\x3a\x00", 2), 0, MSG_REFLECTION_REQUEST_LIST_SERVICES_FIELD, ""},
        {bytes_of("\x2a\x00", 2), 0, MSG_REFLECTION_REQUEST_FILE_CONTAINING_EXTENSION_FIELD, ""},
        {BYTES_EMPTY, 0, 0, ""},
        {bytes_of("\xff\xff", 2), ERR_PROTOCOL, 0, ""},
    };
    for (size_t i = 0; i < sizeof(requests) / sizeof(requests[0]); i++) {
        struct msg_reflection_request request = {0};
        assert_int_equal(msg_reflection_request_decode(requests[i].bytes, &request),
                         requests[i].error);
        assert_int_equal(request.message_request_case, requests[i].kind);
        assert_true(bytes_equal(request.file_containing_symbol, text(requests[i].text)));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_descriptors_every_symbol_is_found),
        cmocka_unit_test(test_descriptors_what_is_only_alike_is_not_found),
        cmocka_unit_test(test_reflection_requests_are_told_apart),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
