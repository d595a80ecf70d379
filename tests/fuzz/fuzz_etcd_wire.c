/* The etcd gateway's codec. An accepted message must survive a round trip through protobuf and JSON.
 * The first byte selects the type and the form. */
#include "fuzz/fuzz.h"

#include "gateway/etcd/wire/messages.h"

const size_t fuzz_input_bytes_max = 1024;

static const struct {
    const struct message_type *type;
    const char *json;
} samples[] = {
    {&etcd_txn_request_type,
     "{\"compare\":[{\"target\":\"MOD\",\"modRevision\":7},{\"value\":[1],\"range_end\":\"AA==\"}],"
     "\"success\":[{\"request_put\":{\"key\":\"YWJj\",\"lease\":\"-1\"}},"
     "{\"request_txn\":{\"failure\":[{\"request_range\":{\"keys_only\":true}}]}}]}"},
    {&etcd_watch_request_type, "{\"create_request\":{\"key\":\"YQ==\",\"filters\":[0,1,300]}}"},
    {&etcd_watch_response_type,
     "{\"header\":{\"member_id\":\"9\"},\"events\":[{\"type\":1,\"kv\":{\"version\":2}},{}]}"},
    {&etcd_member_list_response_type, "{\"members\":[{\"clientURLs\":[\"\\u00e4\\n\",\"\"]}]}"},
};
enum { CHOICES = 2 * sizeof(samples) / sizeof(samples[0]) };

static void *decode(uint32_t choice, struct bytes bytes, struct message_arena *arena)
{
    const char *why = NULL;
    void *message = (choice % 2 ? message_decode_json : message_decode)(samples[choice / 2].type,
                                                                        bytes, arena, &why);
    ASSERT((message == NULL) != (why == NULL));
    return message;
}

static void encode(uint32_t choice, const void *message, struct buf *out)
{
    ASSERT(message != NULL);
    (choice % 2 ? message_encode_json : message_encode)(samples[choice / 2].type, message, out);
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    struct message_arena arena = {0};
    struct buf forms[4] = {0};
    uint32_t choice = fuzz_choice(&reader, CHOICES);
    const void *message = decode(choice, fuzz_take(&reader, fuzz_input_bytes_max), &arena);
    /* JSON comes first, because it replaces invalid UTF-8. */
    for (uint32_t i = 0; message != NULL && i < 4; i++) {
        uint32_t form = (choice | 1) - i % 2;
        encode(form, message, &forms[i]);
        message = decode(form, buf_view(&forms[i]), &arena);
        ASSERT(message != NULL);
    }
    ASSERT(bytes_equal(buf_view(&forms[1]), buf_view(&forms[3])));
    for (size_t i = 0; i < 4; i++) {
        buf_deinit(&forms[i]);
    }
    message_arena_deinit(&arena);
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    if (index >= CHOICES) {
        return false;
    }
    struct message_arena arena = {0};
    struct bytes json = bytes_of_string(samples[index / 2].json);
    put_u8(out, (uint8_t)index);
    if (index % 2 == 1) {
        buf_append_bytes(out, json);
    } else {
        encode(index, decode(index | 1, json, &arena), out);
    }
    message_arena_deinit(&arena);
    return true;
}
