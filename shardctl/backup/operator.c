/* See operator.h. */
#include "shardctl/backup/operator.h"

#include "client/client_rpc.h"
#include "server/auth/certificate.h"
#include "server/auth/token.h"
#include <arpa/inet.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <string.h>

static const struct roles_user *find_by_alternative_name(const struct roles *roles,
                                                         const GENERAL_NAME *alternative)
{
    char name[ROLES_NAME_BYTES_MAX] = "";
    int type = 0;
    const ASN1_STRING *value = GENERAL_NAME_get0_value(alternative, &type);
    bool is_text = type == GEN_DNS || type == GEN_EMAIL || type == GEN_URI;
    size_t size = is_text || type == GEN_IPADD ? (size_t)ASN1_STRING_length(value) : 0;
    if (is_text && size < sizeof(name)) {
        memcpy(name, ASN1_STRING_get0_data(value), size);
    } else if (size == sizeof(struct in_addr) || size == sizeof(struct in6_addr)) {
        (void)inet_ntop(size == sizeof(struct in_addr) ? AF_INET : AF_INET6,
                        ASN1_STRING_get0_data(value), name, sizeof(name));
    }
    return roles_find_user(roles, name);
}

static const struct roles_user *find_by_certificate(const struct roles *roles,
                                                    const X509 *certificate)
{
    char name[ROLES_NAME_BYTES_MAX] = "";
    (void)X509_NAME_get_text_by_NID(X509_get_subject_name(certificate), NID_commonName, name,
                                    sizeof(name));
    const struct roles_user *user = roles_find_user(roles, name);
    GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    for (int i = 0; user == NULL && i < sk_GENERAL_NAME_num(names); i++) {
        user = find_by_alternative_name(roles, sk_GENERAL_NAME_value(names, i));
    }
    GENERAL_NAMES_free(names);
    return user;
}

/* A token takes precedence over the certificate's names. */
static const struct roles_user *find_user(const struct ctl *ctl, const struct roles *roles,
                                          const X509 *certificate)
{
    const struct client_tls_files files = {.token_file = ctl->token_file};
    char why[SKV_ERROR_TEXT_BYTES];
    const struct roles_user *user = NULL;
    struct buf text = {0};
    if (client_token_read(&files, &text, why, sizeof(why)) == 0) {
        char name[ROLES_NAME_BYTES_MAX];
        uint64_t expires_ms = 0;
        user = text.size > 0 ? token_user(roles, (const char *)text.data, name, &expires_ms)
                             : find_by_certificate(roles, certificate);
        if (expires_ms != 0 && expires_ms <= clock_wall_ns(ctl->clock) / NS_PER_MS) {
            user = NULL;
        }
    }
    explicit_bzero(text.data, text.size);
    buf_deinit(&text);
    return user;
}

bool operator_is_admin(const struct ctl *ctl, const struct roles *roles)
{
    struct certificate own;
    if (ctl->tls_certificate == NULL || certificate_read(ctl->tls_certificate, &own) != 0 ||
        revocations_contain(&roles->revoked, &own.id)) {
        return false;
    }
    BIO *file = BIO_new_file(ctl->tls_certificate, "r");
    X509 *certificate = file != NULL ? PEM_read_bio_X509(file, NULL, NULL, NULL) : NULL;
    const struct roles_user *user = certificate != NULL ? find_user(ctl, roles, certificate) : NULL;
    X509_free(certificate);
    (void)BIO_free(file);
    return (roles_rights(roles, user) & RIGHT_ADMIN) != 0;
}
