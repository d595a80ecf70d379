/* The JSON fields that the command and the nodes exchange. */
#include "node/recovery/recovery_internal.h"

#include <openssl/crypto.h>

json_t *recovery__hex(struct bytes bytes)
{
    size_t size = 2 * bytes.size + 1;
    char *text = mem_calloc(size, 1);
    (void)OPENSSL_buf2hexstr_ex(text, size, NULL, bytes.data, bytes.size, '\0');
    json_t *string = json_string(text);
    free(text);
    return string;
}

int recovery__unhex(const json_t *string, struct buf *out)
{
    size_t size = json_string_length(string) / 2;
    if (size == 0 || OPENSSL_hexstr2buf_ex(buf_reserve(out, size), size, &size,
                                           json_string_value(string), '\0') != 1) {
        return ERR_INVALID;
    }
    out->size += size;
    return 0;
}

int recovery__rules(const json_t *object, struct roles *out)
{
    struct buf bytes = {0};
    roles_init(out);
    int error = recovery__unhex(json_object_get(object, "rules"), &bytes);
    error = error != 0 ? error : roles_decode(buf_view(&bytes), out);
    buf_deinit(&bytes);
    return error;
}

uint64_t recovery__id(const json_t *object, const char *name)
{
    return (uint64_t)json_integer_value(json_object_get(object, name));
}

bool recovery__has_id(const json_t *array, uint64_t id)
{
    for (size_t i = 0; i < json_array_size(array); i++) {
        if ((uint64_t)json_integer_value(json_array_get(array, i)) == id) {
            return true;
        }
    }
    return false;
}

bool recovery__has_text(const json_t *array, const char *text)
{
    for (size_t i = 0; i < json_array_size(array); i++) {
        const char *item = json_string_value(json_array_get(array, i));
        if (item != NULL && strcmp(item, text) == 0) {
            return true;
        }
    }
    return false;
}

const char *recovery__registered_address(const json_t *state)
{
    const char *former = json_string_value(json_array_get(json_object_get(state, "moved_from"), 0));
    return former != NULL ? former : json_text(state, "address");
}
