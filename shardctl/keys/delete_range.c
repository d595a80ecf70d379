#include "shardctl/keys/delete_range.h"

#include "backup/formats/encoding.h"
#include "client/range/deletion.h"
#include "shardctl/keys/internal_keys.h"
#include "shardctl/keys/list.h"
#include "shardctl/progress.h"

#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum { STEP_WAIT_MS = 1000 };
enum bound { BOUND_PREFIX, BOUND_START, BOUND_END, BOUND_COUNT };
static const char *const bound_flags[BOUND_COUNT] = {"--prefix", "--start", "--end"};
static const char *const bound_aliases[BOUND_COUNT] = {NULL, "--from", "--to"};

struct range_delete {
    struct ctl *ctl;
    const char *texts[BOUND_COUNT]; /* NULL: not given */
    bool key_is_prefix, unbounded, dry_run, skip_count, internal, hex, base64;

    bool is_range;
    struct buf bounds[BOUND_COUNT];
    struct skv_deletion_progress progress;
    uint64_t skipped;
};

static atomic_bool interrupted;

static void on_interrupt(int number)
{
    (void)number;
    interrupted = true;
}

/* ---- reporting ---- */

/* gives */
static json_t *counts_json(const struct range_delete *run, const char *outcome)
{
    json_int_t count = (json_int_t)run->progress.deleted;
    json_t *json = json_pack("{s:s, s:I, s:I, s:I}", "outcome", outcome, "deleted",
                             run->dry_run ? 0 : count, "unknown", (json_int_t)run->progress.unknown,
                             "skipped", (json_int_t)run->skipped);
    if (run->dry_run) {
        (void)json_object_set_new(json, "would_delete", json_integer(count));
    }
    return json;
}

static void report_success(const struct range_delete *run)
{
    unsigned long long count = run->progress.deleted;
    if (run->ctl->json) {
        ctl_print_json(counts_json(run, "done"));
    } else {
        const char *deleted = run->skip_count ? "deleted at least" : "deleted";
        printf("%s %llu key%s\n", run->dry_run ? "would delete" : deleted, count,
               count == 1 ? "" : "s");
    }
    if (run->skipped > 0) {
        fprintf(stderr, "note: skipped %llu of MapReduce's own keys; --internal includes them\n",
                (unsigned long long)run->skipped);
    }
}

static int report_failure(const struct range_delete *run, struct skv_client *client, int failure)
{
    struct ctl *ctl = run->ctl;
    char why[SKV_ERROR_TEXT_BYTES];
    const char *reason = failure == SKV_CANCELED ? "interrupted" : ctl_reason(client, failure, why);
    bool unknown = run->progress.unknown > 0;
    if (run->dry_run || (run->progress.deleted == 0 && !unknown)) {
        if (failure == SKV_UNAVAILABLE && ctl_tell_no_owner(ctl, NULL)) {
            return CTL_UNREACHABLE;
        }
        return ctl_fail(ctl, ctl_exit_of_result(SKV_NOT_DONE, failure), "%s; no key was deleted",
                        reason);
    }
    struct buf message = {0};
    buf_printf(&message, "%s; stopped after deleting %llu keys", reason,
               (unsigned long long)run->progress.deleted);
    if (unknown) {
        buf_printf(&message, ", and the outcome of %llu more is unknown",
                   (unsigned long long)run->progress.unknown);
    }
    buf_printf(&message, "; run the command again to delete the rest");
    fprintf(stderr, "error: delete: %.*s\n", (int)message.size, (const char *)message.data);
    if (ctl->json) {
        json_t *json = counts_json(run, unknown ? "unknown" : "partial");
        (void)json_object_set_new(json, "message", ctl_json_text(buf_view(&message)));
        ctl_print_json(json);
    }
    buf_deinit(&message);
    return unknown ? CTL_UNKNOWN : CTL_NOT_DONE;
}

/* ---- deleting ---- */

static bool skip_internal(void *context, struct bytes key)
{
    struct range_delete *run = context;
    bool skip = internal_keys_contain(key);
    run->skipped += skip;
    return skip;
}

static int run_steps(struct range_delete *run, struct skv_deletion *deletion)
{
    /* The first signal stops after the current step, to report the count. A second one kills. */
    const struct sigaction action = {.sa_handler = on_interrupt, .sa_flags = (int)SA_RESETHAND};
    (void)sigaction(SIGINT, &action, NULL);
    (void)sigaction(SIGTERM, &action, NULL);
    const struct clock *clock = run->ctl->clock;
    struct progress bar =
        progress_start(run->dry_run ? "keys found" : "keys deleted", clock_now_ns(clock));
    int code = SKV_OK;
    while (code == SKV_OK && !run->progress.finished) {
        code =
            interrupted ? SKV_CANCELED : skv_deletion_step(deletion, STEP_WAIT_MS, &run->progress);
        progress_show(&bar, run->progress.deleted, 0, 0, clock_now_ns(clock));
    }
    progress_end(&bar);
    return code;
}

static int execute(struct range_delete *run)
{
    const struct buf *bounds = run->bounds;
    const struct skv_deletion_options options = {.size = sizeof(options),
                                                 .prefix = bounds[BOUND_PREFIX].data,
                                                 .prefix_size = bounds[BOUND_PREFIX].size,
                                                 .from = bounds[BOUND_START].data,
                                                 .from_size = bounds[BOUND_START].size,
                                                 .to = bounds[BOUND_END].data,
                                                 .to_size = bounds[BOUND_END].size,
                                                 .timeout_ms =
                                                     (uint32_t)(run->ctl->timeout_ns / NS_PER_MS),
                                                 .unbounded = run->unbounded,
                                                 .dry_run = run->dry_run,
                                                 .skip_count = run->skip_count};
    struct skv_client *client;
    int code = ctl_open(run->ctl, 0, &client);
    if (code != CTL_DONE) {
        return code;
    }
    struct skv_deletion *deletion;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_deletion_open(client, &options, &deletion, why, sizeof(why)) != SKV_OK) {
        skv_close(client);
        return ctl_usage(run->ctl, "%s", why);
    }
    if (!run->internal && !internal_keys_are_named(buf_view(&bounds[BOUND_PREFIX]))) {
        deletion_set_filter(deletion, internal_keys_prefix(), skip_internal, run);
    }
    deletion_probe_gateway_rows(deletion);
    int failure = run_steps(run, deletion);
    if (failure != SKV_OK) {
        code = report_failure(run, client, failure);
    } else if (run->progress.deleted == 0 && !run->skip_count && !run->hex && !run->base64) {
        code = list_refuse_pattern(run->ctl, buf_view(&bounds[BOUND_PREFIX]));
    }
    if (code == CTL_DONE) {
        report_success(run);
    }
    skv_deletion_close(deletion);
    skv_close(client);
    return code;
}

/* ---- the command line ---- */

static int read_bounds(struct range_delete *run, int argc, char **argv)
{
    struct ctl *ctl = run->ctl;
    if (run->hex && run->base64) {
        return ctl_usage(ctl, "--hex and --base64 are mutually exclusive");
    }
    enum encoding encoding = run->hex      ? ENCODING_HEX
                             : run->base64 ? ENCODING_BASE64
                                           : ENCODING_PLAIN;
    for (size_t i = 0; i < BOUND_COUNT; i++) {
        const char *flag = bound_flags[i];
        if (run->texts[i] == NULL) {
            continue;
        }
        int alias_count =
            bound_aliases[i] != NULL ? ctl_count_flag(argc, argv, bound_aliases[i], true) : 0;
        if (ctl_count_flag(argc, argv, flag, true) + alias_count > 1) {
            return ctl_usage(ctl, "%s is given more than once; delete one range at a time", flag);
        }
        if (encoding_decode(encoding, bytes_of_string(run->texts[i]), &run->bounds[i]) != 0) {
            return ctl_usage(ctl, "%s is not %s", flag, run->hex ? "hexadecimal" : "base64");
        }
        if (run->bounds[i].size == 0 && !run->unbounded) {
            return ctl_usage(
                ctl, "%s is empty, so it matches every key; add --unbounded if you intend that",
                flag);
        }
    }
    bool has_start = run->texts[BOUND_START] != NULL;
    if (run->texts[BOUND_PREFIX] == NULL && !(has_start && run->texts[BOUND_END] != NULL) &&
        !run->unbounded) {
        return ctl_usage(ctl, "the range has no %s, or --unbounded if you intend that",
                         has_start ? "end; add --end" : "start; add --start");
    }
    return CTL_DONE;
}

/* False: stop with *code. `words` has room for argc. */
static bool parse(struct range_delete *run, int argc, char **argv, char **words, int *code)
{
    struct flag rows[] = {
        {"prefix", FLAG_BOOL, &run->key_is_prefix, 0, 0, false, NULL, NULL,
         "Delete all keys that start with PREFIX."},
        {"start", FLAG_STRING, &run->texts[BOUND_START], 0, 0, false, NULL, "KEY",
         "Start of the range, inclusive."},
        {"end", FLAG_STRING, &run->texts[BOUND_END], 0, 0, false, NULL, "KEY",
         "End of the range, exclusive."},
        {"from", FLAG_STRING, &run->texts[BOUND_START], 0, 0, false, NULL, "KEY",
         "The same as --start."},
        {"to", FLAG_STRING, &run->texts[BOUND_END], 0, 0, false, NULL, "KEY", "The same as --end."},
        {"dry-run", FLAG_BOOL, &run->dry_run, 0, 0, false, NULL, NULL,
         "Only count the keys of the prefix or range."},
        {"skip-count", FLAG_BOOL, &run->skip_count, 0, 0, false, NULL, NULL,
         "Delete ordered keys faster; the reported count is then a lower bound."},
        {"unbounded", FLAG_BOOL, &run->unbounded, 0, 0, false, NULL, NULL,
         "Allow an empty prefix, or a range without a start or an end."},
        {"internal", FLAG_BOOL, &run->internal, 0, 0, false, NULL, NULL,
         "Also delete MapReduce's own keys in the prefix or range."},
        {"hex", FLAG_BOOL, &run->hex, 0, 0, false, NULL, NULL, "Keys and PREFIX are hexadecimal."},
        {"base64", FLAG_BOOL, &run->base64, 0, 0, false, NULL, NULL, "Keys and PREFIX are base64."},
    };
    /* Accept both `KEY --prefix`, as for get, and `--prefix=TEXT`, as for export. */
    if (ctl_count_flag(argc, argv, "--prefix", false) > 0) {
        rows[0].kind = FLAG_STRING;
        rows[0].value = &run->texts[BOUND_PREFIX];
        rows[0].placeholder = "PREFIX";
    }
    const struct ctl_spec spec = {
        .name = "delete",
        .summary = "delete a key, a prefix or a range",
        .usage = "KEY | --prefix PREFIX | --start KEY --end KEY",
        .examples = "shardctl delete greeting\n"
                    "shardctl delete --prefix cache/\n"
                    "shardctl delete --start=log/2024 --end=log/2025 --dry-run",
        .details =
            "Deleting a key that does not exist succeeds.\n"
            "A prefix or range is deleted in batches, not atomically, and --timeout limits each\n"
            "request. After a failure, the command reports how many keys it has deleted.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_max = 1,
    };
    int count = 0;
    if (!ctl_parse(run->ctl, &spec, argc, argv, words, &count, code)) {
        return false;
    }
    run->is_range = run->key_is_prefix || run->texts[BOUND_PREFIX] != NULL ||
                    run->texts[BOUND_START] != NULL || run->texts[BOUND_END] != NULL;
    *code = CTL_DONE;
    if (count != (run->key_is_prefix || !run->is_range ? 1 : 0)) {
        *code = ctl_want(run->ctl, &spec);
    } else if (!run->is_range && (run->dry_run || run->unbounded || run->internal)) {
        *code = ctl_usage(
            run->ctl, "--dry-run, --unbounded and --internal require --prefix, --start or --end");
    } else if (!run->is_range && run->skip_count) {
        *code = ctl_usage(run->ctl, "--skip-count requires --prefix, --start or --end");
    } else if (run->key_is_prefix) {
        run->texts[BOUND_PREFIX] = words[0];
    }
    return *code == CTL_DONE;
}

bool delete_range_run(struct ctl *ctl, int argc, char **argv, int *exit_code)
{
    struct range_delete run = {.ctl = ctl};
    char **words = mem_calloc((size_t)argc + 1, sizeof(*words));
    bool parsed = parse(&run, argc, argv, words, exit_code);
    free(words);
    if (!parsed || !run.is_range) {
        return !parsed;
    }
    *exit_code = read_bounds(&run, argc, argv);
    if (*exit_code == CTL_DONE) {
        *exit_code = execute(&run);
    }
    for (size_t i = 0; i < BOUND_COUNT; i++) {
        buf_deinit(&run.bounds[i]);
    }
    return true;
}
