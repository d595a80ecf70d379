/* See issuer.h. OpenSSL fails on valid input only if memory runs out, which ends the process. */
#include "cluster/control/issuer.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "base/vfs/vfs.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <unistd.h>

enum { SERIAL_BITS = 127 };

static void check(bool succeeded)
{
    ASSERT(succeeded);
}

static BIO *bio_of(struct bytes pem)
{
    BIO *bio = BIO_new_mem_buf(pem.size > 0 ? (const void *)pem.data : "",
                               pem.size < INT_MAX ? (int)pem.size : 0);
    check(bio != NULL);
    return bio;
}

/* takes `bio` */
static void drain(BIO *bio, struct buf *out)
{
    char *data = NULL;
    long size = BIO_get_mem_data(bio, &data);
    buf_append(out, data, (size_t)size);
    BIO_free(bio);
}

/* The empty passphrase keeps OpenSSL from prompting on the terminal. */
static EVP_PKEY *read_key(struct bytes pem, bool is_private)
{
    char passphrase[] = "";
    BIO *bio = bio_of(pem);
    EVP_PKEY *key = is_private ? PEM_read_bio_PrivateKey(bio, NULL, NULL, passphrase)
                               : PEM_read_bio_PUBKEY(bio, NULL, NULL, passphrase);
    BIO_free(bio);
    ERR_clear_error();
    return key;
}

void issuer_create_key(struct buf *out)
{
    EVP_PKEY *key = EVP_PKEY_Q_keygen(NULL, NULL, "EC", "P-256");
    BIO *bio = BIO_new(BIO_s_mem());
    check(key != NULL && PEM_write_bio_PrivateKey(bio, key, NULL, NULL, 0, NULL, NULL) == 1);
    drain(bio, out);
    EVP_PKEY_free(key);
}

int issuer_public_key(struct bytes key, struct buf *out)
{
    EVP_PKEY *pair = read_key(key, true);
    if (pair == NULL) {
        return ERR_INVALID;
    }
    BIO *bio = BIO_new(BIO_s_mem());
    check(PEM_write_bio_PUBKEY(bio, pair) == 1);
    drain(bio, out);
    EVP_PKEY_free(pair);
    return 0;
}

/* gives; NULL: the name is not a valid common name, or OpenSSL cannot encode the key. It reads some
 * keys that it cannot write, such as the point at infinity. */
static X509 *begin_certificate(const char *name, EVP_PKEY *key, uint64_t expires_ms)
{
    X509 *certificate = X509_new();
    BIGNUM *serial = BN_new();
    check(certificate != NULL && serial != NULL);
    check(BN_rand(serial, SERIAL_BITS, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1);
    check(BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(certificate)) != NULL);
    BN_free(serial);
    check(X509_set_version(certificate, X509_VERSION_3) == 1);
    check(ASN1_TIME_set(X509_getm_notBefore(certificate), 0));
    check(ASN1_TIME_set(X509_getm_notAfter(certificate), (time_t)(expires_ms / 1000)));
    if (X509_set_pubkey(certificate, key) != 1 ||
        X509_NAME_add_entry_by_NID(X509_get_subject_name(certificate), NID_commonName,
                                   MBSTRING_UTF8, (const unsigned char *)name, -1, -1, 0) != 1) {
        ERR_clear_error();
        X509_free(certificate);
        return NULL;
    }
    return certificate;
}

static void extend(X509 *certificate, X509 *ca, int nid, const char *value)
{
    X509V3_CTX context;
    X509V3_set_ctx(&context, ca, certificate, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &context, nid, value);
    check(extension != NULL && X509_add_ext(certificate, extension, -1) == 1);
    X509_EXTENSION_free(extension);
}

static void add_host(GENERAL_NAMES *names, const char *host)
{
    struct in6_addr parsed;
    bool is_ip = inet_pton(AF_INET, host, &parsed) == 1 || inet_pton(AF_INET6, host, &parsed) == 1;
    GENERAL_NAME *name = a2i_GENERAL_NAME(NULL, NULL, NULL, is_ip ? GEN_IPADD : GEN_DNS, host, 0);
    check(name != NULL && sk_GENERAL_NAME_push(names, name) > 0);
}

static void add_hosts(X509 *certificate, const struct issuer_subject *subject)
{
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    add_host(names, subject->host);
    if (subject->former_host != NULL) {
        add_host(names, subject->former_host);
    }
    check(X509_add1_ext_i2d(certificate, NID_subject_alt_name, names, 0, X509V3_ADD_DEFAULT) == 1);
    GENERAL_NAMES_free(names);
}

/* takes `certificate` */
static void finish_certificate(X509 *certificate, X509 *ca, EVP_PKEY *ca_key, struct buf *out)
{
    BIO *bio = BIO_new(BIO_s_mem());
    check(X509_set_issuer_name(certificate, X509_get_subject_name(ca)) == 1);
    extend(certificate, ca, NID_subject_key_identifier, "hash");
    if (ca != certificate) {
        extend(certificate, ca, NID_authority_key_identifier, "keyid");
    }
    check(X509_sign(certificate, ca_key, EVP_sha256()) > 0);
    check(PEM_write_bio_X509(bio, certificate) == 1);
    drain(bio, out);
    X509_free(certificate);
}

static uint64_t ca_expiry_ms(uint64_t now_ms)
{
    return (now_ms > ISSUER_CLOCK_SET_MS ? now_ms : ISSUER_CLOCK_SET_MS) + (10 * ISSUER_TTL_MS_MAX);
}

/* Without the nodes' and the administrator's certificates, nobody could request better ones. */
static uint64_t expiry_ms(const struct issuer_subject *subject, uint64_t now_ms)
{
    bool is_essential = subject->user == NULL || subject->ttl_ms == ISSUER_TTL_MS_MAX;
    return is_essential && now_ms < ISSUER_CLOCK_SET_MS
               ? ISSUER_CLOCK_SET_MS + (3 * ISSUER_TTL_MS_MAX)
               : now_ms + subject->ttl_ms;
}

static void certify_ca(EVP_PKEY *pair, uint64_t now_ms, struct buf *out)
{
    X509 *ca = begin_certificate("shardkv CA", pair, ca_expiry_ms(now_ms));
    extend(ca, ca, NID_basic_constraints, "critical,CA:TRUE,pathlen:0");
    extend(ca, ca, NID_key_usage, "critical,keyCertSign,cRLSign");
    finish_certificate(ca, ca, pair, out);
}

void issuer_create_ca(uint64_t now_ms, struct buf *certificate, struct buf *key)
{
    size_t start = key->size;
    issuer_create_key(key);
    EVP_PKEY *pair = read_key(bytes_of(key->data + start, key->size - start), true);
    certify_ca(pair, now_ms, certificate);
    EVP_PKEY_free(pair);
}

int issuer_redate_ca(const struct issuer *issuer, uint64_t now_ms, struct buf *out)
{
    BIO *bio = bio_of(issuer->certificate);
    X509 *ca = PEM_read_bio_X509(bio, NULL, NULL, NULL);
    EVP_PKEY *pair = read_key(issuer->key, true);
    bool usable = ca != NULL && pair != NULL && EVP_PKEY_is_a(pair, "EC") &&
                  X509_check_private_key(ca, pair) == 1;
    if (usable) {
        certify_ca(pair, now_ms, out);
    }
    EVP_PKEY_free(pair);
    X509_free(ca);
    BIO_free(bio);
    ERR_clear_error();
    return usable ? 0 : ERR_INVALID;
}

void issuer_node_name(const char *host, char out[ISSUER_NAME_BYTES_MAX])
{
    (void)snprintf(out, ISSUER_NAME_BYTES_MAX, ISSUER_NODE_PREFIX "%s", host);
}

static void set_epoch(X509 *certificate, const struct issuer_subject *subject)
{
    enum { EPOCH_BYTES = 7, CLUSTER_BYTES = 4, RANDOM_BYTES = 8 };
    uint64_t epoch = subject->epoch;
    ASSERT(epoch <= ISSUER_EPOCH_MAX);
    uint8_t serial[EPOCH_BYTES + CLUSTER_BYTES + RANDOM_BYTES];
    for (size_t i = 0; i < EPOCH_BYTES; i++) {
        serial[EPOCH_BYTES - 1 - i] = (uint8_t)((ISSUER_EPOCH_MAX + 1 + epoch) >> (8 * i));
    }
    for (size_t i = 0; i < CLUSTER_BYTES; i++) {
        serial[EPOCH_BYTES + CLUSTER_BYTES - 1 - i] = (uint8_t)(subject->cluster_uid >> (8 * i));
    }
    check(RAND_bytes(serial + EPOCH_BYTES + CLUSTER_BYTES, RANDOM_BYTES) == 1);
    check(ASN1_STRING_set(X509_get_serialNumber(certificate), serial, sizeof(serial)) == 1);
}

int issuer_sign(const struct issuer *issuer, const struct issuer_subject *subject, uint64_t now_ms,
                struct buf *out)
{
    char node_name[ISSUER_NAME_BYTES_MAX];
    issuer_node_name(subject->host != NULL ? subject->host : "", node_name);
    BIO *bio = bio_of(issuer->certificate);
    X509 *ca = PEM_read_bio_X509(bio, NULL, NULL, NULL);
    EVP_PKEY *ca_key = read_key(issuer->key, true);
    EVP_PKEY *key = read_key(subject->public_key, false);
    bool usable = ca != NULL && ca_key != NULL && key != NULL && EVP_PKEY_is_a(ca_key, "EC") &&
                  X509_get0_subject_key_id(ca) != NULL;
    X509 *certificate = usable
                            ? begin_certificate(subject->user != NULL ? subject->user : node_name,
                                                key, expiry_ms(subject, now_ms))
                            : NULL;
    int error = certificate != NULL ? 0 : ERR_INVALID;
    if (error == 0) {
        extend(certificate, ca, NID_basic_constraints, "critical,CA:FALSE");
        extend(certificate, ca, NID_key_usage, "critical,digitalSignature");
        extend(certificate, ca, NID_ext_key_usage,
               subject->host != NULL ? "serverAuth,clientAuth" : "clientAuth");
        if (subject->host != NULL) {
            add_hosts(certificate, subject);
        }
        if (subject->user == NULL && subject->epoch != 0) {
            set_epoch(certificate, subject);
        }
        finish_certificate(certificate, ca, ca_key, out);
    }
    EVP_PKEY_free(key);
    EVP_PKEY_free(ca_key);
    X509_free(ca);
    BIO_free(bio);
    return error;
}

static uint64_t unix_ms_of(const ASN1_TIME *date)
{
    struct tm fields = {0};
    time_t seconds = ASN1_TIME_to_tm(date, &fields) == 1 ? timegm(&fields) : 0;
    return seconds > 0 ? (uint64_t)seconds * 1000 : 0;
}

static void read_host(const GENERAL_NAME *name, char out[ADDRESS_BYTES_MAX])
{
    int type = -1;
    const ASN1_STRING *value = name != NULL ? GENERAL_NAME_get0_value(name, &type) : NULL;
    int size = type == GEN_DNS || type == GEN_IPADD ? ASN1_STRING_length(value) : 0;
    if (type == GEN_DNS) {
        (void)snprintf(out, ADDRESS_BYTES_MAX, "%.*s", size, ASN1_STRING_get0_data(value));
    } else if (size == sizeof(struct in_addr) || size == sizeof(struct in6_addr)) {
        (void)inet_ntop(size == sizeof(struct in_addr) ? AF_INET : AF_INET6,
                        ASN1_STRING_get0_data(value), out, ADDRESS_BYTES_MAX);
    }
}

static struct issuer_summary parse_summary(struct bytes pem)
{
    struct issuer_summary summary = {0};
    BIO *bio = bio_of(pem);
    X509 *certificate = PEM_read_bio_X509(bio, NULL, NULL, NULL);
    if (certificate != NULL) {
        GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
        summary.starts_ms = unix_ms_of(X509_get0_notBefore(certificate));
        summary.expires_ms = unix_ms_of(X509_get0_notAfter(certificate));
        read_host(sk_GENERAL_NAME_value(names, 0), summary.host);
        read_host(sk_GENERAL_NAME_value(names, 1), summary.former_host);
        GENERAL_NAMES_free(names);
    }
    X509_free(certificate);
    BIO_free(bio);
    ERR_clear_error();
    return summary;
}

/* Every heartbeat needs the node's certificate, and OpenSSL takes a millisecond to parse it. */
struct issuer_summary issuer_summarize(struct bytes pem)
{
    static _Thread_local uint32_t last_crc;
    static _Thread_local struct issuer_summary last;
    uint32_t crc = pem.size > 0 ? crc32c_extend(0, pem.data, pem.size) : 0;
    if (crc != last_crc) {
        last_crc = crc;
        last = parse_summary(pem);
    }
    return last;
}

int issuer_save(const char *dir, const char *name, struct bytes pem)
{
    /* vfs_write_atomic keeps the mode of its temporary file. */
    char temporary[VFS_PATH_BYTES_MAX];
    if (snprintf(temporary, sizeof(temporary), "%s/%s.tmp", dir, name) >= (int)sizeof(temporary)) {
        return ERR_TOO_LARGE;
    }
    (void)unlink(temporary);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return errno == ENOSPC ? ERR_NO_SPACE : ERR_IO;
    }
    return close(fd) == 0 ? vfs_write_atomic(vfs_system(), dir, name, pem) : ERR_IO;
}
