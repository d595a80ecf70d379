/* See tls.h. */
#include "gateway/common/net/tls.h"

#include "base/node/self_report.h"
#include "base/rpc/tls/file_watch.h"
#include "gateway/common/process/log.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <string.h>

enum { PEER_CHAIN_BYTES_MAX = 16 * 1024 }; /* a connection keeps the chain, in parsed form */

static const struct rpc_tls_files *paths;
static struct bytes offered;
static int verify_mode = SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT;
static SSL_CTX *current;
static char refusal[512]; /* of the files on disk; "": they are in use */
static uint32_t ca_removal_count;
static struct tls_watch watch; /* polling it costs far less than a handshake */

const char *listen_tls_take_error(void)
{
    unsigned long error = ERR_get_error();
    ERR_clear_error();
    const char *text =
        ERR_SYSTEM_ERROR(error) ? strerror(ERR_GET_REASON(error)) : ERR_reason_error_string(error);
    return text != NULL ? text : "unknown error";
}

void listen_tls_offer(const char *protocols)
{
    offered = bytes_of_string(protocols);
}

void listen_tls_waive_certificates(void)
{
    verify_mode = SSL_VERIFY_PEER;
}

static int select_protocol(SSL *tls, const unsigned char **name, unsigned char *name_size,
                           const unsigned char *wanted, unsigned wanted_size, void *unused)
{
    (void)tls;
    (void)unused;
    int result = SSL_select_next_proto((unsigned char **)name, name_size, offered.data,
                                       (unsigned)offered.size, wanted, wanted_size);
    return result == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_NOACK;
}

static void configure(SSL_CTX *context)
{
    static const unsigned char name[] = "shardkv-gateway";
    static char no_password[] = ""; /* OpenSSL would otherwise prompt for one */
    SSL_CTX_set_default_passwd_cb_userdata(context, no_password);
    SSL_CTX_set_session_id_context(context, name, sizeof(name) - 1);
    SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
    /* Requests are self-delimiting, so truncation is detected without a closing alert. */
    SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER |
                                  SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_read_ahead(context, 1);
    SSL_CTX_set_max_cert_list(context, PEER_CHAIN_BYTES_MAX);
    /* The cache would keep 20,480 closed sessions with their certificates. */
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    if (offered.size > 0) {
        SSL_CTX_set_alpn_select_cb(context, select_protocol, NULL);
    }
    if (paths->ca != NULL) {
        SSL_CTX_set_verify(context, verify_mode, NULL);
        /* A resumed session would keep its certificate, also after the client has renewed that. */
        SSL_CTX_set_options(context, SSL_OP_NO_TICKET);
        (void)SSL_CTX_set_num_tickets(context, 0);
    }
}

/* Returns the path of an unusable file, or NULL. */
static const char *use_files(SSL_CTX *context)
{
    if (SSL_CTX_use_certificate_chain_file(context, paths->certificate) != 1) {
        return paths->certificate;
    }
    if (SSL_CTX_use_PrivateKey_file(context, paths->key, SSL_FILETYPE_PEM) != 1 ||
        SSL_CTX_check_private_key(context) != 1) {
        return paths->key;
    }
    if (paths->ca != NULL && SSL_CTX_load_verify_locations(context, paths->ca, NULL) != 1) {
        return paths->ca;
    }
    return NULL;
}

static bool keeps_all_cas(const SSL_CTX *next)
{
    STACK_OF(X509_OBJECT) *before = X509_STORE_get0_objects(SSL_CTX_get_cert_store(current));
    STACK_OF(X509_OBJECT) *after = X509_STORE_get0_objects(SSL_CTX_get_cert_store(next));
    for (int i = 0; i < sk_X509_OBJECT_num(before); i++) {
        if (X509_OBJECT_retrieve_match(after, sk_X509_OBJECT_value(before, i)) == NULL) {
            return false;
        }
    }
    return true;
}

static bool replace_context(char *why, size_t why_size)
{
    const char *unusable = "OpenSSL";
    SSL_CTX *context = SSL_CTX_new(TLS_server_method());
    if (context != NULL) {
        configure(context);
        unusable = use_files(context);
    }
    if (unusable != NULL) {
        snprintf(why, why_size, "cannot use %s: %s", unusable, listen_tls_take_error());
        SSL_CTX_free(context);
        return false;
    }
    ca_removal_count += current != NULL && !keeps_all_cas(context);
    SSL_CTX_free(current); /* open connections hold their own references */
    current = context;
    return true;
}

bool listen_tls_load(const struct rpc_tls_files *files, char *why, size_t why_size)
{
    paths = files;
    (void)tls_watch_poll(&watch, paths);
    return replace_context(why, why_size);
}

void listen_tls_poll(void)
{
    if (paths != NULL && tls_watch_poll(&watch, paths)) {
        refusal[0] = '\0';
        if (replace_context(refusal, sizeof(refusal))) {
            log_event(LOG_INFO, gateway_event("tls_renewed"), "file=%s", paths->certificate);
        } else {
            log_event(LOG_WARN, gateway_event("tls_not_renewed"), "why=\"%s\"", refusal);
        }
    }
}

void listen_tls_tick(void)
{
    if (current == NULL) {
        return;
    }
    listen_tls_poll();
    if (refusal[0] != '\0') {
        self_report_fault(SELF_FAULT_LISTENER_TLS,
                          "keeps its previous certificate for clients (%s); correct the files",
                          refusal);
    } else if (X509_cmp_current_time(X509_get0_notAfter(SSL_CTX_get0_certificate(current))) < 0) {
        self_report_fault(SELF_FAULT_LISTENER_TLS,
                          "offers its clients an expired certificate; renew %s",
                          paths->certificate);
    } else {
        self_report_clear(SELF_FAULT_LISTENER_TLS);
    }
}

uint32_t listen_tls_ca_removals(void)
{
    return ca_removal_count;
}

SSL *listen_tls_accept(int fd)
{
    listen_tls_poll();
    SSL *tls = SSL_new(current);
    if (tls == NULL || SSL_set_fd(tls, fd) != 1) {
        SSL_free(tls);
        return NULL;
    }
    SSL_set_accept_state(tls);
    return tls;
}
