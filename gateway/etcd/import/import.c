/* See import.h. This file handles the command line. */
#include "gateway/etcd/import/import.h"

#include "base/clock.h"
#include "base/exposure.h"
#include "base/flags/empty_flags.h"
#include "base/rpc/tls/file_watch.h"
#include "base/text/text_file.h"
#include "gateway/common/process/options.h"
#include "gateway/etcd/import/internal.h"

#include <openssl/x509.h>

enum { PASSWORD_BYTES_MAX = 4096, LEASE_TTL_S = 60 };

static struct import_options options = {.keyspace = ETCD_DEFAULT_KEYSPACE,
                                        .login.size = sizeof(struct skv_login)};
static const char *from;
static const char *password_file;
static struct rpc_tls_files tls_files;
static bool insecure;
static uint64_t timeout_ns = 120 * NS_PER_S;
static uint64_t lease_ttl_ns;
static uint64_t quiet_ns;
static char message[1024];

static const struct flag flags[] = {
    {"from", FLAG_STRING, &from, 0, 0, false, "SHARDKV_IMPORT_FROM", "URL,...",
     "client URLs of the source's members"},
    {"keyspace", FLAG_STRING, &options.keyspace, 0, 0, false, NULL, "NAME",
     "the target, which must be unused"},
    {"follow", FLAG_BOOL, &options.follows, 0, 0, false, NULL, NULL,
     "keep copying changes and print the lag, until SIGUSR1 requests the cut-over"},
    {"quiet-time", FLAG_DURATION, &quiet_ns, 100 * NS_PER_MS, 3600 * NS_PER_S, false, NULL, "TIME",
     "how long the source must have had no write or lease renewal before the cut-over, instead of "
     "5s to 40s according to its clients' intervals"},
    {"source-lost", FLAG_BOOL, &options.is_source_lost, 0, 0, false, NULL, NULL,
     "open an unfinished import at its last complete revision, without the source or verification"},
    {"lease-ttl", FLAG_DURATION, &lease_ttl_ns, NS_PER_S, NS_PER_S * 3600 * 24 * 365, false, NULL,
     "TIME", "with --source-lost: the TTL of every lease, instead of 60s"},
    {"timeout", FLAG_DURATION, &timeout_ns, 100 * NS_PER_MS, 3600 * NS_PER_S, false, NULL, "TIME",
     "how long to wait for a reply, or for an outage to end"},
    {"from-user", FLAG_STRING, &options.user, 0, 0, false, "SHARDKV_IMPORT_FROM_USER", "NAME",
     "user on the source, who may read all keys"},
    {"from-password-file", FLAG_STRING, &password_file, 0, 0, false, NULL, "FILE",
     "file with the source's password; alternatively, set SHARDKV_IMPORT_FROM_PASSWORD"},
    {"from-tls-ca", FLAG_STRING, &tls_files.ca, 0, 0, false, NULL, "FILE",
     "PEM CA certificates for verifying the source; defaults to the system's"},
    {"from-tls-cert", FLAG_STRING, &tls_files.certificate, 0, 0, false, NULL, "FILE",
     "PEM certificate to present to the source"},
    {"from-tls-key", FLAG_STRING, &tls_files.key, 0, 0, false, NULL, "FILE",
     "PEM private key for --from-tls-cert"},
    EXPOSURE_PASSWORD_FLAG(&insecure),
    {"controllers", FLAG_STRING, &options.cluster.controllers, 0, 0, false, "SHARDKV_CONTROLLERS",
     "ADDR,...", "addresses of the target's controllers; defaults to shardctl's profile"},
    {"cluster", FLAG_STRING, &options.cluster.cluster, 0, 0, false, "SHARDKV_CLUSTER", "NAME",
     "expected cluster name"},
    {"tls-ca", FLAG_STRING, &options.cluster.tls_ca_file, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
     "PEM CA certificates for verifying the cluster's servers"},
    {"tls-cert", FLAG_STRING, &options.cluster.tls_certificate_file, 0, 0, false,
     "SHARDKV_TLS_CERT", "FILE", "PEM certificate to present to the cluster"},
    {"tls-key", FLAG_STRING, &options.cluster.tls_key_file, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
     "PEM private key for --tls-cert"},
    {"token-file", FLAG_STRING, &options.login.token_file, 0, 0, false, NULL, "FILE",
     "file with a shardkv token; alternatively, set SHARDKV_TOKEN"},
};

static const struct flag_set flag_set = {
    .program = IMPORT_PROGRAM,
    .summary = "Copy a running etcd into a keyspace.",
    .usage = "",
    .details = "A URL is http://HOST:PORT or https://HOST:PORT. Keys keep their revisions and\n"
               "leases. Gateways refuse the keyspace's clients until the copy is verified and\n"
               "the source's clients have stopped. Only then is the exit code 0.\n\n"
               "To cut over with --follow, stop the applications, send SIGUSR1 to the import, and\n"
               "wait for exit code 0. After an interruption, the same command resumes.",
    .examples = "shardkv-etcd import --from http://127.0.0.1:2479 --follow",
    .flags = flags,
    .count = sizeof(flags) / sizeof(flags[0]),
};

/* These return NULL, or what is wrong. They never quote an argument, which may have a password. */

static const char *parse_urls(bool uses_tls)
{
    const char *scheme = uses_tls ? "https://" : "http://";
    for (const char *url = from;; url++) {
        url += strncmp(url, scheme, strlen(scheme)) == 0 ? strlen(scheme) : 0;
        size_t size = strcspn(url, ",");
        char *address = mem_strdup(url);
        address[size > 0 && url[size - 1] == '/' ? size - 1 : size] = '\0';
        ARRAY_PUSH(&options.addresses, address);
        if (strchr(address, '@') != NULL) {
            return "--from: use --from-user and --from-password-file for credentials";
        }
        if (strchr(address, '/') != NULL || parse_address(address) != 0) {
            return "--from: expected http://HOST:PORT or https://HOST:PORT, all with one scheme";
        }
        url += size;
        if (*url == '\0') {
            return NULL;
        }
    }
}

static const char *load_tls(bool uses_tls)
{
    static struct tls_texts texts;
    static struct rpc_tls tls;
    if ((tls_files.certificate == NULL) != (tls_files.key == NULL)) {
        return "--from-tls-cert and --from-tls-key must be used together";
    }
    if (!uses_tls) {
        return tls_files.ca != NULL || tls_files.key != NULL ? "--from-tls-* need an https:// URL"
                                                             : NULL;
    }
    tls_files.ca = tls_files.ca != NULL ? tls_files.ca : X509_get_default_cert_file();
    if (tls_texts_read(&tls_files, &texts) != 0) {
        snprintf(message, sizeof(message), "cannot read %s: %s", texts.failed_path,
                 err_text(texts.error));
        return message;
    }
    tls = tls_texts_view(&texts);
    options.tls = &tls;
    return NULL;
}

static const char *load_password(bool uses_tls)
{
    struct buf *password = &options.password;
    const char *variable = getenv("SHARDKV_IMPORT_FROM_PASSWORD");
    const char *reason = NULL;
    if (password_file == NULL) {
        buf_append_bytes(password, bytes_of_string(variable != NULL ? variable : ""));
    } else if (text_file_read_line(password_file, PASSWORD_BYTES_MAX, password, &reason) != 0) {
        snprintf(message, sizeof(message), "cannot read --from-password-file: %s", reason);
        return message;
    }
    while (password->size > 0 && strchr("\r\n", password->data[password->size - 1]) != NULL) {
        password->size--;
    }
    for (size_t i = 0; i < options.addresses.count && password->size > 0 && !uses_tls; i++) {
        if (exposure_needs_protection(options.addresses.items[i], insecure)) {
            return "--from: " EXPOSURE_PASSWORD_REFUSAL;
        }
    }
    return (options.user == NULL) != (password->size == 0)
               ? "--from-user and a password must be used together"
               : NULL;
}

static const char *complete_options(void)
{
    if (!etcd_name_is_valid(bytes_of_string(options.keyspace))) {
        return "--keyspace: use 1 to 63 letters, digits, '-', '_' and '.'";
    }
    options.timeout_ms = (uint32_t)(timeout_ns / NS_PER_MS);
    options.quiet_ms = quiet_ns / NS_PER_MS;
    if (options.is_source_lost) {
        options.lease_ttl_s = lease_ttl_ns != 0 ? (int64_t)(lease_ttl_ns / NS_PER_S) : LEASE_TTL_S;
        return options.follows ? "--source-lost and --follow cannot be used together" : NULL;
    }
    if (from == NULL || lease_ttl_ns != 0) {
        return from == NULL ? "--from is required" : "--lease-ttl needs --source-lost";
    }
    bool uses_tls = bytes_has_prefix(bytes_of_string(from), bytes_of_string("https://"));
    const char *problem = parse_urls(uses_tls);
    problem = problem != NULL ? problem : load_tls(uses_tls);
    return problem != NULL ? problem : load_password(uses_tls);
}

int etcd_import_main(int argc, char **argv)
{
    int count = 0;
    char **words = mem_calloc((size_t)argc + 1, sizeof(*words));
    int error = flags_parse(&flag_set, argc, argv, words, &count, message, sizeof(message));
    if (error == 0) {
        error = flags_refuse_empty(&flag_set, argc, argv, message, sizeof(message));
    }
    free(words);
    if (error == ERR_EXISTS) {
        flags_help(&flag_set, stdout);
        return EXIT_SUCCESS;
    }
    const char *problem = error != 0  ? message
                          : count > 0 ? "unexpected argument; use --from URL"
                                      : complete_options();
    if (problem != NULL) {
        fprintf(stderr, IMPORT_PROGRAM ": %s\n", problem);
        return GATEWAY_EXIT_USAGE;
    }
    import__run(&options);
}
