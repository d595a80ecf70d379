/* See ca_bundle.h. */
#include "cluster/control/ca_bundle.h"

#include "base/assert.h"
#include "base/rpc/tls/user_certificate.h"
#include "cluster/control/json_call.h"

#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

/* No certificate starts like this, so a handover's signature cannot be used for one. */
#define HANDOVER_FORMAT "shardkv CA handover\n%s"
enum { SIGNATURE_BYTES_MAX = 160, CA_BYTES_MAX = 1024 };

static char no_passphrase[] = ""; /* keeps OpenSSL from prompting */

static BIO *open_pem(struct bytes pem)
{
    BIO *bio = BIO_new_mem_buf(pem.size > 0 ? (const void *)pem.data : "",
                               pem.size < INT_MAX ? (int)pem.size : 0);
    ASSERT(bio != NULL);
    return bio;
}

static void close_pem(BIO *bio)
{
    BIO_free(bio);
    ERR_clear_error(); /* gRPC shares this thread's error queue */
}

static X509 *read_next(BIO *bio)
{
    return PEM_read_bio_X509(bio, NULL, NULL, no_passphrase);
}

static X509 *read_first(struct bytes pem)
{
    BIO *bio = open_pem(pem);
    X509 *certificate = read_next(bio);
    close_pem(bio);
    return certificate;
}

static struct ca_id issuer_id(X509 *certificate)
{
    struct ca_id id = {""};
    const size_t size = sizeof(id.text) / 2;
    const ASN1_OCTET_STRING *key = X509_get0_authority_key_id(certificate);
    key = key != NULL ? key : X509_get0_subject_key_id(certificate);
    if (key != NULL && (size_t)ASN1_STRING_length(key) >= size) {
        (void)OPENSSL_buf2hexstr_ex(id.text, sizeof(id.text), NULL, ASN1_STRING_get0_data(key),
                                    size, '\0');
    }
    return id;
}

struct ca_id ca_issuer_id(struct bytes certificate)
{
    X509 *parsed = read_first(certificate);
    const struct ca_id id = parsed != NULL ? issuer_id(parsed) : (struct ca_id){""};
    X509_free(parsed);
    return id;
}

bool ca_ids_contain(const json_t *ids, const char *id)
{
    for (size_t i = 0; i < json_array_size(ids) && id[0] != '\0'; i++) {
        const char *item = json_string_value(json_array_get(ids, i));
        if (item != NULL && strcmp(item, id) == 0) {
            return true;
        }
    }
    return false;
}

bool ca_bundle_is_among(struct bytes bundle, const json_t *ids)
{
    BIO *bio = open_pem(bundle);
    X509 *ca = read_next(bio);
    bool is_among = ca != NULL;
    for (; ca != NULL; ca = read_next(bio)) {
        const struct ca_id id = issuer_id(ca);
        is_among = is_among && ca_ids_contain(ids, id.text);
        X509_free(ca);
    }
    close_pem(bio);
    return is_among;
}

bool ca_bundle_has_signed(struct bytes bundle, struct bytes certificate)
{
    X509 *parsed = read_first(certificate);
    BIO *bio = open_pem(bundle);
    bool has_signed = false;
    for (X509 *ca = read_next(bio); ca != NULL; ca = read_next(bio)) {
        has_signed |= parsed != NULL && X509_verify(parsed, X509_get0_pubkey(ca)) == 1;
        X509_free(ca);
    }
    X509_free(parsed);
    close_pem(bio);
    return has_signed;
}

bool ca_is_usable(const struct issuer *ca)
{
    struct buf key = {0};
    struct buf sample = {0};
    X509 *parsed = read_first(ca->certificate);
    /* Two certificates exceed the size limit. Bundles are made by concatenation. */
    bool is_usable = parsed != NULL && X509_check_ca(parsed) == 1 &&
                     ca->certificate.size <= CA_BYTES_MAX && ca->key.size <= CA_BYTES_MAX &&
                     ca->certificate.data[ca->certificate.size - 1] == '\n' &&
                     issuer_public_key(ca->key, &key) == 0;
    const struct issuer_subject subject = {.user = ISSUER_ADMIN, .public_key = buf_view(&key)};
    is_usable = is_usable && issuer_sign(ca, &subject, ISSUER_DAY_MS, &sample) == 0 &&
                ca_bundle_has_signed(ca->certificate, buf_view(&sample));
    buf_append(&sample, "", 1);
    is_usable = is_usable && tls_is_user_certificate((const char *)sample.data);
    X509_free(parsed);
    buf_deinit(&key);
    buf_deinit(&sample);
    return is_usable;
}

json_t *ca_certified_key(struct bytes certificate)
{
    X509 *parsed = read_first(certificate);
    BIO *bio = BIO_new(BIO_s_mem());
    json_t *key = NULL;
    if (parsed != NULL && PEM_write_bio_X509_PUBKEY(bio, X509_get_X509_PUBKEY(parsed)) == 1) {
        char *data = NULL;
        long size = BIO_get_mem_data(bio, &data);
        key = json_stringn(data, (size_t)size);
    }
    X509_free(parsed);
    close_pem(bio);
    return key;
}

json_t *ca_sign_handover(const struct issuer *ca, const char *successor)
{
    uint8_t signature[SIGNATURE_BYTES_MAX];
    size_t size = sizeof(signature);
    char hex[2 * SIGNATURE_BYTES_MAX + 1];
    struct buf text = {0};
    buf_printf(&text, HANDOVER_FORMAT, successor);
    BIO *bio = open_pem(ca->key);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(bio, NULL, NULL, no_passphrase);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool is_signed = key != NULL &&
                     EVP_DigestSignInit(context, NULL, EVP_sha256(), NULL, key) == 1 &&
                     EVP_DigestSign(context, signature, &size, text.data, text.size) == 1 &&
                     OPENSSL_buf2hexstr_ex(hex, sizeof(hex), NULL, signature, size, '\0') == 1;
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(key);
    close_pem(bio);
    buf_deinit(&text);
    return is_signed ? json_pack("{s:s, s:s}", "ca", successor, "signature", hex) : NULL;
}

static bool has_signed_handover(struct bytes bundle, const json_t *handover)
{
    uint8_t signature[SIGNATURE_BYTES_MAX];
    size_t size = 0;
    struct buf text = {0};
    buf_printf(&text, HANDOVER_FORMAT, json_text(handover, "ca"));
    bool is_readable = OPENSSL_hexstr2buf_ex(signature, sizeof(signature), &size,
                                             json_text(handover, "signature"), '\0') == 1;
    bool has_signed = false;
    BIO *bio = open_pem(bundle);
    for (X509 *ca = read_next(bio); ca != NULL; ca = read_next(bio)) {
        EVP_MD_CTX *context = EVP_MD_CTX_new();
        has_signed |=
            is_readable &&
            EVP_DigestVerifyInit(context, NULL, EVP_sha256(), NULL, X509_get0_pubkey(ca)) == 1 &&
            EVP_DigestVerify(context, signature, size, text.data, text.size) == 1;
        EVP_MD_CTX_free(context);
        X509_free(ca);
    }
    close_pem(bio);
    buf_deinit(&text);
    return has_signed;
}

struct bytes ca_follow_handovers(struct bytes bundle, const json_t *handovers)
{
    for (size_t i = 0; i < json_array_size(handovers) && i < CA_HANDOVERS_MAX; i++) {
        const json_t *handover = json_array_get(handovers, i);
        if (has_signed_handover(bundle, handover)) {
            bundle = bytes_of_string(json_text(handover, "ca"));
        }
    }
    return bundle;
}
