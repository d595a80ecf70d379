/* txn: conditions and changes of several keys, all or nothing. Thread: main. */
#include "shardctl/ctl.h"
#include "formats/encoding.h"

#include <stdlib.h>
#include <string.h>

/* One step, as words; a value runs to the end of the line. */
struct form {
    const char *words; /* K: a key, V: a value, N: a number; others as they are */
    enum skv_step_kind kind;
};
static const struct form forms[] = {
    {"if K version N", SKV_IF_VERSION}, {"if K absent", SKV_IF_VERSION},
    {"if K exists", SKV_IF_PRESENT},    {"if K = V", SKV_IF_VALUE},
    {"put K V", SKV_THEN_PUT},          {"append K V", SKV_THEN_APPEND},
    {"delete K", SKV_THEN_DELETE},      {"put_ttl K N V", SKV_THEN_PUT_TTL},
};

struct reading {
    struct ctl *ctl;
    enum encoding encoding;
    struct skv_step steps[SKV_STEPS_MAX];
    struct buf bytes[SKV_STEPS_MAX][2]; /* keys and values */
    char *lines[SKV_STEPS_MAX];
    size_t count;
};

/* Cuts the next word off `text`, or all that is left. */
static struct bytes take_word(const char **text, bool all)
{
    const char *start = *text + strspn(*text, " \t");
    size_t size = all ? strlen(start) : strcspn(start, " \t\r");
    *text = start + size;
    return bytes_of(start, size);
}

static bool take_field(struct reading *reading, char field, struct bytes word,
                       struct skv_step *step)
{
    struct buf *out = &reading->bytes[reading->count][field == 'V'];
    if (field == 'N') {
        char *end = NULL;
        step->version = strtoull((const char *)word.data, &end, 10);
        return word.size > 0 && end == (const char *)word.data + word.size;
    }
    buf_clear(out);
    if (encoding_decode(reading->encoding, word, out) != 0 || (field == 'K' && out->size == 0)) {
        return false;
    }
    if (field == 'K') {
        step->key = out->data;
        step->key_size = out->size;
    } else {
        step->value = out->size > 0 ? (const void *)out->data : "";
        step->value_size = out->size;
    }
    return true;
}

static bool take_form(struct reading *reading, const struct form *form, const char *line)
{
    struct skv_step step = {.kind = form->kind};
    const char *text = line;
    for (const char *word = form->words; *word != '\0';) {
        size_t size = strcspn(word, " ");
        bool last = word[size] == '\0';
        struct bytes given = take_word(&text, last && word[0] == 'V');
        bool field = size == 1 && strchr("KVN", word[0]) != NULL;
        bool fits = field ? take_field(reading, word[0], given, &step)
                          : bytes_equal(given, bytes_of(word, size));
        if (!fits) {
            return false;
        }
        word += last ? size : size + 1;
    }
    reading->steps[reading->count] = step;
    return text[strspn(text, " \t\r")] == '\0';
}

static int take_step(struct reading *reading, const char *line)
{
    if (reading->count == SKV_STEPS_MAX) {
        return ctl_usage(reading->ctl, "a transaction cannot have more than %d steps",
                         SKV_STEPS_MAX);
    }
    for (size_t i = 0; i < sizeof(forms) / sizeof(forms[0]); i++) {
        if (take_form(reading, &forms[i], line)) {
            reading->lines[reading->count] = mem_strdup(line);
            reading->count++;
            return CTL_DONE;
        }
    }
    return ctl_usage(reading->ctl,
                     "invalid step '%.100s'; examples of valid steps: 'if {a}x version 3', 'if "
                     "{a}x = old', 'if {a}x absent', 'put {a}x new value', 'append {a}x more', "
                     "'delete {a}x'",
                     line);
}

static int take_lines(struct reading *reading)
{
    char *line = NULL;
    size_t capacity = 0;
    ssize_t size = 0;
    int code = CTL_DONE;
    while (code == CTL_DONE && (size = getline(&line, &capacity, stdin)) > 0) {
        line[strcspn(line, "\n")] = '\0';
        code = line[0] != '\0' ? take_step(reading, line) : CTL_DONE;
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
    (void)skv_txn(client, reading->steps, reading->count, sizeof(reading->steps[0]),
                  (uint32_t)(ctl->timeout_ns / NS_PER_MS), &result);
    (void)ctl_reason(client, result.code, why);
    skv_close(client);
    code = ctl_exit_of_result(result.outcome, result.code);
    bool has_step = result.version < reading->count;
    if (code == CTL_UNKNOWN) {
        return ctl_fail(ctl, code,
                        "outcome unknown: %s; the whole transaction may have been executed or "
                        "may still execute",
                        skv_code_text(result.code));
    }
    if (code == CTL_VERSION_MISMATCH && has_step) {
        return ctl_fail(ctl, code, "nothing was changed because this condition does not hold: %s",
                        reading->lines[result.version]);
    }
    if (result.code == SKV_TOO_LARGE && has_step) {
        return ctl_fail(ctl, code,
                        "nothing was changed because the value would be too large: %.100s",
                        reading->lines[result.version]);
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
    for (size_t i = 0; i < SKV_STEPS_MAX; i++) {
        buf_deinit(&reading->bytes[i][0]);
        buf_deinit(&reading->bytes[i][1]);
        free(reading->lines[i]);
    }
    free(reading);
}

int ctl_txn(struct ctl *ctl, int argc, char **argv)
{
    bool hex = false;
    bool base64 = false;
    const struct flag flags[] = {
        {"hex", FLAG_BOOL, &hex, 0, 0, false, NULL, NULL, "Keys and values are hexadecimal."},
        {"base64", FLAG_BOOL, &base64, 0, 0, false, NULL, NULL, "Keys and values are base64."},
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
                   "              'put_ttl KEY MILLISECONDS VALUE'\n"
                   "A VALUE extends to the end of its step.\n"
                   "Without arguments, txn reads one step per line from standard input.\n"
                   "A transaction is fastest when all its keys share a {tag}.",
        .flags = flags,
        .flag_count = sizeof(flags) / sizeof(flags[0]),
        .positional_min = 0,
        .positional_max = SKV_STEPS_MAX};
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (!ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        free(words);
        return code;
    }
    struct reading *reading = mem_calloc(1, sizeof(*reading));
    reading->ctl = ctl;
    reading->encoding = hex ? ENCODING_HEX : base64 ? ENCODING_BASE64 : ENCODING_PLAIN;
    if (hex && base64) {
        code = ctl_usage(ctl, "--hex and --base64 are mutually exclusive");
    }
    for (int i = 0; i < count && code == CTL_DONE; i++) {
        code = take_step(reading, words[i]);
    }
    code = code == CTL_DONE && count == 0 ? take_lines(reading) : code;
    if (code == CTL_DONE && reading->count == 0) {
        code = ctl_usage(ctl, "no steps given; pass them as arguments or on standard input");
    }
    code = code == CTL_DONE ? execute(reading) : code;
    reading_free(reading);
    free(words);
    return code;
}
