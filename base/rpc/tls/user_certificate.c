/* See user_certificate.h. Certificates of 0.3.0 carry no mark, and an operator's CA may have the same
 * name. So this matches the exact DER that issuer_sign writes. It also keeps OpenSSL out of the client
 * library's dependencies. */
#include "base/rpc/tls/user_certificate.h"

#include "base/codec.h"

#include <string.h>

#define LITERAL(text) bytes_of(text, sizeof(text) - 1)
#define COMMON_NAME   "\x06\x03\x55\x04\x03"
/* Critical CA:FALSE, followed by critical digitalSignature. */
#define FIRST_EXTENSIONS                                                                           \
    "\x30\x0c\x06\x03\x55\x1d\x13\x01\x01\xff\x04\x02\x30\x00"                                     \
    "\x30\x0e\x06\x03\x55\x1d\x0f\x01\x01\xff\x04\x04\x03\x02\x07\x80"

enum { SERIAL_BYTES = 16 };

static void decode_pem(const char *pem, struct buf *out)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    uint32_t bits = 0;
    uint32_t count = 0;
    /* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): strcspn() stays within the string */
    for (const char *at = pem + strcspn(pem, "\n"); *at != '\0' && *at != '-'; at++) {
        const char *digit = strchr(digits, *at);
        if (digit != NULL) {
            bits = (bits & 0xffU) << 6U | (uint32_t)(digit - digits);
            count += 6;
        }
        if (count >= 8) {
            count -= 8;
            put_u8(out, (uint8_t)(bits >> count));
        }
    }
}

/* The contents of the next DER element; empty after an error. */
static struct bytes next(struct reader *reader)
{
    (void)get_u8(reader);
    size_t size = get_u8(reader);
    if (size > 0x80) {
        size_t count = size - 0x80;
        for (size = 0; count > 0 && size <= reader_left(reader); count--) {
            size = size << 8U | get_u8(reader);
        }
    }
    return get_bytes(reader, size);
}

static struct bytes first(struct bytes elements)
{
    struct reader reader = reader_of(elements);
    return next(&reader);
}

static bool starts_with(struct bytes bytes, struct bytes prefix)
{
    return bytes.size >= prefix.size && memcmp(bytes.data, prefix.data, prefix.size) == 0;
}

bool tls_is_user_certificate(const char *pem)
{
    enum { VERSION, SERIAL, ALGORITHM, ISSUER, VALIDITY, SUBJECT, KEY, EXTENSIONS, FIELD_COUNT };
    struct bytes fields[FIELD_COUNT];
    struct buf der = {0};
    decode_pem(pem != NULL ? pem : "", &der);
    struct reader reader = reader_of(first(first(buf_view(&der))));
    for (size_t i = 0; i < FIELD_COUNT; i++) {
        fields[i] = next(&reader);
    }
    struct reader subject = reader_of(first(first(fields[SUBJECT])));
    (void)next(&subject); /* the attribute's type */
    bool is_user =
        fields[SERIAL].size == SERIAL_BYTES &&
        bytes_equal(fields[ISSUER], LITERAL("\x31\x13\x30\x11" COMMON_NAME "\x0c\x0ashardkv CA")) &&
        starts_with(first(fields[EXTENSIONS]), LITERAL(FIRST_EXTENSIONS)) &&
        !starts_with(next(&subject), LITERAL("node "));
    buf_deinit(&der);
    return is_user;
}
