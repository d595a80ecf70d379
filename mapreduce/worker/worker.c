/* shardkv-worker: runs tasks of jobs (mapreduce/worker/slot.h). The program's own copies that run one task each begin here,
 * too (mapreduce/worker/task.h). Thread: main renews snapshots and waits for a signal; each slot has one. */
#include "base/exposure.h"
#include "base/flags/empty_flags.h"
#include "base/flags/flags.h"
#include "base/host.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/rpc/rpc.h"
#include "base/threads/thread.h"
#include "client/settings/open.h"
#include "mapreduce/worker/share.h"
#include "mapreduce/worker/slot.h"

#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { EXIT_USAGE = 2, EXIT_UNREACHABLE = 6, RENEW_EVERY_S = 60 };

struct settings {
    const char *controllers, *cluster, *tls_ca, *tls_certificate, *tls_key, *log_level;
    const char *address, *folder, *token_file, *hidden, *readable, *writable, *variables;
    bool sandbox, network;
    uint64_t slots;
    bool insecure;
};

/* Where the process waits for a signal: at first blocked, so that the slots' threads inherit that. */
static sigset_t block_signals(void)
{
    sigset_t set;
    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGTERM);
    (void)sigaddset(&set, SIGINT);
    (void)pthread_sigmask(SIG_BLOCK, &set, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    return set;
}

static int serve(const struct settings *settings, struct worker *worker, const sigset_t *signals)
{
    pthread_t threads[SLOTS_MAX];
    uint64_t count = 0;
    while (count < settings->slots &&
           thread_start(&threads[count], "slot", slot_run, worker) == 0) {
        count++;
    }
    if (settings->tls_ca == NULL && host_scope_of(worker->address) == HOST_LOCAL) {
        log_event(LOG_WARN, "server.exposed", "listen=%s plaintext=accepted authorization=off",
                  worker->address);
    }
    log_event(LOG_INFO, "worker.ready", "name=%s slots=%llu address=%s", worker->name,
              (unsigned long long)count, worker->address);
    if (count == settings->slots) {
        while (sigtimedwait(signals, NULL, &(struct timespec){.tv_sec = RENEW_EVERY_S}) < 0) {
            worker_renew_snapshots(worker);
        }
    } else {
        log_event(LOG_ERROR, "worker.no_threads", "wanted=%llu",
                  (unsigned long long)settings->slots);
    }
    atomic_store(&worker->stopping, true);
    for (uint64_t i = 0; i < count; i++) {
        (void)pthread_join(threads[i], NULL);
    }
    return count == settings->slots ? 0 : 1;
}

/* What a map task leaves is here until the job has ended: not on a disk in memory, if that can be helped. */
static const char *find_parent(const struct settings *settings)
{
    const char *parent = settings->folder != NULL ? settings->folder : getenv("TMPDIR");
    return parent != NULL ? parent : "/var/tmp";
}

/* The worker's own folder, and others' way to it. */
static int open_folder(const struct settings *settings, struct worker *worker, struct share **share)
{
    char why[SKV_ERROR_TEXT_BYTES];
    const struct share_options options = {.folder = worker->folder,
                                          .address = settings->address,
                                          .controllers = settings->controllers,
                                          .tls = {.ca = settings->tls_ca,
                                                  .certificate = settings->tls_certificate,
                                                  .key = settings->tls_key},
                                          .insecure = settings->insecure};
    char parent[PATH_MAX]; /* absolute, because user code may change its directory */
    if (realpath(find_parent(settings), parent) == NULL ||
        folder_create(parent, worker->folder) != 0) {
        fprintf(stderr,
                "shardkv-worker: cannot write to %s: %s; choose another directory with --dir\n",
                find_parent(settings), strerror(errno));
        return EXIT_USAGE;
    }
    if (share_start(&options, share, why, sizeof(why)) != 0) {
        fprintf(stderr, "shardkv-worker: %s\n", why);
        (void)folder_delete(worker->folder);
        return EXIT_USAGE;
    }
    worker->address = share_address(*share);
    return 0;
}

/* A misspelled path would leave the intended one unprotected. */
static bool check_paths(const char *flag, const char *list)
{
    char *copy = mem_strdup(list != NULL ? list : ""), *rest = NULL;
    char *path = strtok_r(copy, ",", &rest);
    while (path != NULL && access(path, F_OK) == 0) {
        path = strtok_r(NULL, ",", &rest);
    }
    bool valid = path == NULL;
    if (!valid) {
        fprintf(stderr, "shardkv-worker: %s: %s: %s\n", flag, path, strerror(errno));
    }
    free(copy);
    return valid;
}

static bool check_sandbox(const struct settings *settings)
{
    if (settings->sandbox && !sandbox_is_available()) {
        fprintf(
            stderr,
            "shardkv-worker: cannot keep this machine's files from jobs: the sandbox is "
            "unavailable (%s). Use Linux 5.13 or later with Landlock and seccomp, or pass "
            "--no-sandbox if you trust all submitters with this worker's files and credentials\n",
            strerror(errno));
        return false;
    }
    if (!settings->sandbox &&
        (settings->hidden != NULL || settings->readable != NULL || settings->writable != NULL ||
         settings->variables != NULL || settings->network)) {
        fprintf(stderr, "shardkv-worker: --readable, --writable, --hide, --env and --network "
                        "configure the sandbox; remove them or --no-sandbox\n");
        return false;
    }
    if (!settings->sandbox) {
        log_event(LOG_WARN, "worker.no_sandbox",
                  "text=\"jobs can read and write every file that this worker can\"");
    }
    return check_paths("--hide", settings->hidden) &&
           check_paths("--readable", settings->readable) &&
           check_paths("--writable", settings->writable);
}

static int start(const struct settings *settings)
{
    struct share *share = NULL;
    sigset_t signals = block_signals();
    char host[64] = "", why[SKV_ERROR_TEXT_BYTES];
    struct worker *worker = mem_calloc(1, sizeof(*worker));
    worker->options = (struct skv_options){.controllers = settings->controllers,
                                           .cluster = settings->cluster,
                                           .tls_ca_file = settings->tls_ca,
                                           .tls_certificate_file = settings->tls_certificate,
                                           .tls_key_file = settings->tls_key};
    const struct skv_login login = {.size = sizeof(login), .token_file = settings->token_file};
    const struct sandbox_options sandbox = {
        .credentials = {settings->tls_key, settings->tls_certificate, settings->token_file},
        .ca_file = settings->tls_ca,
        .worker_directory = worker->folder,
        .hidden = settings->hidden,
        .readable = settings->readable,
        .writable = settings->writable,
        .variables = settings->variables,
        .network = settings->network};
    worker->sandbox = settings->sandbox ? &sandbox : NULL;
    worker->token_file = settings->token_file;
    task_protect_credentials(settings->tls_key, settings->token_file);
    (void)pthread_mutex_init(&worker->mutex, NULL);
    (void)pthread_cond_init(&worker->work_changed, NULL);
    (void)gethostname(host, sizeof(host) - 1);
    (void)snprintf(worker->name, sizeof(worker->name), "%s:%d", host, (int)getpid());
    int code = client_open_exact(&worker->options, &login, &worker->client, why, sizeof(why));
    if (code != SKV_OK) {
        fprintf(stderr, "shardkv-worker: %s\n", why);
        free(worker);
        return code == SKV_INVALID || code == SKV_IO ? EXIT_USAGE : EXIT_UNREACHABLE;
    }
    code = open_folder(settings, worker, &share);
    if (code == 0) {
        code = serve(settings, worker, &signals);
        share_stop(share);
        (void)folder_delete(worker->folder);
    }
    skv_close(worker->client);
    (void)pthread_cond_destroy(&worker->work_changed);
    (void)pthread_mutex_destroy(&worker->mutex);
    free(worker);
    return code;
}

static const char examples[] =
    "shardkv-worker --controllers=127.0.0.1:7001 --readable=/srv/in --writable=/srv/out\n"
    "shardkv-worker --controllers=10.0.0.1:7001 --slots=8 --address=10.0.0.5:7300 \\\n"
    "    --tls-ca=ca.pem --tls-cert=worker.pem --tls-key=worker.key";

static const char details[] =
    "Start a worker on each machine that has spare CPUs, and submit jobs with\n"
    "'shardctl job run'. Each slot runs one task at a time, in a separate process.\n"
    "The cluster stores the job state, so workers need no coordinator. If a worker\n"
    "dies, other workers take over its tasks after 10 seconds.\n\n"
    "Jobs run in a sandbox. They can use the system's programs and libraries, a private\n"
    "temporary directory, and only those other files that --readable and --writable list.\n"
    "They have no network access unless you pass --network.\n\n"
    "A job that writes files uses a work directory next to its output. Workers need\n"
    "it under the same path, inside --writable; a worker that cannot see it skips the job.\n"
    "Jobs that read and write only rows need no shared file system. Each worker stores\n"
    "its map output in --dir, and other workers fetch it over gRPC.\n\n"
    "On SIGTERM, the worker releases its tasks immediately and exits.\n"
    "Exit codes: 0 stopped, 2 invalid command line or sandbox unavailable,\n"
    "6 cluster unreachable.";

int main(int argc, char **argv)
{
    if (argc == 2 && strcmp(argv[0], "shardkv-task") == 0) {
        return task_main(atoi(argv[1]));
    }
    struct settings settings = {.slots = 2, .sandbox = true, .log_level = "info"};
    const struct flag rows[] = {
        {"controllers", FLAG_STRING, &settings.controllers, 0, 0, true, "SHARDKV_CONTROLLERS",
         "ADDR,...", "Controller addresses, as host:port."},
        {"cluster", FLAG_STRING, &settings.cluster, 0, 0, false, "SHARDKV_CLUSTER", "NAME",
         "Cluster name. Servers of other clusters reject the worker."},
        {"slots", FLAG_UINT, &settings.slots, 1, SLOTS_MAX, false, NULL, "N",
         "Number of concurrent tasks. One per CPU is recommended."},
        {"address", FLAG_STRING, &settings.address, 0, 0, false, NULL, "HOST:PORT",
         "Address at which other workers reach this one. By default, a free port on the "
         "interface that reaches the controllers."},
        EXPOSURE_FLAG(&settings.insecure),
        {"dir", FLAG_STRING, &settings.folder, 0, 0, false, NULL, "DIR",
         "Directory for map output. By default, TMPDIR or /var/tmp."},
        {"tls-ca", FLAG_STRING, &settings.tls_ca, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
         "PEM file of the CA that signed the servers' certificates."},
        {"tls-cert", FLAG_STRING, &settings.tls_certificate, 0, 0, false, "SHARDKV_TLS_CERT",
         "FILE", "PEM file of this worker's certificate."},
        {"tls-key", FLAG_STRING, &settings.tls_key, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
         "PEM file of this worker's private key."},
        {"token-file", FLAG_STRING, &settings.token_file, 0, 0, false, NULL, "FILE",
         "File with the token of the worker's user; or set SHARDKV_TOKEN."},
        {"sandbox", FLAG_BOOL, &settings.sandbox, 0, 0, false, NULL, NULL,
         "Confine jobs. With --no-sandbox they can use all the worker's files, including its key."},
        {"readable", FLAG_STRING, &settings.readable, 0, 0, false, NULL, "PATH,...",
         "Files and directories that all jobs may read and run."},
        {"writable", FLAG_STRING, &settings.writable, 0, 0, false, NULL, "PATH,...",
         "Files and directories that all jobs may read and write. File output must go there."},
        {"hide", FLAG_STRING, &settings.hidden, 0, 0, false, NULL, "PATH,...",
         "Exceptions from the paths that jobs may use."},
        {"env", FLAG_STRING, &settings.variables, 0, 0, false, NULL, "NAME,...",
         "Environment variables that jobs inherit besides PATH, LD_LIBRARY_PATH, TZ and the "
         "locale. A name may contain *."},
        {"network", FLAG_BOOL, &settings.network, 0, 0, false, NULL, NULL,
         "Let jobs use the network, including the services that trust this machine."},
        {"log-level", FLAG_STRING, &settings.log_level, 0, 0, false, NULL, "LEVEL",
         "One of debug, info, warn, error."},
    };
    const struct flag_set set = {.program = "shardkv-worker",
                                 .summary = "run the tasks of MapReduce jobs",
                                 .usage = "",
                                 .details = details,
                                 .examples = examples,
                                 .flags = rows,
                                 .count = sizeof(rows) / sizeof(rows[0])};
    char message[512];
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    enum log_level level;
    if (argc == 2 && strcmp(argv[1], "--version") == 0) {
        printf("shardkv-worker %s\n", SHARDKV_VERSION);
        free(words);
        return 0;
    }
    int error = flags_parse(&set, argc, argv, words, &count, message, sizeof(message));
    free(words);
    if (error == ERR_EXISTS) {
        flags_help(&set, stdout);
        return 0;
    }
    if (error == 0) {
        error = flags_refuse_empty(&set, argc, argv, message, sizeof(message));
    }
    if (error == 0 && count > 0) {
        error = ERR_INVALID;
        (void)snprintf(message, sizeof(message),
                       "unexpected argument: only flags are accepted; see --help");
    }
    if (error == 0 && !log_level_parse(settings.log_level, &level)) {
        error = ERR_INVALID;
        (void)snprintf(message, sizeof(message),
                       "--log-level=%s: must be one of debug, info, warn, error",
                       settings.log_level);
    }
    if (error != 0) {
        fprintf(stderr, "shardkv-worker: %s\n", message);
        return EXIT_USAGE;
    }
    rpc_take_core_log();
    log_set_level(level);
    if (log_stderr_start() != 0) {
        fprintf(stderr, "shardkv-worker: cannot start logging; check the limits on threads and "
                        "open files\n");
        return EXIT_FAILURE;
    }
    return check_sandbox(&settings) ? start(&settings) : EXIT_USAGE;
}
