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

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/lsan_interface.h>
#endif

enum {
    POLL_MS = 100,
    RETRY_MS = 250,
    PROGRESS_MS = 1000,
    QUIET_MS = 200,
    CUT_OVER_ATTEMPTS = 20,
    /* Keeps revisions above those of a source that still gets some writes, or expires leases. */
    REVISION_MARGIN = 1000 * 1000 * 1000,
};

static const struct import_options *options;
static atomic_bool wants_cut_over;
static bool has_started;

void import__fail(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    fputs(IMPORT_PROGRAM ": ", stderr);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    va_end(arguments);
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

/* False: a client has changed a key meanwhile, or the watch has failed. Leases keep expiring after the
 * clients have stopped, so the deletions of their keys do not count. */
static bool cut_over(struct import_watch *watch)
{
    static unsigned attempts;
    struct import_records leases = {0};
    struct import_activity activity = {0};
    fiber_sleep_ms(QUIET_MS);
    int64_t revision = import__source_revision();
    bool is_quiet =
        import__watch_advance(watch, &revision, &activity) && !activity.has_other_changes;
    if (is_quiet) {
        import__source_leases(&leases);
        revision = import__source_revision();
        is_quiet = import__watch_advance(watch, &revision, &activity) &&
                   !activity.has_other_changes && !import__source_has_lease(&activity.leased) &&
                   (activity.leased.list.count == 0 || import__verify_count(revision));
    }
    if (is_quiet) {
        int64_t key_count = import__key_count();
        import__drop_leases(&leases, &activity.leased);
        import__verify_leases(&leases);
        import__target_release(&leases, revision + REVISION_MARGIN);
        printf("imported %" PRId64 " keys and %zu leases of revision %" PRId64
               "; keyspace '%s' is open at revision %" PRId64 "\n",
               key_count, leases.list.count, revision, options->keyspace,
               revision + REVISION_MARGIN);
    } else if (++attempts == CUT_OVER_ATTEMPTS) {
        import__fail("clients still write to the source, so the keyspace stays closed; stop them, "
                     "and run the import again");
    }
    import__records_deinit(&leases);
    import__records_deinit(&activity.leased);
    return is_quiet;
}

static bool follow(struct import_watch *watch)
{
    for (;;) {
        uint64_t asked_ms = loop_monotonic_ms();
        int64_t revision = import__source_revision();
        if (!import__watch_advance(watch, &revision, NULL) || !import__verify(revision)) {
            return false;
        }
        if (!wants_cut_over) {
            import__progress("following: revision %" PRId64 ", lag %" PRIu64 " s", revision,
                             (loop_monotonic_ms() - asked_ms) / 1000);
            fiber_sleep_ms(POLL_MS);
        } else if (!import__verify_count(revision)) {
            return false;
        } else if (cut_over(watch)) {
            return true;
        }
    }
}

static bool run_pass(void)
{
    int64_t revision = import__source_revision();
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

void import__run(const struct import_options *parsed)
{
    options = parsed;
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
#ifdef __SANITIZE_ADDRESS__
    __lsan_do_leak_check(); /* _exit() skips it */
#endif
    _exit(EXIT_SUCCESS);
}
