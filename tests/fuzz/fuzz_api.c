/* The request decoders of proto/messages/api_request.h: every view lies inside the input. */
#include "fuzz/fuzz.h"

#include "proto/messages/api_request.h"

#include <stdlib.h>

const size_t fuzz_input_bytes_max = 16384;

static void check_view(struct bytes view, struct bytes input)
{
    if (view.size > 0) {
        ASSERT(view.data >= input.data);
        ASSERT(view.data + view.size <= input.data + input.size);
    }
}

static void check_operation(const struct api_request *operation, struct bytes input)
{
    check_view(operation->key, input);
    check_view(operation->value, input);
    check_view(operation->request_id, input);
}

static int check_step(void *input, const struct api_request *step)
{
    check_operation(step, *(struct bytes *)input);
    return 0;
}

void fuzz_one(struct bytes input)
{
    struct api_request operation;
    if (api_request_decode(input, MSG_API_PUT, &operation) == 0) {
        check_operation(&operation, input);
    }
    for (int is_batch = 0; is_batch <= 1; is_batch++) {
        struct api_requests list;
        int error = is_batch ? api_requests_of_batch(input, &list)
                             : api_requests_of_transaction(input, &list);
        for (uint32_t i = 0; error == 0 && i < list.count; i++) {
            ASSERT(!is_batch || list.items[i].kind <= MSG_API_PERSIST);
            check_operation(&list.items[i], input);
        }
        free(list.items);
    }
    struct msg_api_interact_request request;
    if (msg_api_interact_request_decode(input, &request) == 0) {
        if (request.action_case == MSG_API_INTERACT_REQUEST_RESOLVE_FIELD) {
            check_view(request.resolve, input);
        } else if (request.action_case == MSG_API_INTERACT_REQUEST_GET_FIELD) {
            check_view(request.get.encoded, input);
        }
        int error = api_requests_of_interact(input, check_step, &input);
        ASSERT(error == 0 || error == ERR_PROTOCOL);
    }
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const char *const seeds[] = {
        "\x0a\x01k\x12\x01v\x18\x05\x20\x01\x7a\x01r",                 /* a put */
        "\x0a\x05\x0a\x03\x0a\x01k\x0a\x07\x32\x05\x0a\x01k\x30\x02",  /* a batch */
        "\x0a\x05\x0a\x01k\x10\x07\x12\x05\x22\x03\x0a\x01k\x7a\x01r", /* a transaction */
        "\x08\x05\x1a\x05\x22\x03\x0a\x01k\x22\x03\x0a\x01k",          /* an InteractRequest */
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    buf_append_bytes(out, bytes_of_string(seeds[index]));
    return true;
}
