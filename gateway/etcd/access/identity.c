/* See identity.h. The names are those that gRPC would report to a server. */
#include "gateway/etcd/access/identity.h"

#include "base/limits/budget.h"
#include "server/auth/forwarded.h"

#include <arpa/inet.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>

enum { NAMES_MAX = 64 };

/* gives. A name with a NUL becomes empty, so that it cannot pass for a shorter one. */
static char *text_of(const ASN1_STRING *string)
{
    unsigned char *utf8 = NULL;
    int size = string != NULL ? ASN1_STRING_to_UTF8(&utf8, string) : 0;
    bool valid = size > 0 && memchr(utf8, '\0', (size_t)size) == NULL;
    char *text = mem_strdup(valid ? (const char *)utf8 : "");
    OPENSSL_free(utf8);
    return text;
}

static char *alternative_name(const GENERAL_NAME *name)
{
    char address[INET6_ADDRSTRLEN] = "";
    if (name->type == GEN_DNS || name->type == GEN_EMAIL || name->type == GEN_URI) {
        return text_of(name->d.ia5);
    }
    size_t size = name->type == GEN_IPADD ? (size_t)ASN1_STRING_length(name->d.ip) : 0;
    if (size == sizeof(struct in_addr) || size == sizeof(struct in6_addr)) {
        (void)inet_ntop(size == sizeof(struct in_addr) ? AF_INET : AF_INET6,
                        ASN1_STRING_get0_data(name->d.ip), address, sizeof(address));
    }
    return mem_strdup(address);
}

/* gives */
static char *pem_of(X509 *x509)
{
    BIO *output = BIO_new(BIO_s_mem());
    char *data = NULL;
    bool written = output != NULL && PEM_write_bio_X509(output, x509) == 1 &&
                   BIO_write(output, "", 1) == 1 && BIO_get_mem_data(output, &data) > 0;
    char *pem = mem_strdup(written ? data : "");
    BIO_free(output);
    return pem;
}

uint64_t etcd_identity_encode(X509 *x509, struct buf *out)
{
    const X509_NAME *subject = X509_get_subject_name(x509);
    int index = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    char *common_name = text_of(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, index)));
    GENERAL_NAMES *alternatives = X509_get_ext_d2i(x509, NID_subject_alt_name, NULL, NULL);
    char *names[NAMES_MAX];
    size_t count = 0;
    for (; count < NAMES_MAX && (int)count < sk_GENERAL_NAME_num(alternatives); count++) {
        names[count] = alternative_name(sk_GENERAL_NAME_value(alternatives, (int)count));
    }
    char *pem = pem_of(x509);
    const struct rpc_caller caller = {.common_name = common_name,
                                      .names = (const char *const *)names,
                                      .name_count = count,
                                      .certificate = pem};
    struct certificate certificate;
    bool valid = certificate_parse(bytes_of_string(pem), &certificate);
    forwarded_encode(&caller, valid ? &certificate : NULL, out);
    uint64_t account = account_of_user(
        bytes_of_string(common_name[0] == '\0' && count > 0 ? names[0] : common_name));
    for (size_t i = 0; i < count; i++) {
        free(names[i]);
    }
    GENERAL_NAMES_free(alternatives);
    free(common_name);
    free(pem);
    return account;
}
