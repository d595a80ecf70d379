/* See issuer.h. OpenSSL fails on valid input only if memory runs out, which ends the process. */
#include "cluster/control/issuer.h"

#include "base/assert.h"
#include "base/vfs/vfs.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <unistd.h>

enum { BACKDATE_S = 3600, SERIAL_BITS = 127, COMMON_NAME_BYTES_MAX = 64 };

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
static X509 *begin_certificate(const char *name, EVP_PKEY *key, uint64_t now_ms, uint64_t ttl_ms)
{
    X509 *certificate = X509_new();
    BIGNUM *serial = BN_new();
    check(certificate != NULL && serial != NULL);
    check(BN_rand(serial, SERIAL_BITS, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1);
    check(BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(certificate)) != NULL);
    BN_free(serial);
    check(X509_set_version(certificate, X509_VERSION_3) == 1);
    check(ASN1_TIME_set(X509_getm_notBefore(certificate), (time_t)(now_ms / 1000) - BACKDATE_S));
    check(ASN1_TIME_set(X509_getm_notAfter(certificate), (time_t)((now_ms + ttl_ms) / 1000)));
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

static void add_host(X509 *certificate, const char *host)
{
    struct in6_addr parsed;
    bool is_ip = inet_pton(AF_INET, host, &parsed) == 1 || inet_pton(AF_INET6, host, &parsed) == 1;
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    GENERAL_NAME *name = a2i_GENERAL_NAME(NULL, NULL, NULL, is_ip ? GEN_IPADD : GEN_DNS, host, 0);
    check(name != NULL && sk_GENERAL_NAME_push(names, name) > 0);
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

void issuer_create_ca(uint64_t now_ms, struct buf *certificate, struct buf *key)
{
    size_t start = key->size;
    issuer_create_key(key);
    EVP_PKEY *pair = read_key(bytes_of(key->data + start, key->size - start), true);
    X509 *ca = begin_certificate("shardkv CA", pair, now_ms, 3 * ISSUER_TTL_MS_MAX);
    extend(ca, ca, NID_basic_constraints, "critical,CA:TRUE,pathlen:0");
    extend(ca, ca, NID_key_usage, "critical,keyCertSign,cRLSign");
    finish_certificate(ca, ca, pair, certificate);
    EVP_PKEY_free(pair);
}

int issuer_sign(const struct issuer *issuer, const struct issuer_subject *subject, uint64_t now_ms,
                struct buf *out)
{
    char node_name[COMMON_NAME_BYTES_MAX + 1];
    (void)snprintf(node_name, sizeof(node_name), ISSUER_NODE_PREFIX "%s",
                   subject->host != NULL ? subject->host : "");
    BIO *bio = bio_of(issuer->certificate);
    X509 *ca = PEM_read_bio_X509(bio, NULL, NULL, NULL);
    EVP_PKEY *ca_key = read_key(issuer->key, true);
    EVP_PKEY *key = read_key(subject->public_key, false);
    bool usable = ca != NULL && ca_key != NULL && key != NULL && EVP_PKEY_is_a(ca_key, "EC") &&
                  X509_get0_subject_key_id(ca) != NULL;
    X509 *certificate = usable
                            ? begin_certificate(subject->user != NULL ? subject->user : node_name,
                                                key, now_ms, subject->ttl_ms)
                            : NULL;
    int error = certificate != NULL ? 0 : ERR_INVALID;
    if (error == 0) {
        extend(certificate, ca, NID_basic_constraints, "critical,CA:FALSE");
        extend(certificate, ca, NID_key_usage, "critical,digitalSignature");
        extend(certificate, ca, NID_ext_key_usage,
               subject->host != NULL ? "serverAuth,clientAuth" : "clientAuth");
        if (subject->host != NULL) {
            add_host(certificate, subject->host);
        }
        finish_certificate(certificate, ca, ca_key, out);
    }
    EVP_PKEY_free(key);
    EVP_PKEY_free(ca_key);
    X509_free(ca);
    BIO_free(bio);
    return error;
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
