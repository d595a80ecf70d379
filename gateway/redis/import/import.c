/* See import.h. This file handles the command line. */
#include "gateway/redis/import/import.h"

#include "base/clock.h"
#include "base/exposure.h"
#include "base/flags/empty_flags.h"
#include "base/flags/secrets.h"
#include "gateway/common/process/options.h"
#include "gateway/redis/import/internal.h"

#include <signal.h>
#include <unistd.h>

/* Scanning fewer keys takes less time than Redis waits before it sends a snapshot. */
enum { REPLICATED_KEYS_MIN = 10 * 1000 };

static struct endpoint from;
static struct endpoint to;
static const char *files;
static const char *spool_directory = "/var/tmp";
static bool follow;
static bool scan;
static bool replicate;
static bool replace;
static uint64_t passes_max = 5;
static uint64_t quiet_ns = 3 * NS_PER_S;
static uint64_t timeout_ns = 120 * NS_PER_S;

static const struct flag flags[] = {
    {"from", FLAG_STRING, &from.url, 0, 0, false, "SHARDKV_IMPORT_FROM", "URL",
     "the source: a Redis, or any node of a Redis Cluster"},
    {"from-rdb", FLAG_STRING, &files, 0, 0, false, NULL, "FILE,...",
     "RDB files to import instead of --from"},
    {"to", FLAG_STRING, &to.url, 0, 0, true, "SHARDKV_IMPORT_TO", "URL", "the target, a gateway"},
    {"follow", FLAG_BOOL, &follow, 0, 0, false, NULL, NULL,
     "keep replicating and print the lag, until SIGUSR1 requests the cut-over"},
    {"scan", FLAG_BOOL, &scan, 0, 0, false, NULL, NULL,
     "copy and compare with read commands only; the default below 10,000 keys"},
    {"replicate", FLAG_BOOL, &replicate, 0, 0, false, NULL, NULL,
     "copy as a replica, and then compare; the default for more keys or a Redis Cluster"},
    {"replace", FLAG_BOOL, &replace, 0, 0, false, NULL, NULL,
     "overwrite the target's keys that differ, and delete those that the source does not have"},
    {"passes", FLAG_UINT, &passes_max, 0, 1000, false, NULL, "N",
     "how many times at most to catch up with a changing source; 0 only compares"},
    {"quiet-time", FLAG_DURATION, &quiet_ns, 100 * NS_PER_MS, 3600 * NS_PER_S, false, NULL, "TIME",
     "with --follow, how long at least the source must have had no write before the cut-over"},
    {"timeout", FLAG_DURATION, &timeout_ns, NS_PER_MS, 3600 * NS_PER_S, false, NULL, "TIME",
     "how long to wait for a connection or a reply"},
    {"spool-dir", FLAG_STRING, &spool_directory, 0, 0, false, "TMPDIR", "DIR",
     "where to buffer the source's snapshot and the writes that the target lacks"},
    {"from-user", FLAG_STRING, &from.user_option, 0, 0, false, "SHARDKV_IMPORT_FROM_USER", "NAME",
     "user on the source, unless the URL names one"},
    {"from-password-file", FLAG_STRING, &from.password_file, 0, 0, false, NULL, "FILE",
     "file with the source's password; alternatively, set SHARDKV_IMPORT_FROM_PASSWORD"},
    {"from-tls-ca", FLAG_STRING, &from.tls_ca, 0, 0, false, NULL, "FILE",
     "PEM CA certificates for verifying the source; defaults to the system's"},
    {"from-tls-cert", FLAG_STRING, &from.tls_certificate, 0, 0, false, NULL, "FILE",
     "PEM certificate to present to the source"},
    {"from-tls-key", FLAG_STRING, &from.tls_key, 0, 0, false, NULL, "FILE",
     "PEM private key for --from-tls-cert"},
    {"to-user", FLAG_STRING, &to.user_option, 0, 0, false, "SHARDKV_IMPORT_TO_USER", "NAME",
     "user on the target; optional, because a token names its user"},
    {"to-password-file", FLAG_STRING, &to.password_file, 0, 0, false, NULL, "FILE",
     "file with a shardkv token; alternatively, set SHARDKV_IMPORT_TO_PASSWORD"},
    {"to-tls-ca", FLAG_STRING, &to.tls_ca, 0, 0, false, NULL, "FILE",
     "PEM CA certificates for verifying the target; defaults to the system's"},
    {"to-tls-cert", FLAG_STRING, &to.tls_certificate, 0, 0, false, NULL, "FILE",
     "PEM certificate to present to the target"},
    {"to-tls-key", FLAG_STRING, &to.tls_key, 0, 0, false, NULL, "FILE",
     "PEM private key for --to-tls-cert"},
    EXPOSURE_PASSWORD_FLAG(&from.insecure),
};

static const struct flag_set flag_set = {
    .program = IMPORT_PROGRAM,
    .summary = "Copy a running Redis or its RDB files into a gateway.",
    .usage = "",
    .details = "A URL is HOST:PORT, redis://[USER:PASSWORD@]HOST[:PORT], or rediss://... for TLS.\n"
               "All databases are copied, with types and TTLs. The exit code is 0 only if the\n"
               "target has all data of the source. A source that refuses PSYNC is scanned.\n\n"
               "To cut over with --follow, stop the applications, send SIGUSR1 to the import, and\n"
               "wait for exit code 0. After an interruption, the same command resumes.\n\n"
               "Without --replace, the import starts only if every key of the target equals the\n"
               "source's, as in an empty target or after an interruption. No other client may\n"
               "write to the target while the import runs.",
    .examples = "shardkv-redis import --from redis://127.0.0.1:6380 --to redis://127.0.0.1:6379",
    .flags = flags,
    .count = sizeof(flags) / sizeof(flags[0]),
};

static bool parse_endpoint(int argc, char **argv, const char *flag, struct endpoint *endpoint)
{
    const char *problem = endpoint_parse(endpoint);
    if (problem != NULL) {
        fprintf(stderr, IMPORT_PROGRAM ": %s: %s\n", flag, problem);
    }
    flags_erase_url_credentials(argc, argv, flag);
    return problem == NULL;
}

static const char *find_conflict(void)
{
    if ((from.url == NULL) == (files == NULL)) {
        return "exactly one of --from and --from-rdb is required";
    }
    const char *extension = from.url != NULL ? strrchr(from.url, '.') : NULL;
    if (extension != NULL && strcmp(extension, ".rdb") == 0 && access(from.url, F_OK) == 0) {
        return "--from names a file; use --from-rdb";
    }
    if (files != NULL &&
        (follow || replicate || scan || passes_max == 0 || strstr(files, "://") != NULL)) {
        return "a URL, --follow, --replicate, --scan and --passes=0 need --from instead of "
               "--from-rdb";
    }
    return (follow || replicate) && (scan || passes_max == 0)
               ? "--follow and --replicate exclude --scan and --passes=0"
               : NULL;
}

/* ERR_EXISTS: --help was given. For other errors, the message is printed. */
static int parse_arguments(int argc, char **argv)
{
    char message[1024] = "";
    int count = 0;
    char **words = mem_calloc((size_t)argc + 1, sizeof(*words));
    int error = flags_parse(&flag_set, argc, argv, words, &count, message, sizeof(message));
    if (error == 0) {
        error = flags_refuse_empty(&flag_set, argc, argv, message, sizeof(message));
    }
    free(words);
    if (error == ERR_EXISTS) {
        return error;
    }
    if (error != 0 || count > 0) {
        bool may_show_url =
            error == 0 || strchr(message, '@') != NULL || strstr(message, "://") != NULL;
        fprintf(stderr, IMPORT_PROGRAM ": %s\n",
                may_show_url ? "unexpected argument; use --from URL --to URL" : message);
        return ERR_INVALID;
    }
    const char *conflict = find_conflict();
    if (conflict != NULL) {
        fprintf(stderr, IMPORT_PROGRAM ": %s\n", conflict);
        return ERR_INVALID;
    }
    from.password_option = getenv("SHARDKV_IMPORT_FROM_PASSWORD");
    to.insecure = from.insecure;
    to.password_option = getenv("SHARDKV_IMPORT_TO_PASSWORD");
    bool valid = (files != NULL || parse_endpoint(argc, argv, "--from", &from)) &&
                 parse_endpoint(argc, argv, "--to", &to);
    return valid ? 0 : ERR_INVALID;
}

static bool copy_server(struct import *import)
{
    import->seed_remote = remote_open(&import->seed, "source", import->timeout_ms);
    import->target = remote_open(&to, "target", import->timeout_ms);
    import__survey(import);
    import__open_sources(import);
    if (passes_max > 0 && !replace && !follow) {
        import__require_subset(import);
    }
    bool prefers_replication =
        replicate || import->is_cluster || import->seed_key_count >= REPLICATED_KEYS_MIN;
    if (!follow && (scan || passes_max == 0 || !prefers_replication)) {
        return import__run_passes(import);
    }
    bool is_complete = false;
    char error[REMOTE_ERROR_BYTES];
    if (import__replicate(import, &is_complete, error)) {
        return is_complete;
    }
    if (follow) {
        remote_exit(error);
    }
    printf("scanning the source instead of replicating it (%s)\n", error);
    import__free_losses(import);
    import->target = remote_open(&to, "target", import->timeout_ms);
    import__open_sources(import);
    return import__run_passes(import);
}

static bool copy_files(struct import *import)
{
    import->target = remote_open(&to, "target", import->timeout_ms);
    import__check_target(import);
    return import__load_files(import);
}

static int run(void)
{
    signal(SIGPIPE, SIG_IGN);
    import__listen_for_cut_over();
    setvbuf(stdout, NULL, _IOLBF, 0);
    struct import import = {.to = &to,
                            .files = files,
                            .spool_directory = spool_directory,
                            .passes_max = passes_max,
                            .quiet_ns = quiet_ns,
                            .timeout_ms = (int)(timeout_ns / NS_PER_MS),
                            .follows = follow,
                            .keeps_libraries = !replace && !follow && passes_max > 0,
                            .replaces = replace,
                            .seed = from};
    bool is_complete = files != NULL ? copy_files(&import) : copy_server(&import);
    import__free_losses(&import);
    import__close_sources(&import);
    remote_close(import.target);
    freeReplyObject(import.page);
    ARRAY_DEINIT(&import.seeds);
    buf_deinit(&import.libraries);
    return is_complete ? EXIT_SUCCESS : EXIT_FAILURE;
}

int import_main(int argc, char **argv)
{
    int error = parse_arguments(argc, argv);
    if (error == ERR_EXISTS) {
        flags_help(&flag_set, stdout);
        return EXIT_SUCCESS;
    }
    int exit_code = error == 0 ? run() : GATEWAY_EXIT_USAGE;
    endpoint_deinit(&from);
    endpoint_deinit(&to);
    return exit_code;
}
