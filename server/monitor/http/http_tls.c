/* See http_tls.h. Credentials are kept until the end, because an open session may still use them.
 * Each renewal of the files adds one set. */
#include "server/monitor/http/http_tls.h"

#include "base/clock.h"
#include "base/limits/attempts.h"
#include "base/limits/peer.h"
#include "base/log.h"
#include "base/rpc/tls/file_watch.h"

#include <arpa/inet.h>
#include <gnutls/x509.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>

enum { NAME_BYTES_MAX = 1024 };

struct credentials {
    struct credentials *previous;
    gnutls_certificate_credentials_t parsed;
};

struct http_tls {
    struct rpc_tls_files files;
    struct tls_watch watch;
    struct credentials *newest;
};

/* ---- the server's credentials ---- */

static void credentials_destroy(struct credentials *credentials)
{
    if (credentials->parsed != NULL) {
        gnutls_certificate_free_credentials(credentials->parsed);
    }
    free(credentials);
}

static gnutls_datum_t datum_of(const struct buf *bytes)
{
    return (gnutls_datum_t){.data = bytes->data, .size = (unsigned)bytes->size};
}

/* GnuTLS also checks that the key matches the certificate. */
static bool parse(struct credentials *credentials, const struct tls_texts *texts, bool has_ca)
{
    const gnutls_datum_t certificate = datum_of(&texts->certificate);
    const gnutls_datum_t key = datum_of(&texts->key);
    const gnutls_datum_t ca = datum_of(&texts->ca);
    if (certificate.size == 0 || key.size == 0 || (has_ca && ca.size == 0) ||
        gnutls_certificate_allocate_credentials(&credentials->parsed) != 0 ||
        gnutls_certificate_set_x509_key_mem(credentials->parsed, &certificate, &key,
                                            GNUTLS_X509_FMT_PEM) < 0) {
        return false;
    }
    return !has_ca ||
           gnutls_certificate_set_x509_trust_mem(credentials->parsed, &ca, GNUTLS_X509_FMT_PEM) > 0;
}

static int reload(struct http_tls *tls)
{
    (void)tls_watch_poll(&tls->watch, &tls->files);
    if (tls->watch.seen.error != 0 || tls_watch_is_current(&tls->watch)) {
        return tls->watch.seen.error;
    }
    struct credentials *next = mem_calloc(1, sizeof(*next));
    if (!parse(next, &tls->watch.seen, tls->files.ca != NULL)) {
        credentials_destroy(next);
        return ERR_INVALID;
    }
    tls_watch_accept(&tls->watch);
    next->previous = tls->newest;
    tls->newest = next;
    return 0;
}

int http_tls_open(const struct rpc_tls_files *files, struct http_tls **out)
{
    struct http_tls *tls = mem_calloc(1, sizeof(*tls));
    tls->files = *files;
    int error = reload(tls);
    if (error != 0) {
        http_tls_close(tls);
        return error;
    }
    *out = tls;
    return 0;
}

void http_tls_close(struct http_tls *tls)
{
    if (tls == NULL) {
        return;
    }
    while (tls->newest != NULL) {
        struct credentials *credentials = tls->newest;
        tls->newest = credentials->previous;
        credentials_destroy(credentials);
    }
    tls_watch_deinit(&tls->watch);
    free(tls);
}

/* Blocks the connection's thread before the costly part of a handshake, unless the socket closes. */
static int limit_handshake(gnutls_session_t session, unsigned type, unsigned when,
                           unsigned incoming, const gnutls_datum_t *message)
{
    (void)incoming;
    (void)message;
    gnutls_handshake_set_hook_function(session, type, (int)when,
                                       NULL); /* a hello may be repeated */
    struct pollfd closed = {.fd = gnutls_transport_get_int(session), .events = POLLRDHUP};
    uint64_t wait_ns = attempts_begin_handshake(peer_account(peer_of_socket(closed.fd)),
                                                clock_now_ns(clock_system()));
    return poll(&closed, 1, (int)(wait_ns / NS_PER_MS)) > 0 ? GNUTLS_E_PREMATURE_TERMINATION : 0;
}

void http_tls_prepare(struct http_tls *tls, gnutls_session_t session)
{
    gnutls_handshake_set_hook_function(session, GNUTLS_HANDSHAKE_CLIENT_HELLO, GNUTLS_HOOK_PRE,
                                       limit_handshake);
    int error = reload(tls);
    if (error != 0) { /* The RPC layer reads the same files, and warns with tls.not_renewed. */
        LOG_DBG("metrics.tls_not_renewed", "error=%s", err_name(error));
    }
    /* If this fails, the session has no certificate and its handshake fails. */
    (void)gnutls_credentials_set(session, GNUTLS_CRD_CERTIFICATE, tls->newest->parsed);
    if (tls->files.ca != NULL) {
        gnutls_certificate_server_set_request(session, GNUTLS_CERT_REQUEST);
    }
}

/* ---- the client's certificate ---- */

/* A name with a NUL would be mistaken for a shorter one, so it is ignored. */
static char *copy_name(const char *name, size_t size)
{
    if (memchr(name, '\0', size) != NULL) {
        return NULL;
    }
    char *copy = mem_calloc(size + 1, 1);
    memcpy(copy, name, size);
    return copy;
}

/* Lists the same kinds of names as gRPC does. */
static void read_alternative_names(gnutls_x509_crt_t parsed, struct http_certificate *out)
{
    for (unsigned i = 0; out->name_count < HTTP_NAMES_MAX; i++) {
        char name[NAME_BYTES_MAX];
        char address[INET6_ADDRSTRLEN];
        size_t size = sizeof(name);
        char *copy = NULL;
        int kind = gnutls_x509_crt_get_subject_alt_name(parsed, i, name, &size, NULL);
        if (kind == GNUTLS_SAN_DNSNAME || kind == GNUTLS_SAN_RFC822NAME || kind == GNUTLS_SAN_URI) {
            copy = copy_name(name, size);
        } else if (kind == GNUTLS_SAN_IPADDRESS && (size == 4 || size == 16) &&
                   inet_ntop(size == 4 ? AF_INET : AF_INET6, name, address, sizeof(address))) {
            copy = mem_strdup(address);
        } else if (kind < 0 && kind != GNUTLS_E_SHORT_MEMORY_BUFFER) {
            return;
        }
        if (copy != NULL) {
            out->names[out->name_count++] = copy;
        }
    }
}

static bool describe(const gnutls_datum_t *der, struct http_certificate *out)
{
    gnutls_x509_crt_t parsed = NULL;
    gnutls_datum_t pem = {0};
    if (gnutls_x509_crt_init(&parsed) != 0) {
        return false;
    }
    if (gnutls_x509_crt_import(parsed, der, GNUTLS_X509_FMT_DER) == 0 &&
        gnutls_x509_crt_export2(parsed, GNUTLS_X509_FMT_PEM, &pem) == 0) {
        out->pem = copy_name((const char *)pem.data, pem.size);
        gnutls_free(pem.data);
        char name[NAME_BYTES_MAX];
        size_t size = sizeof(name);
        if (gnutls_x509_crt_get_dn_by_oid(parsed, GNUTLS_OID_X520_COMMON_NAME, 0, 0, name, &size) ==
            0) {
            out->common_name = copy_name(name, size);
        }
        read_alternative_names(parsed, out);
    }
    gnutls_x509_crt_deinit(parsed);
    return out->pem != NULL;
}

void http_tls_identify(gnutls_session_t session, struct http_certificate *out)
{
    *out = (struct http_certificate){.state = HTTP_CERTIFICATE_NONE};
    unsigned count = 0;
    const gnutls_datum_t *chain = gnutls_certificate_get_peers(session, &count);
    if (chain == NULL || count == 0) {
        return;
    }
    unsigned char purpose[] = GNUTLS_KP_TLS_WWW_CLIENT;
    gnutls_typed_vdata_st check = {.type = GNUTLS_DT_KEY_PURPOSE_OID, .data = purpose};
    unsigned faults = 0;
    bool valid = gnutls_certificate_verify_peers(session, &check, 1, &faults) == 0 && faults == 0 &&
                 describe(&chain[0], out);
    out->state = valid ? HTTP_CERTIFICATE_VERIFIED : HTTP_CERTIFICATE_INVALID;
}

void http_tls_forget(struct http_certificate *certificate)
{
    for (size_t i = 0; i < certificate->name_count; i++) {
        free(certificate->names[i]);
    }
    free(certificate->common_name);
    free(certificate->pem);
}
