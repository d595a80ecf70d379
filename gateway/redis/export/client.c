#include "gateway/redis/export/client.h"

#include "base/clock.h"
#include "base/exposure.h"
#include "base/flags/empty_flags.h"
#include "base/flags/secrets.h"
#include "gateway/common/process/options.h"
#include "gateway/redis/export/export.h"
#include "gateway/redis/export/output.h"
#include "gateway/redis/import/remote.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define PROGRAM "shardkv-redis export"

static struct endpoint from;
static const char *format = "auto";
static const char *prefix;
static bool own_functions;
static bool share_functions;
static uint64_t timeout_ns = 120 * NS_PER_S;

static const struct flag flags[] = {
    {"from", FLAG_STRING, &from.url, 0, 0, true, "SHARDKV_EXPORT_FROM", "URL", "the gateway"},
    {"format", FLAG_STRING, &format, 0, 0, false, NULL, "NAME", EXPORT_FORMATS},
    {"prefix", FLAG_STRING, &prefix, 0, 0, false, NULL, "TEXT",
     "export only the Redis keys that start with this text"},
    {"own-functions", FLAG_BOOL, &own_functions, 0, 0, false, NULL, NULL,
     "export only the function libraries that this user can call"},
    {"share-functions", FLAG_BOOL, &share_functions, 0, 0, false, NULL, NULL,
     "also export other users' private libraries, which become shared when the file is loaded"},
    {"timeout", FLAG_DURATION, &timeout_ns, NS_PER_MS, 3600 * NS_PER_S, false, NULL, "TIME",
     "how long to wait for the connection or for more data"},
    {"from-user", FLAG_STRING, &from.user_option, 0, 0, false, "SHARDKV_EXPORT_FROM_USER", "NAME",
     "the user; optional, because a token names its user"},
    {"from-password-file", FLAG_STRING, &from.password_file, 0, 0, false, NULL, "FILE",
     "file with a shardkv token; alternatively, set SHARDKV_EXPORT_FROM_PASSWORD"},
    {"from-tls-ca", FLAG_STRING, &from.tls_ca, 0, 0, false, NULL, "FILE",
     "PEM CA certificates for verifying the gateway; defaults to the system's"},
    {"from-tls-cert", FLAG_STRING, &from.tls_certificate, 0, 0, false, NULL, "FILE",
     "PEM certificate to present to the gateway"},
    {"from-tls-key", FLAG_STRING, &from.tls_key, 0, 0, false, NULL, "FILE",
     "PEM private key for --from-tls-cert"},
    EXPOSURE_PASSWORD_FLAG(&from.insecure),
};

static const struct flag_set flag_set = {
    .program = PROGRAM,
    .summary = "Write a consistent snapshot of a gateway's data as an RDB file.",
    .usage = "FILE",
    .details = "A URL is HOST:PORT, redis://[USER:PASSWORD@]HOST[:PORT], or rediss://... for TLS.\n"
               "FILE has each database that the user may read in full, or the keys with --prefix.\n"
               "It is created or replaced only when it is complete. Redis 7.0 or later and\n"
               "Valkey load it. If hash fields have TTLs, it needs Redis 7.4, or another --format.",
    .examples = "shardkv-redis export --from redis://127.0.0.1:6379 dump.rdb",
    .flags = flags,
    .count = sizeof(flags) / sizeof(flags[0]),
};

static int fail_to_write(const char *path, const char *reason)
{
    fprintf(stderr, PROGRAM ": cannot write %s: %s\n", path, reason);
    export_output_discard();
    return EXIT_FAILURE;
}

static int receive(struct remote *gateway, const char *path)
{
    size_t size = 0;
    bool lacks_libraries = false;
    remote_send(gateway,
                own_functions ? "REPLCONF export %s prefix %s functions own"
                              : "REPLCONF export %s prefix %s",
                format, prefix != NULL ? prefix : "");
    const redisReply *reply = remote_read(gateway);
    if (remote_is_error(reply, "ERR unknown command") ||
        remote_is_error(reply, "ERR Unrecognized")) {
        remote_fail(gateway, "it is not a shardkv gateway of version 0.4 or later");
    }
    for (; reply->type != REDIS_REPLY_INTEGER; reply = remote_read_more(gateway)) {
        if (reply->type == REDIS_REPLY_STATUS) {
            if (!share_functions && strstr(reply->str, EXPORT_SHARES_LIBRARIES) == reply->str) {
                return fail_to_write(path, "other users' private libraries would become shared; "
                                           "pass --own-functions to leave them out, or "
                                           "--share-functions to include them");
            }
            fprintf(stderr, PROGRAM ": warning: %s\n", reply->str);
            lacks_libraries |= strstr(reply->str, EXPORT_LACKS_LIBRARIES) == reply->str;
            continue;
        }
        size += remote_expect(gateway, reply, REDIS_REPLY_STRING)->len;
        if (!export_output_write(bytes_of(reply->str, reply->len))) {
            return fail_to_write(path, strerror(errno));
        }
    }
    if (!export_output_commit(path)) {
        return fail_to_write(path, strerror(errno));
    }
    printf("exported %lld key%s (%zu bytes) to %s\n", reply->integer,
           reply->integer == 1 ? "" : "s", size, path);
    if (lacks_libraries) {
        fprintf(stderr, PROGRAM ": the file has all keys, but not all libraries; rename the "
                                "conflicting ones, or pass --own-functions\n");
    }
    return lacks_libraries ? EXIT_FAILURE : EXIT_SUCCESS;
}

static int run(const char *path)
{
    struct stat status;
    if (path[0] == '\0' || strcmp(path, "-") == 0 ||
        (lstat(path, &status) == 0 && !S_ISREG(status.st_mode))) {
        return fail_to_write(path, "it is not a regular file");
    }
    if (!export_output_open(path)) {
        return fail_to_write(path, strerror(errno));
    }
    (void)signal(SIGPIPE, SIG_IGN);
    remote_set_program(PROGRAM, export_output_discard);
    struct remote *gateway = remote_open(&from, "gateway", (int)(timeout_ns / NS_PER_MS));
    int exit_code = receive(gateway, path);
    remote_close(gateway);
    return exit_code;
}

static int refuse(const char *subject, const char *problem)
{
    fprintf(stderr, PROGRAM ": %s%s\n", subject, problem);
    return GATEWAY_EXIT_USAGE;
}

int export_main(int argc, char **argv)
{
    char message[1024] = "";
    int count = 0;
    char **words = mem_calloc((size_t)argc + 1, sizeof(*words));
    int error = flags_parse(&flag_set, argc, argv, words, &count, message, sizeof(message));
    if (error == 0) {
        error = flags_refuse_empty(&flag_set, argc, argv, message, sizeof(message));
    }
    const char *path = words[0];
    free(words);
    if (error == ERR_EXISTS) {
        flags_help(&flag_set, stdout);
        return EXIT_SUCCESS;
    }
    if (error != 0 || count != 1) {
        bool may_show_password = strchr(message, '@') != NULL;
        return refuse("", error == 0 || may_show_password ? "expected --from URL and one FILE"
                                                          : message);
    }
    enum export_format parsed;
    if (!export_format_parse(bytes_of_string(format), &parsed)) {
        return refuse("--format: ", "expected " EXPORT_FORMATS);
    }
    from.password_option = getenv("SHARDKV_EXPORT_FROM_PASSWORD");
    const char *problem = endpoint_parse(&from);
    flags_erase_url_credentials(argc, argv, "--from");
    int exit_code = problem != NULL ? refuse("--from: ", problem) : run(path);
    endpoint_deinit(&from);
    return exit_code;
}
