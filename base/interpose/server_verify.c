/* See server_verify.h.
 *
 * gRPC can disable its check of the dates only together with that of the signature. With the
 * override, OpenSSL still verifies everything else. */
#include "base/interpose/server_verify.h"

#include "base/assert.h"
#include "base/node/link.h"

#include <dlfcn.h>
#include <openssl/sha.h>
#include <openssl/x509.h>
#include <string.h>

void server_verify_install(void)
{
    node_link_attach();
}

static bool has_known_key(const X509 *certificate, const char *name)
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    return (X509_pubkey_digest(certificate, EVP_sha256(), hash, NULL) == 1 &&
            node_link_knows_key(hash)) ||
           node_link_knows_key(SHA256((const uint8_t *)name, strlen(name), hash));
}

/* The built-in CA never postdates a certificate on purpose, and is replaced by rotation, not by
 * expiry. So a start in the future, or an expired CA, only shows that some clock was wrong. */
static bool needs_no_date_check(const X509 *certificate, time_t now)
{
    char name[128] = "";
    if (certificate == NULL || !node_link_has_builtin_ca()) {
        return false;
    }
    /* The Redis gateway may trust another CA for its own clients. */
    if (X509_NAME_get_text_by_NID(X509_get_issuer_name(certificate), NID_commonName, name,
                                  sizeof(name)) < 0 ||
        strcmp(name, "shardkv CA") != 0) {
        return false;
    }
    (void)X509_NAME_get_text_by_NID(X509_get_subject_name(certificate), NID_commonName, name,
                                    sizeof(name));
    return X509_cmp_time(X509_get0_notAfter(certificate), &now) > 0 ||
           (node_link_waives_expiry(name) && has_known_key(certificate, name));
}

__attribute__((visibility("default"))) int X509_verify_cert(X509_STORE_CTX *ctx)
{
    int (*verify)(X509_STORE_CTX *) = NULL;
    *(void **)&verify = dlsym(RTLD_NEXT, "X509_verify_cert");
    ASSERT(verify != NULL);
    if (node_link_exists()) {
        time_t now = (time_t)(node_link_time_ms(clock_system()) / 1000);
        if (needs_no_date_check(X509_STORE_CTX_get0_cert(ctx), now)) {
            X509_STORE_CTX_set_flags(ctx, X509_V_FLAG_NO_CHECK_TIME);
        } else {
            X509_STORE_CTX_set_time(ctx, 0, now);
        }
    }
    return verify(ctx);
}
