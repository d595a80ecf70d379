/* See issue.h. */
#include "shardctl/node/issue.h"

#include "base/vfs/vfs.h"
#include "cluster/control/ca_bundle.h"
#include "proto/methods.h"
#include "server/auth/certificate.h"
#include "shardctl/node/report.h"

#include <fcntl.h>
#include <openssl/pem.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PEM_BYTES_MAX = 64 * 1024, USER_BYTES_MAX = 64, OWNER_BYTES_MAX = USER_BYTES_MAX + 2 };

static int read_file(const char *dir, const char *name, struct buf *out)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, name);
    return error != 0 ? error : vfs_read_all(vfs_system(), path, PEM_BYTES_MAX, out);
}

static const char *stem_of(const struct issue_options *options)
{
    return options->file_stem != NULL ? options->file_stem : options->user;
}

/* "" if there is none. */
static void read_owner(struct bytes pem, char out[OWNER_BYTES_MAX])
{
    BIO *input = pem.size > 0 ? BIO_new_mem_buf(pem.data, (int)pem.size) : NULL;
    X509 *x509 = input != NULL ? PEM_read_bio_X509(input, NULL, NULL, NULL) : NULL;
    out[0] = '\0';
    if (x509 != NULL) {
        (void)X509_NAME_get_text_by_NID(X509_get_subject_name(x509), NID_commonName, out,
                                        OWNER_BYTES_MAX);
    }
    X509_free(x509);
    BIO_free(input);
}

/* The user of the certificate that is already in the directory. */
static void read_former_owner(const struct issue_options *options, char out[OWNER_BYTES_MAX])
{
    char file[USER_BYTES_MAX + 8];
    struct buf pem = {0};
    (void)snprintf(file, sizeof(file), "%s.pem", stem_of(options));
    read_owner(read_file(options->dir, file, &pem) == 0 ? buf_view(&pem) : BYTES_EMPTY, out);
    buf_deinit(&pem);
}

/* Keeps a certificate's owner and mode: its readers must still have access after a renewal by root. */
static int replace_file(const char *dir, const char *name, struct bytes content)
{
    char path[VFS_PATH_BYTES_MAX];
    struct stat before;
    bool existed = vfs_path(path, dir, name) == 0 && lstat(path, &before) == 0;
    int error = vfs_write_atomic(vfs_system(), dir, name, content);
    if (error == 0 && existed) {
        (void)!lchown(path, before.st_uid, before.st_gid);
        if (S_ISREG(before.st_mode)) {
            (void)!fchmodat(AT_FDCWD, path, before.st_mode & ACCESSPERMS, AT_SYMLINK_NOFOLLOW);
        }
    }
    return error;
}

static int save(struct ctl *ctl, const struct issue_options *options, const struct buf *key,
                const json_t *reply)
{
    const char *dir = options->dir;
    const char *stem = stem_of(options);
    char key_name[USER_BYTES_MAX + 8];
    char certificate_name[USER_BYTES_MAX + 8];
    struct buf former_ca = {0};
    struct bytes ca = bytes_of_string(json_text(reply, "ca"));
    bool is_foreign = read_file(dir, "ca.pem", &former_ca) == 0 &&
                      !bytes_equal(buf_view(&former_ca), ca) &&
                      !ca_bundle_is_among(buf_view(&former_ca), json_object_get(reply, "ca_ids"));
    buf_deinit(&former_ca);
    if (is_foreign) {
        return ctl_fail(ctl, CTL_NOT_DONE, "%s/ca.pem is another CA's; choose another --dir", dir);
    }
    (void)snprintf(key_name, sizeof(key_name), "%s.key", stem);
    (void)snprintf(certificate_name, sizeof(certificate_name), "%s.pem", stem);
    int error = vfs_make_dirs(vfs_system(), dir);
    error = error != 0 || key == NULL ? error : issuer_save(dir, key_name, buf_view(key));
    error = error != 0 ? error : replace_file(dir, "ca.pem", ca);
    error = error != 0 ? error
                       : replace_file(dir, certificate_name,
                                      bytes_of_string(json_text(reply, "certificate")));
    if (error != 0) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot write to %s: %s", dir, err_text(error));
    }
    if (options->is_silent) {
        return CTL_DONE;
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s}", "outcome", "done"));
    } else {
        printf("wrote ca.pem, %s and %s in %s\n", certificate_name, key_name, dir);
    }
    return CTL_DONE;
}

/* A deleted user with the same name may still have the key in the directory. If `*reply` is for
 * another user than `former`, this replaces both `key` and `*reply`, and sets *is_new. */
static int replace_inherited_key(struct ctl *ctl, const char *former, json_t *body, struct buf *key,
                                 json_t **reply, bool *is_new)
{
    struct bytes pem = bytes_of_string(json_text(*reply, "certificate"));
    struct certificate unused;
    struct buf public_key = {0};
    char owner[OWNER_BYTES_MAX];
    read_owner(pem, owner);
    if (former[0] == '\0' || strcmp(former, owner) == 0 || !certificate_parse(pem, &unused)) {
        return CTL_DONE;
    }
    *is_new = true;
    buf_clear(key);
    issuer_create_key(key);
    (void)!issuer_public_key(buf_view(key), &public_key); /* the key is valid */
    (void)json_object_set_new(body, "public_key", json_of_buf(&public_key));
    (void)json_object_set_new(body, "replaces", json_string(unused.id.serial));
    buf_deinit(&public_key);
    json_decref(*reply);
    *reply = NULL;
    return report_call(ctl, METHOD_CONTROLLER_ISSUE_CERTIFICATE, json_incref(body), reply);
}

int issue_certificate(struct ctl *ctl, const struct issue_options *options)
{
    const char *user = options->user;
    const char *dir = options->dir;
    json_t *name = user != NULL ? json_string(user) : NULL;
    if (name == NULL || user[0] == '\0' || strlen(user) > USER_BYTES_MAX ||
        strchr(user, '/') != NULL || strcmp(user, "ca") == 0) {
        json_decref(name);
        return ctl_usage(ctl, "usage: shardctl cert issue USER; the name becomes a file name, so "
                              "it has up to 64 characters, no slash, and is not 'ca'");
    }
    char key_name[USER_BYTES_MAX + 8];
    struct buf key = {0};
    struct buf public_key = {0};
    json_t *reply = NULL;
    (void)snprintf(key_name, sizeof(key_name), "%s.key", stem_of(options));
    char former[OWNER_BYTES_MAX];
    read_former_owner(options, former);
    bool keeps_key = options->file_stem == NULL || strcmp(former, user) == 0;
    int error = keeps_key ? read_file(dir, key_name, &key) : ERR_NOT_FOUND;
    bool is_new = error == ERR_NOT_FOUND;
    if (is_new) {
        issuer_create_key(&key);
    }
    error = error != 0 && !is_new ? error : issuer_public_key(buf_view(&key), &public_key);
    json_t *body = json_pack("{s:O, s:s, s:I, s:o}", "user", name, "host",
                             options->host != NULL ? options->host : "", "ttl_ms",
                             (json_int_t)(options->ttl_ns / NS_PER_MS), "public_key",
                             json_of_buf(&public_key));
    int code = CTL_DONE;
    if (error != 0) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s/%s is not a readable private key; move it away", dir,
                        key_name);
    } else if (body == NULL) {
        code = ctl_usage(ctl, "--host must be a DNS name, an IPv4 address or [IPv6]");
    } else {
        code = report_call(ctl, METHOD_CONTROLLER_ISSUE_CERTIFICATE, json_incref(body), &reply);
    }
    if (code == CTL_DONE && !is_new) {
        code = replace_inherited_key(ctl, former, body, &key, &reply, &is_new);
    }
    json_decref(body);
    code = code != CTL_DONE ? code : save(ctl, options, is_new ? &key : NULL, reply);
    json_decref(name);
    json_decref(reply);
    buf_deinit(&key);
    buf_deinit(&public_key);
    return code;
}
