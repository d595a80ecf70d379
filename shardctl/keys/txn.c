/* txn: conditions and changes of several keys, all or nothing. Thread: main. */
#include "shardctl/ctl.h"
#include "base/containers/array.h"
#include "backup/formats/encoding.h"
#include "shardctl/keys/txn_syntax.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

struct step_text {
    struct buf key;
    struct buf value;
    char *line;
};

struct reading {
    struct ctl *ctl;
    enum encoding encoding;
    bool literal;
    bool noted_quotes;
    ARRAY(struct skv_step) steps;
    ARRAY(struct step_text) texts;
    size_t bytes; /* of keys and values */
};

static enum skv_step_kind kind_with_options(const struct typed_step *typed)
{
    if (typed->keep_ttl) {
        return typed->kind == SKV_THEN_PUT ? SKV_THEN_PUT_KEEP_TTL : SKV_THEN_INCR_KEEP_TTL;
    }
    return typed->kind == SKV_THEN_PUT && typed->ttl_ms != 0 ? SKV_THEN_PUT_TTL : typed->kind;
}

/* Returns NULL, or why the step is invalid. */
static const char *add_step(struct reading *reading, const struct typed_step *typed)
{
    struct buf *key = &reading->texts.items[reading->steps.count].key;
    struct buf *value = &reading->texts.items[reading->steps.count].value;
    if (encoding_decode(reading->encoding, buf_view(&typed->key), key) != 0 ||
        encoding_decode(reading->encoding, buf_view(&typed->value), value) != 0) {
        return reading->encoding == ENCODING_HEX ? "the key or value is not hexadecimal"
                                                 : "the key or value is not base64";
    }
    if (key->size > SKV_KEY_BYTES_MAX) {
        return "the key is longer than 4096 bytes";
    }
    if (typed->kind == SKV_THEN_INCR) {
        buf_printf(value, "%lld", (long long)typed->delta);
    }
    reading->bytes += key->size + value->size;
    const struct skv_step step = {
        .kind = kind_with_options(typed),
        .key = key->data,
        .key_size = key->size,
        .value = value->size > 0 ? (const void *)value->data : "",
        .value_size = value->size,
        .version = typed->kind == SKV_IF_VERSION ? typed->version : typed->ttl_ms};
    ARRAY_PUSH(&reading->steps, step);
    return NULL;
}

static int take_step(struct reading *reading, const char *line)
{
    if (reading->steps.count == SKV_TXN_STEPS_MAX) {
        return ctl_usage(reading->ctl, "a transaction cannot have more than %d steps",
                         SKV_TXN_STEPS_MAX);
    }
    struct typed_step typed;
    ARRAY_PUSH(&reading->texts, (struct step_text){.line = mem_strdup(line)});
    const char *error = typed_step_parse(line, reading->literal, &typed);
    error = error != NULL ? error : add_step(reading, &typed);
    /* The value might be a JSON string, whose quotes are data. */
    if (error == NULL && typed.quoted_value && !typed.quoted_key && !reading->noted_quotes) {
        fprintf(stderr, "note: quotes around a value are removed; use --literal to keep them\n");
        reading->noted_quotes = true;
    }
    typed_step_deinit(&typed);
    if (reading->bytes > SKV_TXN_BYTES_MAX) {
        return ctl_usage(reading->ctl, "a transaction cannot have more than 1 GiB of keys and values");
    }
    return error == NULL ? CTL_DONE
                         : ctl_usage(reading->ctl, "invalid step '%.100s': %s", line, error);
}

static int take_lines(struct reading *reading)
{
    char *line = NULL;
    size_t capacity = 0;
    ssize_t size = 0;
    int code = CTL_DONE;
    while (code == CTL_DONE && (size = getline(&line, &capacity, stdin)) > 0) {
        if (strlen(line) != (size_t)size) {
            code = ctl_usage(reading->ctl, "standard input contains a NUL byte; convert UTF-16 to "
                                           "UTF-8, or use --hex for binary data");
            break;
        }
        size -= line[size - 1] == '\n';
        size -= size > 0 && line[size - 1] == '\r' && !reading->literal;
        line[size] = '\0';
        const char *text = line + (strncmp(line, "\ufeff", 3) == 0 ? 3 : 0);
        text += strspn(text, " \t");
        code = text[0] != '\0' && text[0] != '#' ? take_step(reading, text) : CTL_DONE;
    }
    if (code == CTL_DONE && ferror(stdin)) {
        code = ctl_fail(reading->ctl, CTL_NOT_DONE, "cannot read standard input: %s",
                        strerror(errno));
    }
    free(line);
    return code;
}

static int execute(struct reading *reading)
{
    struct ctl *ctl = reading->ctl;
    struct skv_client *client = NULL;
    struct skv_result result = {0};
    char why[SKV_ERROR_TEXT_BYTES];
    int code = ctl_open(ctl, 0, &client);
    if (code != CTL_DONE) {
        return code;
    }
    (void)skv_txn(client, reading->steps.items, reading->steps.count, sizeof(struct skv_step),
                  (uint32_t)(ctl->timeout_ns / NS_PER_MS), &result);
    (void)ctl_reason(client, result.code, why);
    skv_close(client);
    code = ctl_exit_of_result(result.outcome, result.code);
    bool has_step = result.version < reading->steps.count;
    if (code == CTL_UNKNOWN) {
        return ctl_fail(ctl, code,
                        "outcome unknown: %s; the whole transaction may have been executed or "
                        "may still execute",
                        skv_code_text(result.code));
    }
    if (code == CTL_VERSION_MISMATCH && has_step) {
        return ctl_fail(ctl, code, "nothing was changed because this condition does not hold: %s",
                        reading->texts.items[result.version].line);
    }
    if (result.code == SKV_TOO_LARGE && has_step) {
        return ctl_fail(ctl, code,
                        "nothing was changed because the value would be too large: %.100s",
                        reading->texts.items[result.version].line);
    }
    if ((result.code == SKV_NOT_INTEGER || result.code == SKV_OVERFLOW) && has_step) {
        return ctl_fail(ctl, code, "nothing was changed: %s: %.100s", why,
                        reading->texts.items[result.version].line);
    }
    if (code != CTL_DONE) {
        return ctl_fail(ctl, code, "nothing was changed: %s", why);
    }
    if (ctl->json) {
        ctl_print_json(
            json_pack("{s:s, s:I}", "outcome", "done", "version", (json_int_t)result.version));
    } else {
        printf("OK\n");
    }
    return CTL_DONE;
}

static void reading_free(struct reading *reading)
{
    for (size_t i = 0; i < reading->texts.count; i++) {
        buf_deinit(&reading->texts.items[i].key);
        buf_deinit(&reading->texts.items[i].value);
        free(reading->texts.items[i].line);
    }
    ARRAY_DEINIT(&reading->texts);
    ARRAY_DEINIT(&reading->steps);
    free(reading);
}

int ctl_txn(struct ctl *ctl, int argc, char **argv)
{
    bool hex = false;
    bool base64 = false;
    bool literal = false;
    const struct flag flags[] = {
        {"hex", FLAG_BOOL, &hex, 0, 0, false, NULL, NULL, "Keys and values are hexadecimal."},
        {"base64", FLAG_BOOL, &base64, 0, 0, false, NULL, NULL, "Keys and values are base64."},
        {"literal", FLAG_BOOL, &literal, 0, 0, false, NULL, NULL,
         "Treat quotes and options within a step as data. Use it for values from variables."},
    };
    const struct ctl_spec spec = {
        .name = "txn",
        .examples = "shardctl txn 'if {7}state absent' 'put {7}state open'\n"
                    "shardctl txn 'if {7}state = open' 'put {7}state paid' 'append {7}log paid;'",
        .summary = "run an atomic transaction on several keys",
        .usage = "STEP...",
        .details = "A STEP is a condition or a write, quoted as one argument. If all conditions "
                   "hold, all writes\n"
                   "are applied. Otherwise nothing changes and the exit code is 5.\n"
                   "  Conditions: 'if KEY version N', 'if KEY = VALUE', 'if KEY exists', 'if KEY "
                   "absent'\n"
                   "  Writes:     'put KEY VALUE', 'append KEY VALUE', 'delete KEY',\n"
                   "              'put_ttl KEY MILLISECONDS VALUE', 'incr KEY [N]', 'decr KEY [N]'\n"
                   "put, incr and decr take --ttl=TIME and --keep-ttl.\n"
                   "Quote a KEY that contains spaces. A VALUE is one quoted string, or the rest of "
                   "its step.\n"
                   "Double quotes allow the escapes \\\", \\\\, \\n, \\r, \\t and \\xHH.\n"
                   "Without arguments, txn reads one step per line from standard input.\n"
                   "A transaction is fastest when all its keys share a {tag}.",
        .flags = flags,
        .flag_count = sizeof(flags) / sizeof(flags[0]),
        .positional_min = 0,
        .positional_max = SKV_TXN_STEPS_MAX};
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (!ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        free(words);
        return code;
    }
    struct reading *reading = mem_calloc(1, sizeof(*reading));
    reading->ctl = ctl;
    reading->literal = literal;
    reading->encoding = hex ? ENCODING_HEX : base64 ? ENCODING_BASE64 : ENCODING_PLAIN;
    if (hex && base64) {
        code = ctl_usage(ctl, "--hex and --base64 are mutually exclusive");
    }
    for (int i = 0; i < count && code == CTL_DONE; i++) {
        code = take_step(reading, words[i]);
    }
    code = code == CTL_DONE && count == 0 ? take_lines(reading) : code;
    if (code == CTL_DONE && reading->steps.count == 0) {
        code = ctl_usage(ctl, "no steps given; pass them as arguments or on standard input");
    }
    code = code == CTL_DONE ? execute(reading) : code;
    reading_free(reading);
    free(words);
    return code;
}
