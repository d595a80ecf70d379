/* Finds the user name under which the servers know the submitter, and adds its tag to the job's ID.
 * The servers verify the tag on every access (server/auth/job_access.h). */
#include "shardctl/job/job.h"

#include "base/assert.h"
#include "client/client_rpc.h"
#include "mapreduce/job_permissions.h"
#include "server/auth/job_access.h"

#include <arpa/inet.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>

static_assert((int)JOB_OWNED_ID_BYTES < (int)JOB_ID_BYTES, "workers ignore longer IDs");

/* Ignores what cannot be a user name. */
static void add_name(json_t *names, const char *name, size_t size)
{
    bool valid = size > 0 && size < ROLES_NAME_BYTES_MAX;
    for (size_t i = 0; i < size && valid; i++) {
        valid = name[i] > ' ' && name[i] <= '~';
    }
    if (valid) {
        (void)json_array_append_new(names, json_stringn(name, size));
    }
}

static void add_token_user(const struct ctl *ctl, json_t *names)
{
    char why[SKV_ERROR_TEXT_BYTES];
    struct buf text = {0};
    const struct client_tls_files files = {.token_file = ctl->token_file};
    int error = client_token_read(&files, &text, why, sizeof(why));
    const char *token = (const char *)text.data;
    const char *dot = error == 0 ? strrchr(token, '.') : NULL;
    if (dot != NULL) {
        add_name(names, token, (size_t)(dot - token));
    }
    explicit_bzero(text.data, text.size);
    buf_deinit(&text);
}

static void add_alternative_name(json_t *names, const GENERAL_NAME *name)
{
    char address[INET6_ADDRSTRLEN];
    int type;
    const ASN1_STRING *value = GENERAL_NAME_get0_value(name, &type);
    if (type != GEN_DNS && type != GEN_EMAIL && type != GEN_URI && type != GEN_IPADD) {
        return;
    }
    const char *data = (const char *)ASN1_STRING_get0_data(value);
    size_t size = (size_t)ASN1_STRING_length(value);
    if (type != GEN_IPADD) {
        add_name(names, data, size);
    } else if ((size == 4 || size == 16) &&
               inet_ntop(size == 4 ? AF_INET : AF_INET6, data, address, sizeof(address)) != NULL) {
        add_name(names, address, strlen(address));
    }
}

static void add_certificate_names(const char *path, json_t *names)
{
    BIO *file = BIO_new_file(path, "r");
    X509 *certificate = file != NULL ? PEM_read_bio_X509(file, NULL, NULL, NULL) : NULL;
    BIO_free(file);
    if (certificate == NULL) {
        return;
    }
    const X509_NAME *subject = X509_get_subject_name(certificate);
    int index = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    if (index >= 0) {
        unsigned char *text = NULL;
        int size = ASN1_STRING_to_UTF8(
            &text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, index)));
        add_name(names, (const char *)text, size > 0 ? (size_t)size : 0);
        OPENSSL_free(text);
    }
    GENERAL_NAMES *others = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    for (int i = 0; i < sk_GENERAL_NAME_num(others); i++) {
        add_alternative_name(names, sk_GENERAL_NAME_value(others, i));
    }
    GENERAL_NAMES_free(others);
    X509_free(certificate);
}

int job_set_owner(struct ctl *ctl, struct skv_client *client, char id[JOB_ID_BYTES], json_t *job)
{
    ASSERT(strlen(id) == JOB_SERIAL_BYTES);
    if (ctl->tls_certificate == NULL) {
        return CTL_DONE;
    }
    json_t *names = json_array(), *name;
    size_t i;
    int code = SKV_OK;
    add_token_user(ctl, names);
    add_certificate_names(ctl->tls_certificate, names);
    json_array_foreach(names, i, name)
    {
        id[JOB_SERIAL_BYTES] = '-';
        job_access_owner_tag(json_string_value(name), id + JOB_SERIAL_BYTES + 1);
        (void)json_object_set(job, "user", name);
        (void)json_object_set_new(job, "id", json_string(id));
        code = job_query_permission(client, id, json_string_value(name), JOB_ACTION_SUBMIT, "");
        if (code != SKV_DENIED) {
            break;
        }
    }
    json_decref(names);
    if (code == SKV_DENIED) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "no permission to submit jobs: that requires readwrite access to the "
                        "prefix '" JOB_OWN_PREFIX "'");
    }
    return code == SKV_OK ? CTL_DONE : job_fail_code(ctl, code, "checking permissions");
}
