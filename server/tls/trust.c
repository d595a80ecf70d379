/* See trust.h. */
#include "server/tls/trust.h"

#include "base/assert.h"
#include "base/log.h"
#include "server/tls/sockets.h"

#include <openssl/err.h>
#include <openssl/pem.h>

static BIO *open_bundle(const char *pem)
{
    BIO *bundle = BIO_new_mem_buf(pem, -1);
    ASSERT(bundle != NULL);
    return bundle;
}

/* gives; NULL at the end. The empty passphrase prevents a prompt. */
static X509 *next_certificate(BIO *bundle)
{
    char passphrase[] = "";
    return PEM_read_bio_X509_AUX(bundle, NULL, NULL, passphrase);
}

static bool has_key_of(const char *pem, const X509 *wanted)
{
    BIO *bundle = open_bundle(pem);
    bool found = false;
    for (X509 *ca = next_certificate(bundle); ca != NULL; ca = next_certificate(bundle)) {
        found = found ||
                ASN1_STRING_cmp(X509_get0_pubkey_bitstr(ca), X509_get0_pubkey_bitstr(wanted)) == 0;
        X509_free(ca);
    }
    BIO_free(bundle);
    return found;
}

bool tls_trust_reloaded(const char *before, const char *after)
{
    BIO *bundle = open_bundle(before);
    bool removed = false;
    for (X509 *ca = next_certificate(bundle); ca != NULL; ca = next_certificate(bundle)) {
        removed = removed || !has_key_of(after, ca);
        X509_free(ca);
    }
    BIO_free(bundle);
    ERR_clear_error(); /* OpenSSL reports the end of a bundle as an error */
    if (removed) {
        size_t count = tls_sockets_disconnect(RPC_PROTOCOL_TLS, 0);
        log_event(LOG_INFO, "tls.ca_removed", "connections_closed=%zu", count);
    }
    return removed;
}
