/* ls, count, and a get of many rows: scans of the library. Thread: main. */
#include "shardctl/keys/list.h"

#include "base/terminal/terminal.h"
#include "proto/keys/job_keys.h"
#include "shardctl/keys/internal_keys.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum list_form { LIST_ROWS, LIST_KEYS, LIST_COUNT };

struct list {
    struct ctl *ctl;
    enum list_form form;
    enum encoding encoding;
    bool internal; /* include MapReduce's keys */
    uint64_t count;
    struct buf text;
};

/* ---- one row ---- */

json_t *list_row_json(enum encoding encoding, struct bytes key, const struct bytes *value,
                      uint64_t version)
{
    json_t *row = json_object();
    struct buf text = {0};
    const char *names[2] = {"key", "value"};
    const struct bytes *parts[2] = {&key, value};
    for (int i = 0; i < 2 && parts[i] != NULL; i++) {
        json_t *plain = encoding == ENCODING_PLAIN ? ctl_json_text(*parts[i]) : NULL;
        char name[32];
        (void)snprintf(name, sizeof(name), "%s%s", names[i], plain == NULL ? "_base64" : "");
        if (plain == NULL) {
            buf_clear(&text);
            encoding_encode(ENCODING_BASE64, *parts[i], &text);
            plain = ctl_json_text(buf_view(&text));
        }
        (void)json_object_set_new(row, name, plain);
    }
    (void)json_object_set_new(row, "version", json_integer((json_int_t)version));
    buf_deinit(&text);
    return row;
}

void list_print_line(enum encoding encoding, struct bytes field, struct buf *scratch)
{
    buf_clear(scratch);
    encoding_encode(encoding, field, scratch);
    terminal_print_field(buf_view(scratch));
    (void)putchar('\n');
}

static void print_row(struct list *list, const struct skv_row *row)
{
    struct bytes key = bytes_of(row->key, row->key_size);
    struct bytes value = bytes_of(row->value, row->value_size);
    if (list->ctl->json) {
        ctl_print_json(list_row_json(list->encoding, key, list->form == LIST_ROWS ? &value : NULL,
                                     row->version));
        return;
    }
    list_print_line(list->encoding, key, &list->text);
    if (list->form == LIST_ROWS) {
        list_print_line(list->encoding, value, &list->text);
    }
}

/* ---- all of them ---- */

static int tell_failure(const struct list *list, struct skv_client *client,
                        const struct skv_row *row)
{
    char why[SKV_ERROR_TEXT_BYTES];
    struct ctl *ctl = list->ctl;
    int code = ctl_exit_of_result(row->outcome, row->code);
    if (row->code == SKV_UNAVAILABLE && ctl_tell_no_owner(ctl, NULL)) {
        return code;
    }
    return ctl_fail(ctl, code, "after %llu row%s: %s", (unsigned long long)list->count,
                    list->count == 1 ? "" : "s", ctl_reason(client, row->code, why));
}

/* Prints rows until there are `limit` in total. A hidden row would count against the scan's own
 * limit, so a scan that has one stops there and copies the row's key to `hidden`. */
static int print_scan(struct list *list, struct skv_client *client,
                      const struct skv_scan_options *options, uint64_t limit, struct buf *hidden)
{
    struct skv_scan *scan;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_scan_open(client, options, &scan, why, sizeof(why)) != SKV_OK) {
        return ctl_usage(list->ctl, "%s", why);
    }
    uint64_t timeout_ms = list->ctl->timeout_ns / NS_PER_MS;
    uint32_t row_ms = timeout_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)timeout_ms;
    const struct skv_row *row;
    while ((row = skv_scan_next(scan, row_ms))->code == SKV_OK) {
        if (!list->internal && internal_keys_contain(bytes_of(row->key, row->key_size))) {
            if (options->limit == 0) {
                continue;
            }
            buf_append(hidden, row->key, row->key_size);
            break;
        }
        if (list->form != LIST_COUNT) {
            print_row(list, row);
        }
        if (ferror(stdout)) {
            ctl_end_if_unread(stdout, errno); /* main() says what else it may be */
            break;
        }
        if (++list->count == limit) {
            break;
        }
    }
    bool failed = row->code != SKV_OK && row->code != SKV_NOT_FOUND;
    int code = failed ? tell_failure(list, client, row) : CTL_DONE;
    skv_scan_close(scan);
    return code;
}

static int run(struct list *list, const struct skv_scan_options *wanted)
{
    struct skv_client *client;
    struct skv_scan_options options = *wanted;
    struct buf hidden = {0};
    int code = ctl_open(list->ctl, 0, &client);
    if (code != CTL_DONE) {
        return code;
    }
    bool may_hide =
        !list->internal && bytes_has_prefix(bytes_of_string(JOB_OWN_PREFIX),
                                            bytes_of(options.prefix, options.prefix_size));
    if (may_hide && options.consistent) {
        options.limit = 0; /* a second scan would read another snapshot */
    }
    code = print_scan(list, client, &options, wanted->limit, &hidden);
    if (hidden.size > 0) {
        options.limit = 0;
        *(options.reverse ? &options.end : &options.start) = hidden.data;
        *(options.reverse ? &options.end_size : &options.start_size) = hidden.size;
        code = print_scan(list, client, &options, wanted->limit, &hidden);
    }
    skv_close(client);
    buf_deinit(&hidden);
    buf_deinit(&list->text);
    return code;
}

static bool decode_bound(const struct list *list, const char *text, struct buf *out)
{
    return text == NULL || encoding_decode(list->encoding, bytes_of_string(text), out) == 0;
}

/* Adds --start and --end to the options. An empty one is no bound. */
static int run_range(struct list *list, const struct list_flags *flags,
                     struct skv_scan_options options)
{
    struct buf start = {0};
    struct buf end = {0};
    int code;
    if (!decode_bound(list, flags->start, &start) || !decode_bound(list, flags->end, &end)) {
        code = ctl_usage(list->ctl, "--start and --end must be %s",
                         list->encoding == ENCODING_HEX ? "hexadecimal" : "base64");
    } else if (end.size > 0 && bytes_compare(buf_view(&start), buf_view(&end)) > 0) {
        code = ctl_usage(list->ctl,
                         "--start sorts after --end; it is the lower bound, also with --reverse");
    } else {
        if (start.size > 0) {
            options.start = start.data;
            options.start_size = start.size;
        }
        options.end = end.size > 0 ? end.data : NULL;
        options.end_size = end.size;
        code = run(list, &options);
    }
    buf_deinit(&start);
    buf_deinit(&end);
    return code;
}

int list_refuse_pattern(const struct ctl *ctl, struct bytes prefix)
{
    if (prefix.size == 0 || prefix.data[prefix.size - 1] != '*') {
        return CTL_DONE;
    }
    return ctl_usage(ctl, "no key starts with the prefix, which is not a pattern; remove the *, or "
                          "use --hex if it is literal");
}

/* Whoever lists a whole store, and not for another program, often wants to have it. */
static void note_values(const struct list *list, const struct list_flags *flags,
                        struct bytes prefix)
{
    struct stat output;
    bool piped = fstat(STDOUT_FILENO, &output) == 0 && S_ISFIFO(output.st_mode);
    if (list->form == LIST_KEYS && prefix.size == 0 && flags->limit == 0 && !flags->keys_only &&
        !list_is_range(flags) && !list->ctl->json && list->count > 0 && !piped) {
        fprintf(stderr, "note: ls prints only keys; use shardctl export to include values\n");
    }
}

static struct flag consistent_flag(struct list_flags *flags)
{
    return (struct flag){"consistent",
                         FLAG_BOOL,
                         &flags->consistent,
                         0,
                         0,
                         false,
                         NULL,
                         NULL,
                         "Read one snapshot of the cluster, in which no transaction is split."};
}

static struct flag start_flag(struct list_flags *flags)
{
    return (struct flag){.name = "start",
                         .kind = FLAG_STRING,
                         .value = &flags->start,
                         .placeholder = "KEY",
                         .help = "Start of the range, inclusive."};
}

static struct flag end_flag(struct list_flags *flags)
{
    return (struct flag){.name = "end",
                         .kind = FLAG_STRING,
                         .value = &flags->end,
                         .placeholder = "KEY",
                         .help = "End of the range, exclusive."};
}

static struct flag internal_flag(struct list_flags *flags)
{
    return (struct flag){
        "internal", FLAG_BOOL, &flags->internal,
        0,          0,         false,
        NULL,       NULL,      "Include the keys in which MapReduce stores its jobs."};
}

/* ---- get ---- */

void list_flags_of_get(struct list_flags *flags, struct flag rows[LIST_FLAG_COUNT])
{
    const struct flag all[LIST_FLAG_COUNT] = {
        {"prefix", FLAG_BOOL, &flags->prefix, 0, 0, false, NULL, NULL,
         "Print all rows with the prefix KEY: each key, then its value on the next line."},
        {"from-key", FLAG_BOOL, &flags->from_key, 0, 0, false, NULL, NULL,
         "Print all rows whose key is KEY or sorts after it."},
        {"keys-only", FLAG_BOOL, &flags->keys_only, 0, 0, false, NULL, NULL,
         "With a prefix or range: omit the values."},
        {"limit", FLAG_UINT, &flags->limit, 0, 0, false, NULL, "N",
         "With a prefix or range: print at most N rows."},
        {"reverse", FLAG_BOOL, &flags->reverse, 0, 0, false, NULL, NULL,
         "With a prefix or range: use descending key order."},
        start_flag(flags),
        end_flag(flags),
        consistent_flag(flags),
        internal_flag(flags),
    };
    memcpy(rows, all, sizeof(all));
}

bool list_is_range(const struct list_flags *flags)
{
    return !flags->prefix && !flags->from_key && (flags->start != NULL || flags->end != NULL);
}

bool list_is_wanted(const struct ctl *ctl, const struct list_flags *flags, int *code)
{
    bool is_wanted = flags->prefix || flags->from_key || list_is_range(flags);
    *code = CTL_DONE;
    if (flags->prefix && flags->from_key) {
        *code = ctl_usage(ctl, "--prefix and --from-key are mutually exclusive");
    } else if (flags->from_key && flags->start != NULL) {
        *code = ctl_usage(ctl, "--start and --from-key are mutually exclusive");
    } else if (!is_wanted && (flags->keys_only || flags->reverse || flags->limit != 0)) {
        *code = ctl_usage(
            ctl,
            "--keys-only, --limit and --reverse require --prefix, --from-key, --start or --end");
    }
    return is_wanted;
}

int list_get(struct ctl *ctl, const struct list_flags *flags, enum encoding encoding,
             struct bytes key)
{
    struct list list = {
        .ctl = ctl, .form = flags->keys_only ? LIST_KEYS : LIST_ROWS, .encoding = encoding};
    struct skv_scan_options options = {.size = sizeof(options),
                                       .limit = flags->limit,
                                       .keys_only = flags->keys_only,
                                       .reverse = flags->reverse,
                                       .consistent = flags->consistent};
    *(flags->prefix ? &options.prefix : &options.start) = key.data;
    *(flags->prefix ? &options.prefix_size : &options.start_size) = key.size;
    list.internal = flags->internal || (flags->prefix && internal_keys_are_named(key));
    int code = run_range(&list, flags, options);
    bool is_unmatched = code == CTL_DONE && flags->prefix && list.count == 0;
    return is_unmatched && encoding == ENCODING_PLAIN ? list_refuse_pattern(ctl, key) : code;
}

int list_get_keys(struct ctl *ctl, enum encoding encoding, const struct skv_key *keys,
                  uint32_t count)
{
    struct list list = {.ctl = ctl, .form = LIST_ROWS, .encoding = encoding};
    struct skv_client *client;
    char why[SKV_ERROR_TEXT_BYTES];
    int code = ctl_open(ctl, 0, &client);
    if (code != CTL_DONE) {
        return code;
    }
    uint64_t timeout_ms = ctl->timeout_ns / NS_PER_MS;
    struct skv_result *results = mem_calloc(count, sizeof(*results));
    int failure = skv_snapshot(
        client, keys, count, timeout_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)timeout_ms, results);
    uint32_t absent = 0;
    for (uint32_t i = 0; i < count && failure == SKV_OK; i++) {
        absent += results[i].code == SKV_NOT_FOUND;
        if (results[i].code == SKV_OK) {
            print_row(&list, &(struct skv_row){.key = keys[i].key,
                                               .key_size = keys[i].size,
                                               .value = results[i].value,
                                               .value_size = results[i].value_size,
                                               .version = results[i].version});
        }
        skv_result_free(&results[i]);
    }
    if (failure != SKV_OK) {
        code = ctl_fail(ctl, ctl_exit_of_result(SKV_NOT_DONE, failure), "%s",
                        ctl_reason(client, failure, why));
    } else if (absent > 0) {
        code = ctl_fail(ctl, CTL_NOT_FOUND, "%u of %u keys not found", absent, count);
    }
    free(results);
    buf_deinit(&list.text);
    skv_close(client);
    return code;
}

/* ---- ls, count ---- */

static int run_words(struct list *list, const struct ctl_spec *spec, int argc, char **argv,
                     const struct list_flags *flags)
{
    struct ctl *ctl = list->ctl;
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    struct buf prefix = {0};
    int count = 0;
    int code = CTL_DONE;
    if (!ctl_parse(ctl, spec, argc, argv, words, &count, &code)) {
        free(words);
        return code;
    }
    list->encoding = flags->hex ? ENCODING_HEX : flags->base64 ? ENCODING_BASE64 : ENCODING_PLAIN;
    if (flags->hex && flags->base64) {
        code = ctl_usage(ctl, "--hex and --base64 are mutually exclusive");
    } else if (encoding_decode(list->encoding, bytes_of_string(count > 0 ? words[0] : ""),
                               &prefix) != 0) {
        code = ctl_usage(ctl, "PREFIX is not %s", flags->hex ? "hexadecimal" : "base64");
    } else {
        const struct skv_scan_options options = {.size = sizeof(options),
                                                 .prefix = prefix.data,
                                                 .prefix_size = prefix.size,
                                                 .limit = flags->limit,
                                                 .keys_only = 1,
                                                 .reverse = flags->reverse,
                                                 .consistent = flags->consistent};
        list->internal = flags->internal || internal_keys_are_named(buf_view(&prefix));
        code = run_range(list, flags, options);
        if (code == CTL_DONE && list->count == 0 && list->encoding == ENCODING_PLAIN) {
            code = list_refuse_pattern(ctl, buf_view(&prefix));
        }
        if (code == CTL_DONE) {
            note_values(list, flags, buf_view(&prefix));
        }
        if (code == CTL_DONE && list->form == LIST_COUNT && ctl->json) {
            ctl_print_json(json_pack("{s:I}", "count", (json_int_t)list->count));
        } else if (code == CTL_DONE && list->form == LIST_COUNT) {
            printf("%llu\n", (unsigned long long)list->count);
        }
    }
    buf_deinit(&prefix);
    free(words);
    return code;
}

int ctl_ls(struct ctl *ctl, int argc, char **argv)
{
    struct list_flags flags = {0};
    const struct flag rows[] = {
        {"limit", FLAG_UINT, &flags.limit, 0, 0, false, NULL, "N", "Print at most N keys."},
        {"reverse", FLAG_BOOL, &flags.reverse, 0, 0, false, NULL, NULL,
         "Use descending key order."},
        start_flag(&flags),
        end_flag(&flags),
        consistent_flag(&flags),
        internal_flag(&flags),
        {"keys-only", FLAG_BOOL, &flags.keys_only, 0, 0, false, NULL, NULL,
         "Suppress the note that ls prints no values."},
        {"hex", FLAG_BOOL, &flags.hex, 0, 0, false, NULL, NULL, "Keys and PREFIX are hexadecimal."},
        {"base64", FLAG_BOOL, &flags.base64, 0, 0, false, NULL, NULL,
         "Keys and PREFIX are base64."},
    };
    const struct ctl_spec spec = {
        .name = "ls",
        .examples = "shardctl ls\n"
                    "shardctl ls --start=log/2024 --end=log/2025\n"
                    "shardctl ls --reverse --limit=10 orders/",
        .summary = "list keys in sorted order",
        .usage = "[PREFIX]",
        .details = "Prints all keys, or those that start with PREFIX, one per line.\n"
                   "With --json, prints one object per line.\n"
                   "--timeout limits each wait for a server, not the whole scan.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_max = 1,
    };
    struct list list = {.ctl = ctl, .form = LIST_KEYS};
    return run_words(&list, &spec, argc, argv, &flags);
}

int ctl_count(struct ctl *ctl, int argc, char **argv)
{
    struct list_flags flags = {0};
    const struct flag rows[] = {
        {"limit", FLAG_UINT, &flags.limit, 0, 0, false, NULL, "N", "Stop counting at N."},
        start_flag(&flags),
        end_flag(&flags),
        consistent_flag(&flags),
        internal_flag(&flags),
        {"hex", FLAG_BOOL, &flags.hex, 0, 0, false, NULL, NULL, "Keys and PREFIX are hexadecimal."},
        {"base64", FLAG_BOOL, &flags.base64, 0, 0, false, NULL, NULL,
         "Keys and PREFIX are base64."},
    };
    const struct ctl_spec spec = {
        .name = "count",
        .examples = "shardctl count\n"
                    "shardctl count orders/",
        .summary = "count keys",
        .usage = "[PREFIX]",
        .details = "Counts all keys, or those that start with PREFIX, by scanning them.\n"
                   "For a quick estimate, use 'shardctl status'.\n"
                   "--timeout limits each wait for a server, not the whole scan.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_max = 1,
    };
    struct list list = {.ctl = ctl, .form = LIST_COUNT};
    return run_words(&list, &spec, argc, argv, &flags);
}
