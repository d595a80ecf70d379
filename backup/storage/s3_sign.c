/* See s3_sign.h. */
#include "backup/storage/s3_sign.h"

#include "base/assert.h"
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <string.h>

enum { HASH_BYTES = 32, HEX_BYTES = 2 * HASH_BYTES + 1 };

static void to_hex(const uint8_t hash[HASH_BYTES], char out[HEX_BYTES])
{
    for (size_t i = 0; i < HASH_BYTES; i++) {
        (void)snprintf(out + 2 * i, 3, "%02x", hash[i]);
    }
}

static void sha256_hex(struct bytes data, char out[HEX_BYTES])
{
    uint8_t hash[HASH_BYTES];
    int done = EVP_Digest(data.data, data.size, hash, NULL, EVP_sha256(), NULL);
    ASSERT(done == 1);
    to_hex(hash, out);
}

/* Replaces *key with HMAC(*key, data). */
static void hmac_step(struct buf *key, struct bytes data)
{
    uint8_t hash[HASH_BYTES];
    const uint8_t *done =
        HMAC(EVP_sha256(), key->data, (int)key->size, data.data, data.size, hash, NULL);
    ASSERT(done != NULL);
    buf_clear(key);
    buf_append(key, hash, sizeof(hash));
}

struct signed_headers {
    struct buf canonical;
    struct buf names;
    struct buf *sent;
};

/* Headers must be added in the order of their names. */
static void add(struct signed_headers *headers, const char *name, const char *value)
{
    buf_printf(&headers->canonical, "%s:%s\n", name, value);
    buf_printf(&headers->names, "%s%s", headers->names.size > 0 ? ";" : "", name);
    buf_printf(headers->sent, "%s: %s\n", name, value);
}

static void add_md5(struct signed_headers *headers, struct bytes body)
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    uint8_t base64[2 * EVP_MAX_MD_SIZE];
    size_t size = 0;
    /* A system that has no MD5 at all can still use buckets without Object Lock. */
    if (EVP_Q_digest(NULL, "MD5", "-fips", body.data, body.size, hash, &size) == 1) {
        (void)EVP_EncodeBlock(base64, hash, (int)size);
        add(headers, "content-md5", (const char *)base64);
    }
}

void s3_sign(const struct s3_sign_request *request, const struct s3_credentials *credentials,
             struct buf *headers)
{
    enum { DATE_BYTES = 8 };
    char hash[HEX_BYTES];
    char stamp[32];
    struct tm utc;
    (void)strftime(stamp, sizeof(stamp), "%Y%m%dT%H%M%SZ", gmtime_r(&request->time, &utc));
    sha256_hex(request->body, hash);

    struct signed_headers list = {.sent = headers};
    if (strcmp(request->method, "PUT") == 0) {
        add_md5(&list, request->body);
    }
    if (strcmp(request->method, "PUT") == 0 || strcmp(request->method, "POST") == 0) {
        add(&list, "content-type", "application/octet-stream");
    }
    add(&list, "host", request->host);
    add(&list, "x-amz-content-sha256", hash);
    add(&list, "x-amz-date", stamp);
    if (credentials->token != NULL) {
        add(&list, "x-amz-security-token", credentials->token);
    }
    buf_append(&list.canonical, "", 1);
    buf_append(&list.names, "", 1);

    struct buf text = {0};
    buf_printf(&text, "%s\n%s\n%s\n%s\n%s\n%s", request->method, request->path, request->query,
               (const char *)list.canonical.data, (const char *)list.names.data, hash);
    sha256_hex(buf_view(&text), hash);
    buf_clear(&text);
    buf_printf(&text, "AWS4-HMAC-SHA256\n%s\n%.*s/%s/s3/aws4_request\n%s", stamp, DATE_BYTES, stamp,
               request->region, hash);

    struct buf key = {0};
    buf_printf(&key, "AWS4%s", credentials->secret);
    hmac_step(&key, bytes_of(stamp, DATE_BYTES));
    hmac_step(&key, bytes_of_string(request->region));
    hmac_step(&key, bytes_of_string("s3"));
    hmac_step(&key, bytes_of_string("aws4_request"));
    hmac_step(&key, buf_view(&text));
    to_hex(key.data, hash);
    buf_printf(headers,
               "Authorization: AWS4-HMAC-SHA256 Credential=%s/%.*s/%s/s3/aws4_request, "
               "SignedHeaders=%s, Signature=%s\n",
               credentials->key_id, DATE_BYTES, stamp, request->region,
               (const char *)list.names.data, hash);
    buf_deinit(&key);
    buf_deinit(&text);
    buf_deinit(&list.names);
    buf_deinit(&list.canonical);
}
