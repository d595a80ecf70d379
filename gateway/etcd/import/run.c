/* The course of an import. A pass copies and verifies one revision, and then follows the source until the
 * cut-over. If it is interrupted, the next pass finds what is missing. */
#include "gateway/common/process/log.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/import/internal.h"

#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

enum {
    POLL_MS = 100,
    RETRY_MS = 250,
    PROGRESS_MS = 1000,
    STOP_MS = 5000, /* how long clients may still write after the request to cut over */
    CUT_OVER_ATTEMPTS = 20,
    REVISIONS_PER_MS_MAX = 100, /* no source writes faster */
    /* Keeps revisions above those of a source that still gets some writes, or expires leases. */
    REVISION_MARGIN = 1000 * 1000 * 1000,
};

static const struct import_options *options;
static atomic_bool wants_cut_over;
static bool has_started;
static struct import_quiet *quiet;
static uint64_t stop_by_ms; /* 0 until the target is current and the cut-over is requested */
static int64_t seen_revision;
static uint64_t seen_ms;
static atomic_bool is_closed;
static char closed_text[512];

struct import_quiet *import__quiet(void)
{
    return quiet;
}

void import__note_closed(bool is_closed_now)
{
    is_closed = is_closed_now;
}

/* Also runs in a signal handler. */
static void explain_closed(void)
{
    if (is_closed) {
        ssize_t written = write(STDERR_FILENO, closed_text, strlen(closed_text));
        (void)written;
    }
}

void import__fail(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    fputs(IMPORT_PROGRAM ": ", stderr);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    va_end(arguments);
    explain_closed();
    _exit(EXIT_FAILURE); /* exit() would destroy library state that other threads still use */
}

void import__progress(const char *format, ...)
{
    static uint64_t due_ms;
    if (loop_monotonic_ms() >= due_ms) {
        due_ms = loop_monotonic_ms() + PROGRESS_MS;
        va_list arguments;
        va_start(arguments, format);
        vprintf(format, arguments);
        putchar('\n');
        va_end(arguments);
    }
}

const char *import__show(struct bytes key)
{
    static char text[256];
    int size = 0;
    text[0] = '\0';
    for (size_t i = 0; i < key.size && size + 5 <= (int)sizeof(text); i++) {
        uint8_t c = key.data[i];
        size += snprintf(text + size, 5, c >= ' ' && c <= '~' ? "%c" : "\\x%02x", c);
    }
    return text;
}

void import__retry(uint64_t *since_ms, const char *where, const char *why)
{
    if (*since_ms == 0 || (has_started && !wants_cut_over)) {
        *since_ms = loop_monotonic_ms();
    }
    if (loop_monotonic_ms() - *since_ms >= options->timeout_ms) {
        import__fail("%s: %s", where, why);
    }
    import__progress("%s: %s; retrying", where, why);
    fiber_sleep_ms(RETRY_MS);
}

/* Whether the quiet period had ended at `now_ms`, and the source's clients have done nothing since.
 * Fails if they do not stop. */
static bool is_quiet(uint64_t now_ms)
{
    const struct import_evidence *last = import_quiet_last(quiet);
    uint64_t due_ms = import_quiet_due_ms(quiet);
    if (last->at_ms > stop_by_ms) {
        if (last->key.size == 0) {
            import__fail("a client still renews or grants leases on the source, most recently "
                         "%" PRIx64 "; stop it, and run the import again",
                         (uint64_t)last->lease);
        }
        import__fail("clients still write to the source, most recently to '%s'; stop them, and run "
                     "the import again",
                     import__show(buf_view(&last->key)));
    }
    if (now_ms < due_ms) {
        import__progress("waiting %" PRIu64 " s to see that the source's clients have stopped",
                         (due_ms - now_ms + 999) / 1000);
    }
    return now_ms >= due_ms;
}

enum attempt { ATTEMPT_DONE, ATTEMPT_EARLY, ATTEMPT_INTERRUPTED };

/* Only the list of leases shows their renewals, so it may prolong the quiet period. */
static enum attempt cut_over(struct import_watch *watch)
{
    struct import_records leases = {0};
    struct import_records expired = {0};
    uint64_t begun_ms = loop_monotonic_ms();
    import__source_leases(&leases);
    int64_t revision = import__source_revision();
    enum attempt result = ATTEMPT_INTERRUPTED;
    if (import__watch_advance(watch, &revision, &expired)) {
        seen_revision = revision;
        result = is_quiet(begun_ms) ? ATTEMPT_DONE : ATTEMPT_EARLY;
    }
    if (result == ATTEMPT_DONE) {
        int64_t key_count = import__key_count();
        import__drop_leases(&leases, &expired);
        import__verify_leases(&leases);
        import__target_release(&leases, revision + REVISION_MARGIN);
        printf("imported %" PRId64 " keys and %zu leases of revision %" PRId64
               "; keyspace '%s' is open at revision %" PRId64 "\n",
               key_count, leases.list.count, revision, options->keyspace,
               revision + REVISION_MARGIN);
    }
    import__records_deinit(&leases);
    import__records_deinit(&expired);
    return result;
}

/* False: the pass must start again. */
static bool follow(struct import_watch *watch)
{
    uint64_t counted_ms = import_quiet_last(quiet)->at_ms; /* the last action before a count */
    for (;; fiber_sleep_ms(POLL_MS)) {
        bool is_requested = wants_cut_over;
        uint64_t asked_ms = loop_monotonic_ms();
        int64_t revision = import__source_revision();
        if (!import__watch_advance(watch, &revision, NULL) || !import__verify(revision)) {
            return false;
        }
        seen_revision = revision;
        seen_ms = asked_ms;
        if (!is_requested) {
            import__progress("following: revision %" PRId64 ", lag %" PRIu64 " s", revision,
                             (loop_monotonic_ms() - asked_ms) / 1000);
            continue;
        }
        stop_by_ms = stop_by_ms != 0 ? stop_by_ms : loop_monotonic_ms() + STOP_MS;
        /* Counting takes time for each key, so it runs during the quiet period. */
        if (import_quiet_last(quiet)->at_ms != counted_ms && !import__verify_count(revision)) {
            return false;
        }
        counted_ms = import_quiet_last(quiet)->at_ms;
        enum attempt result = is_quiet(asked_ms) ? cut_over(watch) : ATTEMPT_EARLY;
        if (result != ATTEMPT_EARLY) {
            return result == ATTEMPT_DONE;
        }
    }
}

/* Changes between two passes are not seen singly, so any of them may be a client's. */
static void note_gap(int64_t revision)
{
    uint64_t now_ms = loop_monotonic_ms();
    if (seen_ms != 0 && revision > seen_revision &&
        (uint64_t)(revision - seen_revision) / REVISIONS_PER_MS_MAX > now_ms - seen_ms + 1000) {
        import__target_diverged(); /* etcdutl's --bump-revision */
    }
    if (revision != seen_revision) {
        import_quiet_restart(quiet, now_ms);
    }
    seen_revision = revision;
    seen_ms = now_ms;
}

static bool run_pass(void)
{
    int64_t revision = import__source_revision();
    note_gap(revision);
    printf("copying revision %" PRId64 "\n", revision);
    if (!import__copy(revision) || !import__verify(revision) || !import__verify_count(revision)) {
        return false;
    }
    printf("verified %" PRId64 " keys\n", import__key_count());
    struct import_watch *watch = import__watch_open(revision);
    bool is_done = follow(watch);
    import__watch_close(watch);
    return is_done;
}

static void run(void *context)
{
    (void)context;
    import__target_claim(options, import__source_open(options));
    has_started = true;
    for (unsigned failures = 0; !run_pass();) {
        if (wants_cut_over && ++failures == CUT_OVER_ATTEMPTS) {
            import__fail("the source keeps compacting or closing the watch; stop its clients, and "
                         "run the import again");
        }
        puts("the source has compacted the revision, or the watch was interrupted");
        fiber_sleep_ms(RETRY_MS);
    }
    loop_stop();
}

static void salvage(void *context)
{
    (void)context;
    import__salvage(options);
    loop_stop();
}

static void request_cut_over(int number)
{
    (void)number;
    wants_cut_over = true;
}

static void exit_on_signal(int number)
{
    explain_closed();
    raise(number);
}

void import__run(const struct import_options *parsed)
{
    options = parsed;
    quiet = import_quiet_create(options->quiet_ms);
    snprintf(closed_text, sizeof(closed_text),
             "Gateways refuse keyspace '%s' until an import completes. To discard the copy, run "
             "'shardctl etcd delete %s' and 'shardctl etcd create %s'.\n",
             options->keyspace, options->keyspace, options->keyspace);
    const struct sigaction stop = {.sa_handler = exit_on_signal, .sa_flags = (int)SA_RESETHAND};
    sigaction(SIGINT, &stop, NULL);
    sigaction(SIGTERM, &stop, NULL);
    wants_cut_over = !options->follows;
    struct sigaction action = {.sa_handler = request_cut_over, .sa_flags = SA_RESTART};
    sigaddset(&action.sa_mask, SIGUSR1);
    sigaction(SIGUSR1, &action, NULL);
    pthread_sigmask(SIG_UNBLOCK, &action.sa_mask, NULL);
    signal(SIGPIPE, SIG_IGN);
    setvbuf(stdout, NULL, _IOLBF, 0);
    gateway_log_set_name("etcd");
    log_set_level(LOG_WARN);
    rpc_take_core_log();
    loop_init();
    fiber_start(options->is_source_lost ? salvage : run, NULL);
    loop_run();
    fiber_check_leaks();
    _exit(EXIT_SUCCESS);
}
