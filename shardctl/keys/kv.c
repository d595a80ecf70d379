/* The operations on a key (proto/operations.h): one command of the library each. Thread: main. */
#include "shardctl/keys/kv.h"

#include "backup/formats/encoding.h"
#include "client/embedded.h"
#include "shardctl/ctl.h"
#include "shardctl/keys/delete_range.h"
#include "shardctl/keys/list.h"

#include "base/assert.h"
#include "base/containers/array.h"
#include "proto/operations.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define NO_OWNER_QUERY_NS (500 * NS_PER_MS) /* beyond the deadline, for a better word */

struct kv_flags {
    bool hex;
    bool base64;
    bool from_stdin;
    uint64_t ttl_ns; /* 0: not given */
    bool keep_ttl;
    uint64_t staleness_ns;
};

struct kv_words { /* how the value was given */
    bool has_value;
    bool from_stdin;
    bool behind_dashes;
};

#define KV_DETAILS                                                                                 \
    "Keys and values are raw bytes. With --hex or --base64, input and output use that encoding."
#define GET_DETAILS                                                                                \
    "With several keys, get reads them atomically and prints each key, then its value on the\n"    \
    "next line. The exit code is 4 if a key does not exist.\n"                                     \
    "With --stdin, it reads up to 4,194,304 keys in the same way.\n"                               \
    "For a single key that expires, --json includes the remaining TTL as ttl_ms.\n" KV_DETAILS
#define VALUE_DETAILS                                                                              \
    "Without --ttl or --keep-ttl, put and cas remove the key's TTL. An append keeps it.\n"         \
    "To read the value from standard input, use --stdin or pass - as the value.\n"                 \
    "Arguments after -- are taken literally. In scripts, write:\n"                                 \
    "  shardctl put -- \"$key\" \"$value\"\n" KV_DETAILS

/* The value from standard input. `dash`: asked for by -, which may have been meant as the value. */
static int read_stdin(struct ctl *ctl, bool dash, size_t size_max, struct buf *raw)
{
    size_t limit = size_max * 2 + 1024; /* more than any encoding of it */
    size_t got = 1;
    if (isatty(STDIN_FILENO)) {
        fprintf(stderr, "reading the value from the terminal; press Ctrl-D to finish%s\n",
                dash ? " (to store a literal -, put -- before it)" : "");
    }
    while (got > 0 && raw->size <= limit) {
        uint8_t *at = buf_reserve(raw, 65536);
        got = fread(at, 1, 65536, stdin);
        raw->size += got;
    }
    if (ferror(stdin)) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot read standard input: %s", strerror(errno));
    }
    if (dash && raw->size == 0) {
        return ctl_usage(ctl, "standard input is empty; to store a literal -, put -- before it, "
                              "and to allow an empty value, use --stdin");
    }
    return CTL_DONE;
}

/* An argument as bytes; NULL: standard input. */
static int read_word(struct ctl *ctl, enum encoding encoding, const char *word, bool dash,
                     const char *what, size_t size_max, struct buf *out)
{
    struct buf raw = {0};
    if (word == NULL) {
        int code = read_stdin(ctl, dash, size_max, &raw);
        if (code != CTL_DONE) {
            buf_deinit(&raw);
            return code;
        }
    } else {
        buf_append_bytes(&raw, bytes_of_string(word));
    }
    int error = encoding_decode(encoding, buf_view(&raw), out);
    buf_deinit(&raw);
    if (error != 0) {
        return ctl_usage(ctl, "the %s is not %s", what,
                         encoding == ENCODING_HEX ? "hexadecimal" : "base64");
    }
    if (out->size > size_max) {
        return ctl_usage(ctl, "the %s has %zu bytes; at most %zu are allowed", what, out->size,
                         size_max);
    }
    if (strcmp(what, "key") == 0 && out->size == 0) {
        return ctl_usage(ctl, "the key is empty");
    }
    return CTL_DONE;
}

int ctl_kv_read_key(struct ctl *ctl, enum encoding encoding, const char *word, struct buf *key)
{
    return read_word(ctl, encoding, word, false, "key", SKV_KEY_BYTES_MAX, key);
}

int ctl_exit_of_result(enum skv_outcome outcome, int code)
{
    switch (outcome) {
    case SKV_DONE:
        return code == SKV_NOT_FOUND ? CTL_NOT_FOUND : CTL_DONE;
    case SKV_UNKNOWN:
        return CTL_UNKNOWN;
    case SKV_NOT_DONE:
        break;
    }
    switch (code) {
    case SKV_VERSION_MISMATCH:
        return CTL_VERSION_MISMATCH;
    case SKV_NOT_FOUND:
        return CTL_NOT_FOUND;
    case SKV_UNAVAILABLE:
    case SKV_TIMEOUT:
        return CTL_UNREACHABLE;
    default:
        return CTL_NOT_DONE;
    }
}

/* The key's shard if nobody owns it, or the first such; shard_count: there is none. */
static uint32_t find_ownerless(const struct config *config, const struct bytes *key)
{
    uint32_t shard = key != NULL ? shard_map_find(config->map, *key) : 0;
    while (shard < config->shard_count && config->owners[shard] != 0) {
        shard = key != NULL ? config->shard_count : shard + 1;
    }
    return shard;
}

bool ctl_tell_no_owner(struct ctl *ctl, const struct bytes *key)
{
    struct config *config = NULL;
    bool told = false;
    uint64_t timeout_ns = ctl->timeout_ns;
    ctl->timeout_ns = timeout_ns < NO_OWNER_QUERY_NS ? timeout_ns : NO_OWNER_QUERY_NS;
    ctl->quiet = true;
    int code = ctl_connect(ctl);
    if (code == CTL_DONE) {
        code = ctl_query(ctl, UINT64_MAX, &config);
    }
    ctl->quiet = false;
    ctl->timeout_ns = timeout_ns;
    if (code == CTL_DONE) {
        uint32_t shard = find_ownerless(config, key);
        told = shard < config->shard_count;
        if (told) {
            (void)ctl_fail(ctl, CTL_UNREACHABLE,
                           "shard %u%s is not assigned to a group; add one with 'shardctl join'",
                           shard, key != NULL ? ", which holds the key," : "");
        }
    }
    config_free(config);
    return told;
}

const char *ctl_reason(struct skv_client *client, int code, char out[SKV_ERROR_TEXT_BYTES])
{
    out[0] = '\0';
    if (code == SKV_DENIED || code == SKV_SLOW_DOWN) {
        skv_denied(client, out, SKV_ERROR_TEXT_BYTES);
    }
    if (out[0] == '\0') {
        (void)snprintf(out, SKV_ERROR_TEXT_BYTES, "%s", skv_code_text(code));
    }
    return out;
}

static int tell_failure(struct ctl *ctl, struct skv_client *client, struct bytes key,
                        const struct skv_result *result)
{
    int code = ctl_exit_of_result(result->outcome, result->code);
    if (code == CTL_UNREACHABLE && result->code == SKV_UNAVAILABLE &&
        ctl_tell_no_owner(ctl, &key)) {
        return code;
    }
    if (result->code == SKV_TOO_LARGE) {
        return ctl_fail(ctl, code, "value too large: at most %u bytes are allowed",
                        SKV_VALUE_BYTES_MAX);
    }
    if (code == CTL_UNKNOWN) {
        return ctl_fail(ctl, code,
                        "outcome unknown: %s; the operation may have been executed or "
                        "may still execute",
                        skv_code_text(result->code));
    }
    if (code == CTL_VERSION_MISMATCH) {
        return ctl_fail(ctl, code, "version mismatch: the current version is %llu%s",
                        (unsigned long long)result->version,
                        result->version == 0 ? ": there is no such key" : "");
    }
    char why[SKV_ERROR_TEXT_BYTES];
    return ctl_fail(ctl, code, "%s", ctl_reason(client, result->code, why));
}

static int print_value(const struct ctl *ctl, enum encoding encoding, struct bytes key,
                       const struct skv_result *result, int64_t ttl_ms)
{
    struct bytes value = bytes_of(result->value, result->value_size);
    struct buf text = {0};
    if (ctl->json) {
        json_t *json = list_row_json(encoding, key, &value, result->version);
        if (ttl_ms >= 0) {
            (void)json_object_set_new(json, "ttl_ms", json_integer(ttl_ms));
        }
        ctl_print_json(json);
        return CTL_DONE;
    }
    encoding_encode(encoding, value, &text);
    if (text.size > 0) {
        (void)fwrite(text.data, 1, text.size, stdout);
    }
    /* Into a file or a pipe go the value's bytes and nothing else. */
    if (isatty(STDOUT_FILENO) || encoding != ENCODING_PLAIN) {
        (void)fputc('\n', stdout);
    }
    buf_deinit(&text);
    return CTL_DONE;
}

static void print_ttl(const struct ctl *ctl, enum encoding encoding, struct bytes key,
                      const struct skv_result *result)
{
    int64_t ttl_ms = skv_result_ttl_ms(result);
    if (ctl->json) {
        json_t *json = list_row_json(encoding, key, NULL, result->version);
        (void)json_object_set_new(json, "ttl_ms",
                                  ttl_ms == SKV_FOR_GOOD ? json_null() : json_integer(ttl_ms));
        ctl_print_json(json);
    } else if (ttl_ms == SKV_FOR_GOOD) {
        printf("never\n");
    } else {
        printf("%lld\n", (long long)ttl_ms);
    }
}

static uint32_t left_ms(const struct ctl *ctl, uint64_t deadline_ns)
{
    uint64_t now_ns = clock_now_ns(ctl->clock);
    uint64_t ms = deadline_ns > now_ns ? (deadline_ns - now_ns) / NS_PER_MS : 0;
    return ms > UINT32_MAX ? UINT32_MAX : (uint32_t)ms;
}

/* Whether the key was there just before. Not knowing counts as yes. */
static bool is_there(struct skv_client *client, struct bytes key, uint32_t timeout_ms)
{
    struct skv_result result = {0};
    (void)skv_get(client, key.data, key.size, timeout_ms, &result);
    bool absent = result.outcome == SKV_DONE && result.code == SKV_NOT_FOUND;
    skv_result_free(&result);
    return !absent;
}

static void print_change(const struct ctl *ctl, enum op_kind kind, bool was_there,
                         const struct skv_result *result)
{
    if (!ctl->json) {
        printf(was_there ? "OK\n" : "OK: there was no such key\n");
        return;
    }
    json_t *json =
        json_pack("{s:s, s:I}", "outcome", "done", "version", (json_int_t)result->version);
    if (kind == OP_DELETE) {
        (void)json_object_set_new(json, "was_there", json_boolean(was_there));
    }
    ctl_print_json(json);
}

static void print_counter(const struct ctl *ctl, int64_t value)
{
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:I}", "outcome", "done", "value", (json_int_t)value));
    } else {
        printf("%lld\n", (long long)value);
    }
}

static void run_request(struct skv_client *client, const struct kv_request *request,
                        uint32_t timeout_ms, struct skv_result *result)
{
    struct skv_command command = {.op = request->kind == OP_PUT   ? SKV_PUT_EX
                                        : request->kind == OP_CAS ? SKV_CAS_EX
                                                                  : (enum skv_op)request->kind,
                                  .key = request->key.data,
                                  .key_size = request->key.size,
                                  .value = request->update.value,
                                  .value_size = request->update.value_size,
                                  .expected = request->number,
                                  .timeout_ms = timeout_ms};
    if (command.op == SKV_PUT_EX || command.op == SKV_CAS_EX || command.op == SKV_INCR) {
        command.value = &request->update;
        command.value_size = sizeof(request->update);
    }
    (void)client_run(client, &command, result);
}

int ctl_kv_execute(struct ctl *ctl, enum encoding encoding, const struct kv_request *request)
{
    enum op_kind kind = request->kind;
    struct bytes key = request->key;
    struct skv_client *client;
    uint64_t deadline_ns = ctl_deadline_ns(ctl); /* of all of it: finding the cluster, too */
    int code = ctl_open(ctl, 0, &client);
    if (code != CTL_DONE) {
        return code;
    }
    struct skv_result result = {0};
    /* The delete's answer does not tell it. */
    bool was_there = kind != OP_DELETE || is_there(client, key, left_ms(ctl, deadline_ns) / 4 + 1);
    int64_t ttl_ms = SKV_FOR_GOOD;
    if (kind == OP_GET && request->number != 0) {
        (void)skv_get_stale(client, key.data, key.size, request->number, left_ms(ctl, deadline_ns),
                            &result);
    } else if (kind == OP_GET && ctl->json) {
        (void)skv_get_ex(client, key.data, key.size, left_ms(ctl, deadline_ns), &result, &ttl_ms);
    } else {
        run_request(client, request, left_ms(ctl, deadline_ns), &result);
    }
    code = ctl_exit_of_result(result.outcome, result.code);
    if (code != CTL_DONE) {
        code = tell_failure(ctl, client, key, &result);
    } else if (kind == OP_TTL) {
        print_ttl(ctl, encoding, key, &result);
    } else if (op_reads(kind)) {
        code = print_value(ctl, encoding, key, &result, ttl_ms);
    } else if (kind == OP_INCR) {
        print_counter(ctl, skv_result_counter(&result));
    } else {
        print_change(ctl, kind, was_there, &result);
    }
    skv_result_free(&result);
    skv_close(client);
    return code;
}

/* The words of a command as bytes. The value is the last of them, or standard input. */
static int read_words(struct ctl *ctl, enum encoding encoding, const char *const *words, int count,
                      const struct kv_words *given, struct buf *key, struct buf *value)
{
    int code = read_word(ctl, encoding, words[0], false, "key", SKV_KEY_BYTES_MAX, key);
    if (code != CTL_DONE || !given->has_value) {
        return code;
    }
    const char *word = given->from_stdin ? NULL : words[count - 1];
    /* Behind -- a - is a value, as any other word there. */
    bool dash = word != NULL && strcmp(word, "-") == 0 && !given->behind_dashes;
    return read_word(ctl, encoding, dash ? NULL : word, dash, "value", SKV_VALUE_BYTES_MAX, value);
}

/* What is said of each, in the table's words. */
static const struct operation {
    enum op_kind kind;
    const char *word;
    const char *summary;
} operations[] = {
#define DESCRIBED(NAME, number, word, Method, access, arguments, level, others, help, more)        \
    {OP_##NAME, #word, help more},
    OPERATIONS(DESCRIBED)};

static const char *const examples[OP_KINDS_END] = {
    [OP_GET] = "shardctl get greeting\n"
               "shardctl get --json greeting\n"
               "shardctl get --prefix --limit=10 orders/",
    [OP_PUT] = "shardctl put greeting hello\n"
               "shardctl put --ttl=30s session/42 alice\n"
               "shardctl put photo --stdin <photo.jpg",
    [OP_APPEND] = "shardctl append log 'started;'",
    [OP_CAS] = "shardctl cas owner 0 alice\n"
               "shardctl cas --keep-ttl owner 7 bob",
    [OP_PUT_TTL] = "shardctl put_ttl session/42 30s alice",
    [OP_TTL] = "shardctl ttl session/42",
    [OP_TOUCH] = "shardctl touch session/42 5m",
    [OP_PERSIST] = "shardctl persist session/42",
};

static const struct operation *operation_of(const char *word)
{
    const struct operation *operation = operations;
    while (strcmp(operation->word, word) != 0) {
        operation++;
        ASSERT_CMP(operation - operations, <, sizeof(operations) / sizeof(operations[0]));
    }
    return operation;
}

/* The word between key and value: a version, or a time to live. */
static bool read_number(struct ctl *ctl, enum op_kind kind, const char *word, uint64_t *number)
{
    if (op_is(kind, OP_TAKES_VERSION)) {
        return ctl_number(ctl, word, "version", number);
    }
    uint64_t ns = 0;
    if (parse_duration_ns(word, &ns) != 0 || ns < TTL_NS_MIN || ns > TTL_NS_MAX) {
        (void)ctl_usage(ctl,
                        "invalid TTL '%s': use " DURATION_FORMS
                        ", from 1ms up to 100 years",
                        word);
        return false;
    }
    *number = ns / NS_PER_MS;
    return true;
}

static int get_keys(struct ctl *ctl, enum encoding encoding, char *const *words, int count)
{
    if (count > SKV_SNAPSHOT_KEYS_MAX) {
        return ctl_usage(ctl, "too many keys; at most %d are allowed", SKV_SNAPSHOT_KEYS_MAX);
    }
    struct skv_key *keys = mem_calloc((size_t)count, sizeof(*keys));
    struct buf *bytes = mem_calloc((size_t)count, sizeof(*bytes));
    int code = CTL_DONE;
    for (int i = 0; i < count && code == CTL_DONE; i++) {
        code = read_word(ctl, encoding, words[i], false, "key", SKV_KEY_BYTES_MAX, &bytes[i]);
        keys[i] = (struct skv_key){bytes[i].data, bytes[i].size};
    }
    if (code == CTL_DONE) {
        code = list_get_keys(ctl, encoding, keys, (uint32_t)count);
    }
    for (int i = 0; i < count; i++) {
        buf_deinit(&bytes[i]);
    }
    free(bytes);
    free(keys);
    return code;
}

static int get_keys_of_stdin(struct ctl *ctl, enum encoding encoding)
{
    ARRAY(char *) lines = {0};
    char *line = NULL;
    size_t capacity = 0;
    int code = CTL_DONE;
    while (code == CTL_DONE && lines.count <= SKV_SNAPSHOT_KEYS_MAX) {
        ssize_t size = getline(&line, &capacity, stdin);
        if (size <= 0) {
            break;
        }
        if (strlen(line) != (size_t)size) {
            code = ctl_usage(ctl, "line %zu has a NUL byte; use --hex", lines.count + 1);
        }
        line[strcspn(line, "\n")] = '\0';
        ARRAY_PUSH(&lines, mem_strdup(line));
    }
    if (code == CTL_DONE && ferror(stdin)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "cannot read standard input: %s", strerror(errno));
    }
    if (code == CTL_DONE && lines.count > 0) {
        code = get_keys(ctl, encoding, lines.items, (int)lines.count);
    }
    for (size_t i = 0; i < lines.count; i++) {
        free(lines.items[i]);
    }
    ARRAY_DEINIT(&lines);
    free(line);
    return code;
}

static void describe_flags(enum op_kind kind, struct kv_flags *flags, struct list_flags *list,
                           struct flag rows[4 + LIST_FLAG_COUNT])
{
    const struct flag common[] = {
        {"hex", FLAG_BOOL, &flags->hex, 0, 0, false, NULL, NULL, "Key and value are hexadecimal."},
        {"base64", FLAG_BOOL, &flags->base64, 0, 0, false, NULL, NULL, "Key and value are base64."},
        {"stdin", FLAG_BOOL, &flags->from_stdin, 0, 0, false, NULL, NULL,
         "Read the value from standard input."},
        {"ttl", FLAG_DURATION, &flags->ttl_ns, TTL_NS_MIN, TTL_NS_MAX, false, NULL, "TIME",
         "Time to live (TTL): the key expires after this time."},
        {"keep-ttl", FLAG_BOOL, &flags->keep_ttl, 0, 0, false, NULL, NULL,
         "Keep the key's TTL. With --ttl, set that TTL only if the key has none."},
    };
    memcpy(rows, common, sizeof(common));
    if (kind == OP_GET) {
        list_flags_of_get(list, rows + 2);
        rows[2 + LIST_FLAG_COUNT] = (struct flag){
            "max-staleness", FLAG_DURATION, &flags->staleness_ns, 0, TTL_NS_MAX, false, NULL, "TIME",
            "Read one key, without its TTL, from any replica that lags by at most this time."};
        rows[3 + LIST_FLAG_COUNT] = (struct flag){
            "stdin", FLAG_BOOL, &flags->from_stdin, 0, 0, false, NULL, NULL,
            "Read the keys from standard input, one per line."};
    }
}

int ctl_operate(struct ctl *ctl, int argc, char **argv)
{
    int range_code = CTL_DONE;
    if (strcmp(ctl->command, "delete") == 0 && delete_range_run(ctl, argc, argv, &range_code)) {
        return range_code;
    }
    const struct operation *operation = operation_of(ctl->command);
    enum op_kind kind = operation->kind;
    struct kv_flags flags = {0};
    bool has_value = op_is(kind, OP_TAKES_VALUE);
    bool has_number = op_is(kind, OP_TAKES_NUMBER);
    struct list_flags list = {0};
    struct flag rows[4 + LIST_FLAG_COUNT] = {0};
    describe_flags(kind, &flags, &list, rows);
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    struct buf key = {0};
    struct buf value = {0};
    uint64_t number = 0;
    int count = 0;
    int code = CTL_DONE;
    int want = 1 + has_number + has_value;
    char usage[64];
    (void)snprintf(usage, sizeof(usage), "KEY%s%s",
                   kind == OP_GET                  ? "..."
                   : op_is(kind, OP_TAKES_VERSION) ? " VERSION"
                   : has_number                    ? " TIME"
                                                   : "",
                   has_value ? " VALUE|-|--stdin" : "");
    const struct ctl_spec spec = {.name = operation->word,
                                  .summary = operation->summary,
                                  .usage = usage,
                                  .examples = examples[kind],
                                  .details = has_value        ? VALUE_DETAILS
                                             : kind == OP_GET ? GET_DETAILS
                                                              : KV_DETAILS,
                                  .flags = rows,
                                  .flag_count = 2 + (size_t)has_value +
                                                (kind == OP_PUT || kind == OP_CAS ? 2 : 0) +
                                                (kind == OP_GET ? LIST_FLAG_COUNT + 2 : 0),
                                  .positional_min = has_value || kind == OP_GET ? want - 1 : want,
                                  .positional_max = kind == OP_GET ? SKV_SNAPSHOT_KEYS_MAX : want};
    if (!ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        free(words);
        return code;
    }
    enum encoding encoding = flags.hex      ? ENCODING_HEX
                             : flags.base64 ? ENCODING_BASE64
                                            : ENCODING_PLAIN;
    const struct kv_words given = {has_value, flags.from_stdin,
                                   count > 0 && ctl_is_behind_dashes(argc, argv, words[count - 1])};
    bool keys = kind == OP_GET && (flags.from_stdin ? count == 0 : count > 1) && !list.prefix &&
                !list.from_key;
    bool range = list_is_range(&list);
    if (range && (count > 0 || flags.from_stdin)) {
        code = ctl_usage(ctl, "with --start or --end, give no KEY, or add --prefix");
    } else if (!range && !keys && (count == 0 || count != want - (flags.from_stdin ? 1 : 0))) {
        code = ctl_want(ctl, &spec);
    } else if (flags.hex && flags.base64) {
        code = ctl_usage(ctl, "--hex and --base64 are mutually exclusive");
    } else if (has_number && !read_number(ctl, kind, words[1], &number)) {
        code = CTL_USAGE;
    }
    bool many = code == CTL_DONE && list_is_wanted(ctl, &list, &code);
    if (code == CTL_DONE && flags.staleness_ns != 0) {
        number = flags.staleness_ns / NS_PER_MS;
        if (keys || many) {
            code = ctl_usage(ctl, "--max-staleness reads a single key; omit it to read several");
        }
    }
    if (code == CTL_DONE && keys) {
        code = flags.from_stdin ? get_keys_of_stdin(ctl, encoding)
                                : get_keys(ctl, encoding, words, count);
        free(words);
        return code;
    }
    if (code == CTL_DONE && !range && !(many && words[0][0] == '\0')) { /* "" selects all */
        code = read_words(ctl, encoding, (const char *const *)words, count, &given, &key, &value);
    }
    if (code == CTL_DONE && many) {
        code = list_get(ctl, &list, encoding, buf_view(&key));
    } else if (code == CTL_DONE) {
        const struct skv_update update = {.value = value.data,
                                          .value_size = value.size,
                                          .ttl = {flags.ttl_ns / NS_PER_MS, flags.keep_ttl}};
        code = ctl_kv_execute(ctl, encoding,
                              &(struct kv_request){kind, buf_view(&key), number, update});
    }
    buf_deinit(&key);
    buf_deinit(&value);
    free(words);
    return code;
}
