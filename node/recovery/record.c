/* See record.h.
 *
 * All nodes keep the records, including nodes that join later, and send them to a lost address
 * every second while no node answers there. A node asks all others before it starts its replicas,
 * and keeps asking the silent ones. It accepts only a signer that it knows, and that is neither
 * removed nor revoked as far as it knows. */
#include "node/recovery/record.h"

#include "base/rpc/tls/file_watch.h"
#include "base/rpc/tls/user_certificate.h"
#include "node/recovery/recovery_internal.h"
#include "proto/instance_id.h"
#include "server/auth/auth.h"
#include "server/auth/certificate.h"

#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

enum { KEY_BYTES = 17, SIGNATURE_BYTES_MAX = 2048 };

static char no_passphrase[] = ""; /* keeps OpenSSL from prompting */

const json_t *record_body(const json_t *record)
{
    return json_object_get(record, "body");
}

bool record_lists_lost(const json_t *record, const char *address)
{
    return recovery__has_text(json_object_get(record_body(record), "lost"), address);
}

bool record_ignores(const json_t *record, const json_t *other)
{
    const json_t *body = record_body(record);
    return record_lists_lost(other, json_text(body, "node")) &&
           !recovery__has_id(json_object_get(body, "after"),
                             recovery__id(record_body(other), "to"));
}

/* ---- signatures ---- */

/* The prefix keeps the signature from being valid for anything else. */
static void append_signed_text(const json_t *record, struct buf *out)
{
    char *body = json_dumps(record_body(record), JSON_COMPACT | JSON_SORT_KEYS);
    buf_printf(out, "shardkv recovery\n%s", body != NULL ? body : "");
    free(body);
}

/* gives the certificates in `pem`. */
static STACK_OF(X509) * read_chain(const char *pem)
{
    STACK_OF(X509) *chain = sk_X509_new_null();
    BIO *bio = BIO_new_mem_buf(pem, -1);
    for (X509 *next; (next = PEM_read_bio_X509(bio, NULL, NULL, no_passphrase)) != NULL;) {
        (void)sk_X509_push(chain, next);
    }
    BIO_free(bio);
    return chain;
}

/* gives only the certificates, because the operator's file may also contain the private key. */
static json_t *chain_json(STACK_OF(X509) * chain)
{
    BIO *bio = BIO_new(BIO_s_mem());
    for (int i = 0; i < sk_X509_num(chain); i++) {
        (void)PEM_write_bio_X509(bio, sk_X509_value(chain, i));
    }
    char *data = NULL;
    long size = BIO_get_mem_data(bio, &data);
    json_t *pem = json_stringn(data, (size_t)size);
    BIO_free(bio);
    return pem;
}

static bool sign(json_t *record, const struct rpc_tls own)
{
    uint8_t signature[SIGNATURE_BYTES_MAX];
    size_t size = sizeof(signature);
    struct buf text = {0};
    append_signed_text(record, &text);
    STACK_OF(X509) *chain = read_chain(own.certificate_pem);
    BIO *bio = BIO_new_mem_buf(own.key_pem, -1);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(bio, NULL, NULL, no_passphrase);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool is_signed = key != NULL && sk_X509_num(chain) > 0 &&
                     X509_check_private_key(sk_X509_value(chain, 0), key) == 1 &&
                     EVP_DigestSignInit(context, NULL, NULL, NULL, key) == 1 &&
                     EVP_DigestSign(context, signature, &size, text.data, text.size) == 1;
    if (is_signed) {
        (void)json_object_set_new(record, "certificate", chain_json(chain));
        (void)json_object_set_new(record, "signature", recovery__hex(bytes_of(signature, size)));
    }
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(key);
    BIO_free(bio);
    sk_X509_pop_free(chain, X509_free);
    buf_deinit(&text);
    ERR_clear_error(); /* gRPC shares this thread's error queue */
    return is_signed;
}

static bool has_signed(const X509 *signer, const json_t *record)
{
    struct buf text = {0};
    struct buf signature = {0};
    append_signed_text(record, &text);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool is_valid =
        recovery__unhex(json_object_get(record, "signature"), &signature) == 0 &&
        EVP_DigestVerifyInit(context, NULL, NULL, NULL, X509_get0_pubkey(signer)) == 1 &&
        EVP_DigestVerify(context, signature.data, signature.size, text.data, text.size) == 1;
    EVP_MD_CTX_free(context);
    buf_deinit(&signature);
    buf_deinit(&text);
    return is_valid;
}

/* A record outlives its certificate. That counts as expired only if it was so when this node got
 * its own, which needs no clock. */
static bool verify(const json_t *record, const char *host, const struct rpc_tls own)
{
    STACK_OF(X509) *chain = read_chain(json_text(record, "certificate"));
    STACK_OF(X509) *own_chain = read_chain(own.certificate_pem);
    STACK_OF(X509) *trusted = read_chain(own.ca_pem);
    X509 *signer = sk_X509_value(chain, 0);
    X509_STORE_CTX *context = X509_STORE_CTX_new();
    bool is_valid = signer != NULL && sk_X509_num(own_chain) > 0 &&
                    X509_STORE_CTX_init(context, NULL, signer, chain) == 1;
    if (is_valid) {
        X509_STORE_CTX_set0_trusted_stack(context, trusted);
        X509_STORE_CTX_set_flags(context, X509_V_FLAG_NO_CHECK_TIME | X509_V_FLAG_PARTIAL_CHAIN);
        is_valid = X509_verify_cert(context) == 1 &&
                   ASN1_TIME_compare(X509_get0_notAfter(signer),
                                     X509_get0_notBefore(sk_X509_value(own_chain, 0))) >= 0 &&
                   (X509_check_ip_asc(signer, host, 0) == 1 ||
                    X509_check_host(signer, host, 0, 0, NULL) == 1) &&
                   has_signed(signer, record);
    }
    X509_STORE_CTX_free(context);
    sk_X509_pop_free(trusted, X509_free);
    sk_X509_pop_free(own_chain, X509_free);
    sk_X509_pop_free(chain, X509_free);
    ERR_clear_error();
    return is_valid;
}

struct signer {
    struct certificate certificate;
    bool is_revoked;
};

static void check_revoked(void *context, const struct roles *rules)
{
    struct signer *signer = context;
    signer->is_revoked = revocations_contain(&rules->revoked, &signer->certificate.id);
}

bool record_is_authentic(const struct agent *agent, const json_t *record)
{
    if (agent->security == AGENT_PLAINTEXT) {
        return true;
    }
    const char *pem = json_text(record, "certificate");
    char address[ADDRESS_BYTES_MAX];
    char host[ADDRESS_BYTES_MAX];
    struct signer signer = {0};
    if (topology_parse_address(bytes_of_string(json_text(record_body(record), "node")), address) !=
            0 ||
        !certificate_parse(bytes_of_string(pem), &signer.certificate)) {
        return false;
    }
    topology_host(address, host);
    auth_read_roles(agent__auth(agent), check_revoked, &signer);
    struct tls_texts own = {0};
    bool is_authentic = !signer.is_revoked && !tls_is_user_certificate(pem) &&
                        auth_knows_host(agent__auth(agent), host) &&
                        (agent->security != AGENT_BUILTIN_CA ||
                         node_link_knows_key(signer.certificate.id.key_hash)) &&
                        tls_texts_read(&agent->tls, &own) == 0 &&
                        verify(record, host, tls_texts_view(&own));
    tls_texts_deinit(&own);
    return is_authentic;
}

/* ---- sets ---- */

static const char *key_of(uint64_t to, char out[KEY_BYTES])
{
    (void)snprintf(out, KEY_BYTES, "%016" PRIx64, to);
    return out;
}

bool records_have(const json_t *records, uint64_t to)
{
    char key[KEY_BYTES];
    return json_object_get(records, key_of(to, key)) != NULL;
}

bool records_add(json_t *records, const json_t *record)
{
    char key[KEY_BYTES];
    uint64_t to = recovery__id(record_body(record), "to");
    return to != 0 && !records_have(records, to) && json_object_size(records) < RECORDS_MAX &&
           json_object_set_new(records, key_of(to, key), json_deep_copy(record)) == 0;
}

bool records_create(json_t *records, const struct agent *agent, const json_t *plan, uint64_t to)
{
    json_t *earlier = json_array();
    json_t *after = json_array();
    const char *key;
    json_t *other;
    json_object_foreach(records, key, other)
    {
        uint64_t id = recovery__id(record_body(other), "to");
        if (((id ^ to) & INSTANCE_ID_LINEAGE_MASK) == 0) {
            (void)json_array_append_new(earlier, json_integer((json_int_t)id));
        }
        if (record_lists_lost(other, agent->address)) {
            (void)json_array_append_new(after, json_integer((json_int_t)id));
        }
    }
    json_t *record = json_pack(
        "{s:{s:I, s:s, s:s, s:I, s:I, s:I, s:o, s:O*, s:o, s:O*}}", "body", "cluster_uid",
        (json_int_t)json_uint(agent->state, "cluster_uid"), "tls", json_text(agent->state, "tls"),
        "node", agent->address, "at_ms", (json_int_t)node_link_time_ms(clock_system()), "from",
        (json_int_t)recovery__id(plan, "from"), "to", (json_int_t)to, "earlier", earlier, "lost",
        json_object_get(plan, "lost"), "after", after, "kept", json_object_get(plan, "kept"));
    struct tls_texts own = {0};
    bool is_added =
        (agent->security == AGENT_PLAINTEXT ||
         (tls_texts_read(&agent->tls, &own) == 0 && sign(record, tls_texts_view(&own)))) &&
        records_add(records, record);
    tls_texts_deinit(&own);
    json_decref(record);
    return is_added;
}

/* Whether the recovery was repeated without its node, which failed before it could report it. */
static bool was_repeated(json_t *records, const json_t *record)
{
    const char *key;
    json_t *other;
    json_object_foreach(records, key, other)
    {
        if (recovery__id(record_body(other), "from") == recovery__id(record_body(record), "from") &&
            record_ignores(record, other) && !record_ignores(other, record)) {
            return true;
        }
    }
    return false;
}

static void add_id(json_t *ids, const json_t *id)
{
    if (json_integer_value(id) != 0) {
        (void)json_array_append_new(ids, json_integer(json_integer_value(id)));
    }
}

json_t *records_superseded(json_t *records)
{
    json_t *ids = json_array();
    const char *key;
    json_t *record;
    json_object_foreach(records, key, record)
    {
        const json_t *body = record_body(record);
        const json_t *earlier = json_object_get(body, "earlier");
        for (size_t i = 0; i < json_array_size(earlier); i++) {
            add_id(ids, json_array_get(earlier, i));
        }
        add_id(ids, json_object_get(body, "from"));
        add_id(ids, was_repeated(records, record) ? json_object_get(body, "to") : NULL);
    }
    return ids;
}
