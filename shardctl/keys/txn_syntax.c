/* See txn_syntax.h. */
#include "shardctl/keys/txn_syntax.h"

#include "backup/formats/encoding.h"
#include "base/clock.h"
#include "base/codec.h"
#include "base/flags/flags.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#define BLANKS " \t\r"

/* Capital letters are fields: Key, Value, version Number, TTL, and Delta or negated delta (M). */
static const struct form {
    const char *words;
    enum skv_step_kind kind;
} forms[] = {
    {"if K version N", SKV_IF_VERSION}, {"if K absent", SKV_IF_VERSION},
    {"if K exists", SKV_IF_PRESENT},    {"if K = V", SKV_IF_VALUE},
    {"put K V", SKV_THEN_PUT},          {"put_ttl K T V", SKV_THEN_PUT},
    {"append K V", SKV_THEN_APPEND},    {"delete K", SKV_THEN_DELETE},
    {"del K", SKV_THEN_DELETE},         {"incr K D", SKV_THEN_INCR},
    {"decr K M", SKV_THEN_INCR},
};

static const char no_form[] =
    "expected a step such as 'if KEY version 3', 'if KEY = old', 'if KEY absent', "
    "'put KEY new value', 'incr KEY 5' or 'delete KEY'; quote a key that contains spaces";

struct parser {
    const char *at;
    bool literal;
    struct typed_step *step;
    const char *error; /* the first one */
};

static void fail(struct parser *parser, const char *error)
{
    parser->error = parser->error != NULL ? parser->error : error;
}

static struct bytes take_word(const char **at)
{
    const char *start = *at + strspn(*at, BLANKS);
    *at = start + strcspn(start, BLANKS);
    return bytes_of(start, (size_t)(*at - start));
}

static bool is_blank(const char *text)
{
    return text[strspn(text, BLANKS)] == '\0';
}

/* Is `word` one of the space-separated `names`? */
static bool is_one_of(struct bytes word, const char *names)
{
    while (*names != '\0') {
        if (bytes_equal(word, take_word(&names))) {
            return true;
        }
    }
    return false;
}

static void take_number(struct parser *parser, char field, struct bytes word)
{
    char text[64] = "too long";
    struct typed_step *step = parser->step;
    if (word.size < sizeof(text)) {
        (void)snprintf(text, sizeof(text), "%.*s", (int)word.size, (const char *)word.data);
    }
    if (field == 'N') {
        if (parse_uint(text, &step->version) != 0) {
            fail(parser, "a version is a whole number from 0 up");
        }
    } else if (field == 'D' || field == 'M') {
        char *end = NULL;
        errno = 0;
        int64_t amount = strtoll(word.size > 0 ? text : "1", &end, 10);
        if (errno != 0 || *end != '\0' ||
            __builtin_mul_overflow(amount, field == 'D' ? 1 : -1, &step->delta)) {
            fail(parser, "the amount must be a signed 64-bit integer");
        }
    } else {
        uint64_t ns = 0;
        if (step->ttl_ms != 0) {
            fail(parser, "the TTL is given twice");
        }
        if (field != 'T' || parse_uint(text, &step->ttl_ms) != 0) {
            step->ttl_ms = parse_duration_ns(text, &ns) == 0 ? ns / NS_PER_MS : 0;
        }
        if (step->ttl_ms == 0 || step->ttl_ms > SKV_TTL_MS_MAX) {
            fail(parser, "the TTL must be " DURATION_FORMS ", from 1ms up to 100 years");
        }
    }
}

/* Returns the name of the option that `text` starts with, or an empty view. */
static struct bytes option_at(const char *text)
{
    text += strspn(text, BLANKS);
    struct bytes name = bytes_of(text, strcspn(text, BLANKS "="));
    bool known = is_one_of(name, "--ttl --keep-ttl --keepttl -ttl --lease --ignore-lease "
                                 "--ignore-value --prev-kv --stdin --hex --base64");
    return bytes_of(text, known ? name.size : 0);
}

static void take_options(struct parser *parser)
{
    while (!parser->literal && option_at(parser->at).size > 0) {
        struct bytes name = option_at(parser->at);
        enum skv_step_kind kind = parser->step->kind;
        parser->at = (const char *)name.data + name.size;
        if (kind != SKV_THEN_PUT && kind != SKV_THEN_INCR) {
            fail(parser, "only put, incr and decr take options; quote the value to store them");
        } else if (is_one_of(name, "--ttl")) {
            parser->at += *parser->at == '=';
            take_number(parser, '-', take_word(&parser->at));
        } else if (is_one_of(name, "--keep-ttl") && *parser->at != '=') {
            parser->step->keep_ttl = true;
        } else {
            fail(parser, "the only options of a step are --ttl=TIME and --keep-ttl; quote the "
                         "value to store others");
        }
    }
}

/* Returns the closing quote of the string that `text` starts with, or NULL. */
static const char *closing_quote(const char *text)
{
    for (const char *at = text + 1; *at != '\0'; at++) {
        if (*at == text[0]) {
            return at;
        }
        at += text[0] == '"' && at[0] == '\\' && at[1] != '\0';
    }
    return NULL;
}

static void take_quoted(struct parser *parser, struct buf *out)
{
    static const char letters[] = "\"'\\nrt";
    static const char meanings[] = "\"'\\\n\r\t";
    const char *end = closing_quote(parser->at);
    if (end == NULL || strchr(BLANKS, end[1]) == NULL) {
        fail(parser, "a quoted string needs a closing quote, followed by a space or the end of "
                     "the step; use --literal to store quotes as data");
        return;
    }
    for (const char *at = parser->at + 1; at < end; at++) {
        const char *letter = strchr(letters, at[1]);
        if (*at != '\\' || *end == '\'') {
            put_u8(out, (uint8_t)*at);
        } else if (letter != NULL) {
            put_u8(out, (uint8_t)meanings[letter - letters]);
            at++;
        } else if (at[1] == 'x' && end - at > 3 &&
                   encoding_decode(ENCODING_HEX, bytes_of(at + 2, 2), out) == 0) {
            at += 3;
        } else {
            fail(parser,
                 "unknown escape; use \\\", \\\\, \\n, \\r, \\t or \\xHH, or single quotes");
        }
    }
    parser->at = end + 1;
}

static bool starts_with_quote(const struct parser *parser)
{
    return !parser->literal && (*parser->at == '"' || *parser->at == '\'');
}

static void take_key(struct parser *parser)
{
    parser->step->quoted_key = starts_with_quote(parser);
    if (parser->step->quoted_key) {
        take_quoted(parser, &parser->step->key);
        return;
    }
    struct bytes word = take_word(&parser->at);
    buf_append_bytes(&parser->step->key, word);
    if (parser->literal || word.size == 0) {
        return;
    }
    if (word.size >= 3 && is_one_of(bytes_of(word.data, 3), "\u201c \u201d \u2018 \u201e")) {
        fail(parser, "the key starts with a typographic quote; use \" or '");
    } else if (word.data[word.size - 1] == '\\' && !is_blank(parser->at)) {
        fail(parser, "a backslash does not escape a space; quote the key");
    } else if (is_one_of(word, "--") || memchr(word.data, '\n', word.size) != NULL) {
        fail(parser, no_form);
    } else if (parser->step->kind == SKV_THEN_PUT && *parser->at == '\0' &&
               word.data[word.size - 1] != '=' && memchr(word.data, '=', word.size) != NULL) {
        fail(parser, "separate the key and the value with a space, not with '='");
    }
}

/* Does `text` consist only of options of Redis's SET? */
static bool is_redis_options(const char *text)
{
    for (int count = 0; count < 3; count++) {
        struct bytes word = take_word(&text);
        if (is_one_of(word, "EX PX EXAT PXAT ex px")) {
            word = take_word(&text);
            if (word.size == 0 || strspn((const char *)word.data, "0123456789") != word.size) {
                return false;
            }
        } else if (!is_one_of(word, "NX XX KEEPTTL")) {
            return false;
        }
        if (is_blank(text)) {
            return true;
        }
    }
    return false;
}

/* Returns where an unquoted value ends: before its options, or at the end of the step. */
static const char *unquoted_end(struct parser *parser)
{
    const char *at = parser->at;
    /* In JSON, options and semicolons can occur only within strings. */
    bool is_data = parser->literal || *at == '{' || *at == '[';
    for (; *at != '\0'; at++) {
        const char *next = at + 1;
        bool after_word = at > parser->at && strchr(BLANKS, *at) && !strchr(BLANKS, at[-1]);
        bool outside = !is_data || (!parser->literal && at > parser->at && strchr("}]", at[-1]));
        if (outside && after_word && option_at(at).size > 0) {
            break;
        }
        if (outside && after_word && parser->step->kind == SKV_THEN_PUT && is_redis_options(at)) {
            fail(parser, "Redis's SET options are not supported; use --ttl=TIME, --keep-ttl or "
                         "'if KEY absent', or quote the value");
        }
        if (outside && strchr(";\n", *at) != NULL && strchr(";\n", *next) == NULL &&
            is_one_of(take_word(&next), "put put_ttl append delete del incr decr") &&
            !is_blank(next)) {
            fail(parser, "pass each step as a separate argument or input line, or quote the value");
        }
    }
    return at;
}

static void take_value(struct parser *parser)
{
    struct typed_step *step = parser->step;
    if (starts_with_quote(parser)) {
        const char *end = closing_quote(parser->at);
        step->quoted_value =
            step->quoted_key ||
            (end == NULL ? *parser->at == '"' : is_blank(end + 1) || option_at(end + 1).size > 0);
    }
    if (step->quoted_value) {
        take_quoted(parser, &step->value);
    } else {
        const char *end = unquoted_end(parser);
        buf_append(&step->value, parser->at, (size_t)(end - parser->at));
        parser->at = end;
    }
    take_options(parser);
    if (!is_blank(parser->at)) {
        fail(parser, "text follows the value or its options; quote the whole value");
    }
}

static void take_form(struct parser *parser, const char *words)
{
    while (*words != '\0' && parser->error == NULL) {
        struct bytes expected = take_word(&words);
        parser->at += strspn(parser->at, " \t");
        if (is_one_of(expected, "K")) {
            take_key(parser);
        } else if (is_one_of(expected, "V")) {
            take_value(parser);
        } else if (is_one_of(expected, "N T D M")) {
            take_number(parser, (char)expected.data[0], take_word(&parser->at));
        } else {
            struct bytes word = take_word(&parser->at);
            if (word.size != expected.size ||
                strncasecmp((const char *)word.data, (const char *)expected.data, word.size) != 0) {
                fail(parser, no_form);
            }
        }
        take_options(parser);
    }
    if (!is_blank(parser->at)) {
        fail(parser, no_form);
    } else if (parser->step->key.size == 0) {
        fail(parser, "the key is empty");
    }
}

const char *typed_step_parse(const char *text, bool literal, struct typed_step *out)
{
    for (size_t i = 0; i < sizeof(forms) / sizeof(forms[0]); i++) {
        *out = (struct typed_step){.kind = forms[i].kind};
        struct parser parser = {.at = text, .literal = literal, .step = out};
        take_form(&parser, forms[i].words);
        if (parser.error != no_form) {
            return parser.error;
        }
        typed_step_deinit(out);
    }
    return no_form;
}

void typed_step_deinit(struct typed_step *step)
{
    buf_deinit(&step->key);
    buf_deinit(&step->value);
}
