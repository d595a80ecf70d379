/* shardctl lock NAME -- COMMAND. Thread: main; the signal handler runs on any. */
#include "client/lock/lock_clock.h"
#include "shardctl/ctl.h"
#include "shardctl/lock/supervisor.h"

#include <errno.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum { EXIT_LOST = 123, TICK_MS = 50, QUIET_WAIT_MS = 1000, GRACE_MS_MAX = 5000, CANCEL_MS = 500 };
#define DURATION_NS_MAX (NS_PER_S * 30 * 24 * 3600)
#define NO_LIMIT        UINT64_MAX

struct run {
    struct ctl *ctl;
    const char *name;
    struct supervisor supervisor;
    struct skv_client *client;
    struct skv_lock *lock;
};

/* ---- signals ---- */

static const int forwarded[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
static atomic_uint pending_signals; /* bit N - 1 is signal N */
static atomic_bool command_started;

static void on_signal(int number, siginfo_t *info, void *context)
{
    (void)context;
    /* The terminal sends these to the command too, and a second Ctrl-C often means "abort". */
    bool typed = info->si_code == SI_KERNEL && (number == SIGINT || number == SIGQUIT);
    if (!typed || !command_started) {
        pending_signals |= 1U << (number - 1);
    }
}

static void catch_signals(void)
{
    const struct sigaction action = {.sa_sigaction = on_signal,
                                     .sa_flags = SA_SIGINFO | SA_RESTART};
    for (size_t i = 0; i < sizeof(forwarded) / sizeof(forwarded[0]); i++) {
        struct sigaction inherited;
        if (sigaction(forwarded[i], NULL, &inherited) == 0 && inherited.sa_handler != SIG_IGN) {
            (void)sigaction(forwarded[i], &action, NULL);
        }
    }
}

/* 0 if none is pending. */
static int take_signal(void)
{
    int number = ffs((int)pending_signals);
    if (number != 0) {
        pending_signals &= ~(1U << (number - 1));
    }
    return number;
}

static void exit_if_signalled(struct skv_lock *lock)
{
    int number = take_signal();
    if (number != 0) {
        (void)skv_lock_release(lock, CANCEL_MS);
        (void)signal(number, SIG_DFL);
        (void)raise(number);
        _exit(128 + number); /* as process 1 of a container, which default actions do not affect */
    }
}

/* ---- the lock ---- */

static int acquire(struct run *run, const struct skv_lock_options *options)
{
    char why[SKV_ERROR_TEXT_BYTES];
    char noted[SKV_ERROR_TEXT_BYTES] = "";
    catch_signals();
    int code = skv_lock_start(run->client, options, &run->lock, why, sizeof(why));
    if (code != SKV_OK) {
        return ctl_fail(run->ctl, code == SKV_IO ? CTL_NOT_DONE : CTL_USAGE, "%s", why);
    }
    uint64_t quiet_until_ms = lock_clock_ms() + QUIET_WAIT_MS;
    do {
        code = skv_lock_wait(run->lock, TICK_MS, why, sizeof(why));
        exit_if_signalled(run->lock);
        if (code == SKV_TIMEOUT && lock_clock_ms() >= quiet_until_ms && strcmp(why, noted) != 0) {
            fprintf(stderr, "note: waiting for '%s': %s\n", run->name, why);
            memcpy(noted, why, sizeof(noted));
        }
    } while (code == SKV_TIMEOUT);
    if (code != SKV_OK) {
        return ctl_fail(run->ctl, ctl_exit_of_result(SKV_NOT_DONE, code),
                        "cannot acquire '%s': %s; the command was not run", run->name, why);
    }
    return CTL_DONE;
}

/* Returns when the command has exited or the lock is lost. */
static void run_command(struct run *run)
{
    do {
        uint64_t now_ms = lock_clock_ms(); /* read first, so that a pause shortens the deadline */
        uint32_t remaining_ms = skv_lock_remaining_ms(run->lock);
        if (remaining_ms == 0) {
            return;
        }
        supervisor_permit(&run->supervisor, skv_lock_token(run->lock), now_ms + remaining_ms);
        command_started = true;
        for (int number = take_signal(); number != 0; number = take_signal()) {
            supervisor_signal(&run->supervisor, number);
        }
    } while (!supervisor_wait(&run->supervisor, TICK_MS));
}

/* `result` is that of supervisor_close. Returns shardctl's exit code. */
static int release(struct run *run, int result)
{
    char why[SKV_ERROR_TEXT_BYTES];
    if (result == SUPERVISOR_DIED) {
        (void)ctl_fail(run->ctl, CTL_UNKNOWN,
                       "the command was stopped because its supervisor process was killed");
        return EXIT_LOST;
    }
    if (result == SUPERVISOR_STOPPED) {
        (void)skv_lock_wait_lost(run->lock, 0, why, sizeof(why));
        (void)ctl_fail(run->ctl, CTL_UNKNOWN, "lost the lock '%s': %s; the command was stopped",
                       run->name, why[0] != '\0' ? why : "it was not renewed in time");
        return EXIT_LOST;
    }
    int code = skv_lock_release(run->lock, SKV_WAIT_FOREVER);
    if (code == SKV_VERSION_MISMATCH) {
        (void)ctl_fail(run->ctl, CTL_UNKNOWN,
                       "lost the lock '%s', possibly before the command exited with code %d",
                       run->name, result);
        return EXIT_LOST;
    }
    if (code != SKV_OK) {
        fprintf(stderr,
                "warning: the release of '%s' was not confirmed: %s; it expires by its TTL\n",
                run->name, ctl_reason(run->client, code, why));
    }
    return result;
}

static int run_locked(struct ctl *ctl, const struct skv_lock_options *options, char *const *command)
{
    struct run run = {.ctl = ctl, .name = options->name};
    uint32_t grace_ms = options->ttl_ms / 10 < GRACE_MS_MAX ? options->ttl_ms / 10 : GRACE_MS_MAX;
    if (!supervisor_open(&run.supervisor, command, grace_ms)) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot start a process: %s", strerror(errno));
    }
    int code = ctl_open(ctl, 0, &run.client);
    if (code == CTL_DONE) {
        code = acquire(&run, options);
    }
    if (code == CTL_DONE) {
        run_command(&run);
    }
    int result = supervisor_close(&run.supervisor);
    if (code == CTL_DONE) {
        code = release(&run, result);
    }
    skv_lock_close(run.lock);
    if (run.client != NULL) {
        skv_close(run.client);
    }
    return code;
}

/* ---- the command line ---- */

struct lock_flags {
    uint64_t ttl_ns;
    const char *wait;
    bool try_once;
    const char *value;
};

static bool has_timeout_flag(int argc, char **argv)
{
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        if (strncmp(argv[i], "--timeout", strlen("--timeout")) == 0) {
            return true;
        }
    }
    return false;
}

/* `wait_ns` applies without --wait and --try. */
static int run_words(struct ctl *ctl, const struct lock_flags *flags, uint64_t wait_ns,
                     char **words)
{
    if (flags->try_once && flags->wait != NULL) {
        return ctl_usage(ctl, "--try and --wait are mutually exclusive");
    }
    if (flags->wait != NULL &&
        (parse_duration_ns(flags->wait, &wait_ns) != 0 || wait_ns > DURATION_NS_MAX)) {
        return ctl_usage(ctl, "invalid --wait '%s': use a duration such as 30s, up to 30 days",
                         flags->wait);
    }
    char host[256] = "";
    char identity[sizeof(host) + 16];
    (void)gethostname(host, sizeof(host) - 1);
    (void)snprintf(identity, sizeof(identity), "%s:%d", host, getpid());
    const char *value = flags->value != NULL ? flags->value : identity;
    uint32_t wait_ms = wait_ns == NO_LIMIT ? SKV_WAIT_FOREVER : (uint32_t)(wait_ns / NS_PER_MS);
    const struct skv_lock_options options = {.size = sizeof(options),
                                             .name = words[0],
                                             .name_size = strlen(words[0]),
                                             .value = value,
                                             .value_size = strlen(value),
                                             .ttl_ms = (uint32_t)(flags->ttl_ns / NS_PER_MS),
                                             .wait_ms = flags->try_once ? 0 : wait_ms};
    return run_locked(ctl, &options, words + 1);
}

int ctl_lock(struct ctl *ctl, int argc, char **argv)
{
    struct lock_flags flags = {.ttl_ns = SKV_LOCK_TTL_MS_DEFAULT * NS_PER_MS};
    const struct flag rows[] = {
        {"ttl", FLAG_DURATION, &flags.ttl_ns, SKV_LOCK_TTL_MS_MIN * NS_PER_MS, DURATION_NS_MAX,
         false, NULL, "TIME", "How long the lock outlives a crashed holder."},
        {"wait", FLAG_STRING, &flags.wait, 0, 0, false, NULL, "TIME",
         "How long to wait for the lock. Without --wait or --timeout, there is no limit."},
        {"try", FLAG_BOOL, &flags.try_once, 0, 0, false, NULL, NULL,
         "Fail immediately if the lock has another holder."},
        {"value", FLAG_STRING, &flags.value, 0, 0, false, NULL, "TEXT",
         "The value that observers of the leader see, instead of HOST:PID."},
    };
    const struct ctl_spec spec = {
        .name = "lock",
        .summary = "run a command while holding a distributed lock",
        .usage = "NAME -- COMMAND [ARGUMENT...]",
        .examples = "shardctl lock migrations -- ./migrate.sh\n"
                    "shardctl lock --try --ttl=30s report -- make report",
        .details =
            "The command gets the fencing token in SHARDKV_LOCK_TOKEN, and shardctl's signals.\n"
            "If the lock is lost or shardctl is killed, the command and its descendants get\n"
            "SIGTERM, then SIGKILL. So do descendants that outlive the command.\n"
            "The exit code is the command's, or 1 if the lock has another holder, 123 if it\n"
            "was lost, and 126 or 127 if the command cannot be run.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 2,
        .positional_max = argc,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(*words));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        /* Without the --, flags of the command could be taken for shardctl's. */
        bool separated = !ctl_is_behind_dashes(argc, argv, words[0]) &&
                         ctl_is_behind_dashes(argc, argv, words[1]);
        uint64_t wait_ns = has_timeout_flag(argc, argv) ? ctl->timeout_ns : NO_LIMIT;
        code = separated ? run_words(ctl, &flags, wait_ns, words) : ctl_want(ctl, &spec);
    }
    free(words);
    return code;
}
