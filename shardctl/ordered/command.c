/* The command line of `shardctl ordered`. */
#include "shardctl/ordered/ordered_internal.h"

#include "shardctl/keys/kv.h"
#include "shardctl/settle.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct ordered_flags {
    bool yes, wait, hex, base64;
    uint64_t wait_timeout_ns;
    uint64_t range_bytes;
    uint64_t hot_per_second;
    uint64_t merge_after_ns;
};

struct action {
    const char *name;
    const char *argument;       /* for the usage line; "": none */
    ordered_attempt_fn attempt; /* with an argument */
    enum range_action request;  /* without one; 0: list */
    const char *done;
    const char *unchanged;
};

static const struct action actions[] = {
    {"add", " PREFIX", ordered__try_add, 0, "added the ordered prefix",
     "the prefix is already ordered"},
    {"split", " KEY", ordered__try_split, 0, "split the range",
     "a range already starts at this key"},
    {"merge", " KEY", ordered__try_merge, 0, "merged two ranges", "there is nothing to merge"},
    {"pause", "", NULL, RANGE_ACTION_PAUSE, "automatic splits and merges are paused", NULL},
    {"resume", "", NULL, RANGE_ACTION_RESUME, "automatic splits and merges are on", NULL},
    {"set", "", NULL, RANGE_ACTION_SET, "changed the settings", NULL},
    {"list", "", NULL, 0, NULL, NULL},
    {"ls", "", NULL, 0, NULL, NULL},
};

static int change(struct ctl *ctl, const struct action *action, struct bytes key,
                  const struct ordered_flags *flags)
{
    struct ordered_run run = {.ctl = ctl,
                              .key = key,
                              .timeout_ns = flags->wait_timeout_ns,
                              .is_confirmed = flags->yes,
                              .asks = !flags->yes && isatty(STDIN_FILENO) && isatty(STDERR_FILENO)};
    struct msg_change_ranges_request request = {.action = action->request,
                                                .target_bytes = flags->range_bytes,
                                                .hot_per_second = flags->hot_per_second,
                                                .merge_after_ms =
                                                    flags->merge_after_ns / NS_PER_MS};
    bool has_key = action->attempt != NULL;
    int code = has_key ? ordered__repeat(&run, action->attempt) : ordered__send(&run, &request);
    if (code == CTL_DONE && flags->wait) {
        code = settle_wait(ctl, flags->wait_timeout_ns, true);
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_pack("{s:s, s:I, s:o*}", "outcome", "done", "config",
                                 (json_int_t)run.config_number, "changed",
                                 has_key ? json_boolean(run.changed) : NULL));
    } else if (code == CTL_DONE) {
        printf("%s\n", run.changed || !has_key ? action->done : action->unchanged);
    }
    return code;
}

static int check_usage(const struct ctl *ctl, const struct action *action, char **words, int count,
                       const struct ordered_flags *flags)
{
    bool has_settings =
        flags->range_bytes != 0 || flags->hot_per_second != 0 || flags->merge_after_ns != 0;
    if (count != (action->attempt != NULL ? 2 : 1)) {
        return ctl_usage(ctl, "usage: shardctl ordered %s%s", action->name, action->argument);
    }
    if (count == 2 && words[1][0] == '\0') {
        return ctl_usage(ctl, "the%s must not be empty", action->argument);
    }
    if (has_settings != (action->request == RANGE_ACTION_SET)) {
        return ctl_usage(
            ctl, has_settings
                     ? "--range-size, --hot-ops and --merge-after apply only to 'ordered set'"
                     : "'ordered set' needs --range-size, --hot-ops or --merge-after");
    }
    return flags->hex && flags->base64 ? ctl_usage(ctl, "--hex and --base64 are mutually exclusive")
                                       : CTL_DONE;
}

static int run(struct ctl *ctl, char **words, int count, const struct ordered_flags *flags)
{
    const struct action *action = NULL;
    for (size_t i = 0; i < sizeof(actions) / sizeof(actions[0]); i++) {
        action = strcmp(actions[i].name, words[0]) == 0 ? &actions[i] : action;
    }
    if (action == NULL) {
        return ctl_usage(ctl,
                         "unknown action '%s': use add, list, split, merge, pause, resume or set",
                         words[0]);
    }
    enum encoding encoding = flags->hex      ? ENCODING_HEX
                             : flags->base64 ? ENCODING_BASE64
                                             : ENCODING_PLAIN;
    struct buf key = {0};
    int code = check_usage(ctl, action, words, count, flags);
    if (code == CTL_DONE && count == 2) {
        code = ctl_kv_read_key(ctl, encoding, words[1], &key);
    }
    code = code != CTL_DONE ? code : ctl_connect(ctl);
    if (code == CTL_DONE) {
        code = action->done != NULL ? change(ctl, action, buf_view(&key), flags)
                                    : ordered__list(ctl, encoding);
    }
    buf_deinit(&key);
    return code;
}

int ctl_ordered(struct ctl *ctl, int argc, char **argv)
{
    struct ordered_flags flags = {.wait_timeout_ns = SETTLE_TIMEOUT_NS};
    const struct flag rows[] = {
        {"yes", FLAG_BOOL, &flags.yes, 0, 0, false, NULL, NULL,
         "With add: do not ask for confirmation on a terminal. With merge: proceed although the "
         "ranges' TTL clocks differ."},
        {"range-size", FLAG_BYTES, &flags.range_bytes, RANGE_TARGET_BYTES_MIN, RANGE_SETTING_MAX,
         false, NULL, "SIZE", "With set: split ranges that grow beyond this size."},
        {"hot-ops", FLAG_UINT, &flags.hot_per_second, 1, RANGE_SETTING_MAX, false, NULL, "N",
         "With set: the operations per second from which a range may split for its load."},
        {"merge-after", FLAG_DURATION, &flags.merge_after_ns, NS_PER_S, 365 * 86400 * NS_PER_S,
         false, NULL, "TIME", "With set: merge small neighbors that have been idle for this long."},
        {"hex", FLAG_BOOL, &flags.hex, 0, 0, false, NULL, NULL, "Keys and PREFIX are hexadecimal."},
        {"base64", FLAG_BOOL, &flags.base64, 0, 0, false, NULL, NULL,
         "Keys and PREFIX are base64."},
        {"wait", FLAG_BOOL, &flags.wait, 0, 0, false, NULL, NULL,
         "Wait until all groups have applied the change and no shard is moving."},
        SETTLE_TIMEOUT_FLAG(&flags.wait_timeout_ns),
    };
    const struct ctl_spec spec = {
        .name = "ordered",
        .subcommands = CTL_NAMES("add", "list", "ls", "split", "merge", "pause", "resume", "set"),
        .summary = "manage prefixes whose keys are partitioned by range",
        .usage = "add PREFIX | list | split KEY | merge KEY | pause | resume | set",
        .examples = "shardctl ordered add events/\n"
                    "shardctl ordered list\n"
                    "shardctl ordered split events/2027\n"
                    "shardctl ordered set --range-size=256MiB",
        .details = "Actions:\n"
                   "  add     Make PREFIX ordered. It must have no keys. This cannot be undone.\n"
                   "  list    List the prefixes, their ranges, and recent splits and merges.\n"
                   "  split   Start a new range at KEY.\n"
                   "  merge   Merge KEY's range with the previous one; the first range, with the "
                   "next.\n"
                   "  pause   Stop automatic splits and merges.\n"
                   "  resume  Restart them.\n"
                   "  set     Change when ranges split and merge.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 2,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run(ctl, words, count, &flags);
    }
    free(words);
    return code;
}
