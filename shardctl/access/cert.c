/* shardctl cert: the cluster's list of revoked certificates, and the flags of the other
 * actions. Thread: main. */
#include "cluster/control/issuer.h"
#include "cluster/policy/user_names.h"
#include "server/auth/certificate.h"
#include "shardctl/access/roles.h"
#include "shardctl/node/issue.h"
#include "shardctl/node/rotate.h"

#include <stdlib.h>
#include <string.h>

static int list(struct ctl *ctl)
{
    struct roles roles;
    roles_init(&roles);
    int code = ctl_connect(ctl);
    code = code == CTL_DONE ? ctl_fetch_roles(ctl, &roles, NULL, NULL) : code;
    json_t *all = json_array();
    for (uint32_t i = 0; i < roles.revoked.count; i++) {
        const struct certificate_id *id = &roles.revoked.items[i];
        if (user_names_is_entry(id)) {
            continue;
        }
        char serial[sizeof(id->serial) + 1]; /* whole bytes, as openssl prints it */
        (void)snprintf(serial, sizeof(serial), "%s%s", strlen(id->serial) % 2 != 0 ? "0" : "",
                       id->serial);
        (void)json_array_append_new(
            all, json_pack("{s:s, s:b}", "serial", serial, "any_key", !id->has_key));
        if (!ctl->json) {
            printf("%s%s\n", serial, id->has_key ? "" : " (any key)");
        }
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(all);
    } else {
        json_decref(all);
    }
    roles_deinit(&roles);
    return code;
}

static int read_id(const struct ctl *ctl, const char *file, const char *serial,
                   struct certificate_id *out)
{
    if ((file == NULL) == (serial == NULL)) {
        return ctl_usage(ctl, "give either a certificate file or --serial");
    }
    if (serial != NULL) {
        return certificate_id_of_serial(serial, out)
                   ? CTL_DONE
                   : ctl_usage(ctl,
                               "invalid serial number '%s': use the hexadecimal digits that "
                               "'openssl x509 -serial' prints",
                               serial);
    }
    struct certificate certificate;
    int error = certificate_read(file, &certificate);
    if (error != 0) {
        return ctl_usage(ctl, "cannot read %s: %s", file,
                         error == ERR_INVALID ? "it contains no PEM certificate" : err_text(error));
    }
    if (certificate.is_ca) {
        return ctl_usage(ctl,
                         "%s is a CA certificate, and revoking it would not affect the "
                         "certificates that it issued; remove it from --tls-ca instead. If a "
                         "client connects with this very certificate, use --serial=%s",
                         file, certificate.id.serial);
    }
    *out = certificate.id;
    return CTL_DONE;
}

static int run(struct ctl *ctl, const char *verb, const char *file, const char *serial)
{
    struct roles_change change = {.kind = ROLES_CERTIFICATE_REVOKE};
    if (strcmp(verb, "list") == 0 || strcmp(verb, "ls") == 0) {
        return file == NULL && serial == NULL ? list(ctl)
                                              : ctl_usage(ctl, "list takes no certificate");
    }
    if (strcmp(verb, "unrevoke") == 0) {
        change.kind = ROLES_CERTIFICATE_UNREVOKE;
    } else if (strcmp(verb, "revoke") != 0) {
        return ctl_usage(
            ctl, "unknown action '%s': use issue, status, rotate, revoke, unrevoke or list", verb);
    }
    struct certificate_id id = {0};
    int code = read_id(ctl, file, serial, &id);
    code = code == CTL_DONE ? ctl_connect(ctl) : code;
    if (code != CTL_DONE) {
        return code;
    }
    struct buf encoded = {0};
    certificate_id_encode(&id, &encoded);
    change.certificate = buf_view(&encoded);
    code = ctl_change_roles(ctl, &change);
    buf_deinit(&encoded);
    return code == CTL_DONE ? ctl_say_done(ctl) : code;
}

int ctl_cert(struct ctl *ctl, int argc, char **argv)
{
    const char *serial = NULL;
    const char *dir = NULL;
    const char *host = NULL;
    uint64_t ttl_ns = 0;
    bool force = false;
    const struct flag rows[] = {
        {"serial", FLAG_STRING, &serial, 0, 0, false, NULL, "HEX",
         "Instead of FILE: every certificate with this serial number."},
        {"dir", FLAG_STRING, &dir, 0, 0, false, NULL, "DIR",
         "With issue: where to write the files, instead of the current directory."},
        {"host", FLAG_STRING, &host, 0, 0, false, NULL, "HOST",
         "With issue: also accept connections at this host, as a MapReduce worker does."},
        {"ttl", FLAG_DURATION, &ttl_ns, NS_PER_S, ISSUER_TTL_MS_MAX * NS_PER_MS, false, NULL,
         "TIME", "With issue: how long the certificate is valid; 365d unless given."},
        {"force", FLAG_BOOL, &force, 0, 0, false, NULL, NULL,
         "With rotate finish: lock out the certificates that were not renewed."},
    };
    const struct ctl_spec spec = {
        .name = "cert",
        .subcommands = CTL_NAMES("issue", "status", "rotate", "revoke", "unrevoke", "list", "ls"),
        .summary = "issue and revoke certificates",
        .usage = "issue USER | status | rotate begin|finish | revoke|unrevoke|list [FILE]",
        .examples = "shardctl cert issue alice --dir=certs\n"
                    "shardctl cert status\n"
                    "shardctl cert rotate begin\n"
                    "shardctl cert revoke alice.pem\n"
                    "shardctl cert revoke --serial=5F3A09\n"
                    "shardctl cert unrevoke alice.pem\n"
                    "shardctl cert list",
        .details =
            "'issue' needs a cluster that was initialized with a join token. It writes ca.pem, "
            "USER.pem\n"
            "and USER.key, and keeps an existing key. Without other credentials, run it on a "
            "controller's\n"
            "machine with the TLS files in the node's data directory.\n\n"
            "'status' shows when the built-in CA and its certificates expire. To replace that CA,\n"
            "run 'rotate begin', issue all certificates again, and run 'rotate finish'.\n\n"
            "All servers refuse a revoked certificate, even on open connections and while "
            "authorization\n"
            "is off. 'shardctl auth status' shows whether they have applied the change.\n"
            "FILE revokes the key, including all renewals; --serial does not cover renewals.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 2,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        const char *argument = count > 1 ? words[1] : NULL;
        bool issues = strcmp(words[0], "issue") == 0;
        bool rotates = strcmp(words[0], "rotate") == 0;
        bool shows = strcmp(words[0], "status") == 0;
        if (issues ? serial != NULL : dir != NULL || host != NULL || ttl_ns != 0) {
            code = ctl_usage(ctl, "--dir, --host and --ttl are for issue, and --serial is not");
        } else if ((force && !rotates) || (serial != NULL && (rotates || shows))) {
            code = ctl_usage(ctl, "--force is for rotate finish, and --serial for revocations");
        } else if (rotates) {
            code = rotate_command(ctl, argument, force);
        } else if (shows) {
            code = argument == NULL ? rotate_print_status(ctl) : ctl_want(ctl, &spec);
        } else if (issues) {
            const struct issue_options options = {
                .user = argument,
                .host = host,
                .dir = dir != NULL ? dir : ".",
                .ttl_ns = ttl_ns != 0 ? ttl_ns : 365 * ISSUER_DAY_MS * NS_PER_MS};
            code = issue_certificate(ctl, &options);
        } else {
            code = run(ctl, words[0], argument, serial);
        }
    }
    free(words);
    return code;
}
