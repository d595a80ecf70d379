/* JSON rows over jansson. Pure but for the FILE; any thread.
 *
 * jansson reads numbers into 64 bits, which would lose digits or refuse the row, so where one
 * matters the text is read again with each number as { "\1": "its text" }. */
#include "backup/formats/jsonl.h"

#include "backup/formats/encoding.h"
#include "backup/formats/jsonl_simple.h"
#include "backup/formats/ttl_field.h"
#include "proto/limits.h"
#include <ctype.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#define JSON_FLAGS    (JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL)
#define NUMBER_MEMBER "\1"

/* ---- numbers ---- */

static size_t skip_digits(struct bytes text, size_t at)
{
    while (at < text.size && isdigit(text.data[at])) {
        at++;
    }
    return at;
}

/* How long the number at the start of `text` is (RFC 8259, 6); 0: there is none. */
static size_t number_size(struct bytes text)
{
    size_t at = text.size > 0 && text.data[0] == '-' ? 1 : 0;
    size_t whole = skip_digits(text, at);
    if (whole == at || (text.data[at] == '0' && whole > at + 1)) {
        return 0;
    }
    at = whole;
    if (at < text.size && text.data[at] == '.') {
        size_t end = skip_digits(text, at + 1);
        at = end > at + 1 ? end : at;
    }
    if (at < text.size && (text.data[at] == 'e' || text.data[at] == 'E')) {
        size_t sign = at + 1 < text.size && strchr("+-", text.data[at + 1]) != NULL ? 1 : 0;
        size_t end = skip_digits(text, at + 1 + sign);
        at = end > at + 1 + sign ? end : at;
    }
    return at;
}

static void keep_numbers(struct bytes text, struct buf *out)
{
    bool in_string = false;
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i];
        size_t size = in_string ? 0 : number_size(bytes_of(text.data + i, text.size - i));
        if (size > 0) {
            buf_printf(out, "{\"\\u0001\":\"%.*s\"}", (int)size, (const char *)text.data + i);
            i += size - 1;
            continue;
        }
        buf_append(out, &c, 1);
        if (in_string && c == '\\' && i + 1 < text.size) {
            buf_append(out, text.data + ++i, 1);
        } else if (c == '"') {
            in_string = !in_string;
        }
    }
}

/* ---- members ---- */

/* `name`, or as the APIs of consul and others spell it, with a capital. */
static json_t *find_member(const json_t *row, const char *name)
{
    char capital[JSONL_NAME_BYTES_MAX];
    json_t *member = json_object_get(row, name);
    if (member == NULL) {
        (void)snprintf(capital, sizeof(capital), "%s", name);
        capital[0] = (char)toupper((unsigned char)capital[0]);
        member = json_object_get(row, capital);
    }
    return member;
}

static const char *kind_of(const json_t *part)
{
    return json_is_object(part)  ? "an object"
           : json_is_array(part) ? "an array"
           : json_is_null(part)  ? "null"
                                 : "a number";
}

/* What a part says, as text; false: `why` tells that it says none. */
static bool text_of(const json_t *part, const char *name, struct bytes *out, char *why,
                    size_t why_size)
{
    const json_t *number = json_object_get(part, NUMBER_MEMBER);
    bool is_value = strncmp(name, "value", strlen("value")) == 0;
    const json_t *text = number != NULL && is_value ? number : part;
    if (json_is_string(text)) {
        *out = bytes_of(json_string_value(text), json_string_length(text));
        return true;
    }
    if (is_value && json_is_boolean(part)) {
        *out = bytes_of_string(json_is_true(part) ? "true" : "false");
        return true;
    }
    bool nested = number == NULL && (json_is_object(part) || json_is_array(part));
    (void)snprintf(why, why_size, "\"%s\" is not a string but %s%s", name,
                   number != NULL ? "a number" : kind_of(part),
                   nested && is_value ? "; to store its JSON: jq -c '.value |= tojson' FILE" : "");
    return false;
}

struct part {
    const char *name;
    size_t size_max;
    bool is_coded; /* in this dialect, also under the plain name */
    bool may_lack; /* then it is empty */
};

/* The part `name` or `name`_base64 of the row, which must be there exactly once. */
static int take_part(const json_t *row, const struct part *want, struct buf *out, char *why,
                     size_t why_size)
{
    char coded_name[JSONL_NAME_BYTES_MAX];
    (void)snprintf(coded_name, sizeof(coded_name), "%s_base64", want->name);
    const json_t *plain = find_member(row, want->name);
    const json_t *coded = want->is_coded ? NULL : find_member(row, coded_name);
    buf_clear(out);
    if (want->may_lack && (plain == NULL || json_is_null(plain))) {
        return 0;
    }
    if ((plain == NULL) == (coded == NULL)) {
        bool neither = find_member(row, "key") == NULL && find_member(row, "value") == NULL &&
                       plain == NULL && json_object_size(row) > 0;
        (void)snprintf(
            why, why_size, "expected either \"%s\" or \"%s\"%s", want->name, coded_name,
            neither ? "; to load each member as a row: jq -c '(arrays[], objects) | to_entries[]' "
                      "FILE"
                    : "");
        return ERR_INVALID;
    }
    const char *name = plain != NULL ? want->name : coded_name;
    bool decode = plain == NULL || want->is_coded;
    struct bytes text;
    if (!text_of(plain != NULL ? plain : coded, name, &text, why, why_size)) {
        return ERR_INVALID;
    }
    if (encoding_decode(decode ? ENCODING_BASE64 : ENCODING_PLAIN, text, out) != 0) {
        (void)snprintf(why, why_size, "\"%s\" is not base64%s", name,
                       want->is_coded ? "; for plain text, use --format=json" : "");
        return ERR_INVALID;
    }
    if (out->size > want->size_max) {
        (void)snprintf(why, why_size, "the %s has %zu bytes; at most %zu are allowed", want->name,
                       out->size, want->size_max);
        return ERR_INVALID;
    }
    return 0;
}

/* Also reads a number that keep_numbers() has wrapped. */
static bool number_of(const json_t *member, double *out)
{
    const char *text = json_string_value(json_object_get(member, NUMBER_MEMBER));
    char *end = NULL;
    *out = text != NULL ? strtod(text, &end) : json_number_value(member);
    return text != NULL ? *end == '\0' : json_is_number(member);
}

static enum ttl_result parse_ttl(enum ttl_field field, const json_t *member, uint64_t *ttl_ms)
{
    double number = 0;
    *ttl_ms = 0;
    if (number_of(member, &number)) {
        return ttl_field_from_number(field, number, ttl_ms);
    }
    if (field == TTL_FIELD_DURATION && json_is_string(member)) {
        return ttl_field_parse(
            field, bytes_of(json_string_value(member), json_string_length(member)), ttl_ms);
    }
    if (json_is_null(member)) {
        return TTL_VALID;
    }
    return field == TTL_FIELD_DURATION ? TTL_NO_UNIT : TTL_INVALID;
}

/* Whether the member is the key, the value, or bookkeeping that another store adds to every row. */
static bool is_expected(enum jsonl_dialect dialect, const json_t *row, const char *name,
                        const json_t *member)
{
    static const char *const known[][6] = {
        [JSONL_PLAIN] = {"key", "value", "key_base64", "value_base64"},
        [JSONL_ETCD] = {"key", "value", "create_revision", "mod_revision", "version"},
        [JSONL_CONSUL] = {"key", "value", "LockIndex", "CreateIndex", "ModifyIndex"},
        [JSONL_JOB] = {"key", "value", "key_base64", "value_base64"},
    };
    for (const char *const *each = known[dialect]; *each != NULL; each++) {
        if (strcasecmp(name, *each) == 0) {
            return find_member(row, *each) == member;
        }
    }
    return false;
}

/* Such as "lease": 0 or "expires_at": null. */
static bool holds_nothing(const json_t *member)
{
    double number = 0;
    return json_is_null(member) || (json_is_string(member) && json_string_length(member) == 0) ||
           (number_of(member, &number) && number == 0);
}

/* Takes the TTL, and lists the members that are not stored. */
static int take_other_members(enum jsonl_dialect dialect, json_t *row, struct jsonl_row *out,
                              char *why, size_t why_size)
{
    const char *name;
    json_t *member;
    out->ttl_ms = 0;
    buf_clear(&out->ignored);
    json_object_foreach(row, name, member)
    {
        if (is_expected(dialect, row, name, member)) {
            continue;
        }
        enum ttl_field field =
            dialect == JSONL_JOB ? TTL_FIELD_NONE : ttl_field_of(bytes_of_string(name));
        uint64_t ttl_ms = 0;
        enum ttl_result result =
            field != TTL_FIELD_NONE ? parse_ttl(field, member, &ttl_ms) : TTL_VALID;
        if (result == TTL_INVALID) {
            (void)snprintf(why, why_size, "invalid \"%s\": " TTL_FIELD_ADVICE, name);
            return ERR_INVALID;
        }
        if (ttl_ms != 0 && out->ttl_ms != 0 && ttl_ms != out->ttl_ms) {
            (void)snprintf(why, why_size, "the row has two different TTLs; remove one");
            return ERR_INVALID;
        }
        out->ttl_ms = ttl_ms != 0 ? ttl_ms : out->ttl_ms;
        if ((field == TTL_FIELD_NONE && !holds_nothing(member)) || result == TTL_NO_UNIT) {
            buf_append(&out->ignored, name, strlen(name) + 1);
        }
    }
    return 0;
}

static bool has_revision(const json_t *row)
{
    return json_object_get(row, "create_revision") != NULL ||
           json_object_get(row, "mod_revision") != NULL;
}

/* ---- rows ---- */

static json_t *load_exactly(struct bytes line, json_error_t *error)
{
    json_t *row = json_loadb((const char *)line.data, line.size, JSON_FLAGS, error);
    json_t *value = row != NULL ? find_member(row, "value") : NULL;
    (void)json_object_del(value, NUMBER_MEMBER); /* an object must not pass for a number */
    bool overflow = row == NULL && json_error_code(error) == json_error_numeric_overflow;
    if (overflow || json_is_number(value)) {
        struct buf kept = {0};
        json_decref(row);
        keep_numbers(line, &kept);
        row = json_loadb((const char *)kept.data, kept.size, JSON_FLAGS, error);
        buf_deinit(&kept);
    }
    return row;
}

int jsonl_parse_as(enum jsonl_dialect dialect, struct bytes line, struct jsonl_row *out, char *why,
                   size_t why_size)
{
    if (dialect == JSONL_PLAIN && jsonl__parse_simple(line, out)) {
        return 0;
    }
    bool is_job = dialect == JSONL_JOB, is_coded = dialect != JSONL_PLAIN && !is_job;
    const struct part key = {"key", is_job ? SIZE_MAX : KEY_BYTES_MAX, dialect == JSONL_ETCD,
                             false};
    const struct part value = {"value", is_job ? SIZE_MAX : VALUE_BYTES_MAX, is_coded, is_coded};
    json_error_t json_error;
    json_t *row = load_exactly(line, &json_error);
    int error = ERR_INVALID;
    if (row == NULL) {
        (void)snprintf(why, why_size, "not JSON: %s", json_error.text);
    } else if (!json_is_object(row)) {
        (void)snprintf(why, why_size, "expected an object {\"key\": ..., \"value\": ...}");
    } else {
        out->has_revision = has_revision(row);
        error = take_part(row, &key, &out->key, why, why_size);
        if (error == 0 && out->key.size == 0 && !is_job) {
            (void)snprintf(why, why_size, "the key is empty");
            error = ERR_INVALID;
        }
        if (error == 0) {
            error = take_part(row, &value, &out->value, why, why_size);
        }
        if (error == 0) {
            error = take_other_members(dialect, row, out, why, why_size);
        }
    }
    json_decref(row);
    return error;
}

int jsonl_parse(struct bytes line, struct jsonl_row *out, char *why, size_t why_size)
{
    return jsonl_parse_as(JSONL_PLAIN, line, out, why, why_size);
}

enum jsonl_dialect jsonl_guess(struct bytes line)
{
    json_error_t json_error;
    json_t *row = load_exactly(line, &json_error);
    bool is_consul = find_member(row, "flags") != NULL && find_member(row, "value") != NULL &&
                     (json_object_size(row) == 3 || json_object_get(row, "LockIndex") != NULL);
    enum jsonl_dialect dialect = has_revision(row) ? JSONL_ETCD
                                 : is_consul       ? JSONL_CONSUL
                                                   : JSONL_PLAIN;
    json_decref(row);
    return dialect;
}

void jsonl_row_deinit(struct jsonl_row *row)
{
    buf_deinit(&row->key);
    buf_deinit(&row->value);
    buf_deinit(&row->ignored);
}

static void add_part(json_t *row, const char *name, struct bytes bytes)
{
    char coded_name[32];
    json_t *part = json_stringn(bytes.size > 0 ? (const char *)bytes.data : "", bytes.size);
    if (part == NULL) { /* not UTF-8 */
        struct buf text = {0};
        encoding_encode(ENCODING_BASE64, bytes, &text);
        part = json_stringn((const char *)text.data, text.size);
        buf_deinit(&text);
        (void)snprintf(coded_name, sizeof(coded_name), "%s_base64", name);
        name = coded_name;
    }
    (void)json_object_set_new(row, name, part);
}

int jsonl_print(FILE *out, struct bytes key, const struct bytes *value)
{
    return jsonl_print_ttl(out, key, value, 0);
}

int jsonl_print_ttl(FILE *out, struct bytes key, const struct bytes *value, uint64_t ttl_ms)
{
    json_t *row = json_object();
    add_part(row, "key", key);
    if (value != NULL) {
        add_part(row, "value", *value);
    }
    if (ttl_ms != 0) {
        (void)json_object_set_new(row, "ttl_ms", json_integer((json_int_t)ttl_ms));
    }
    int error = json_dumpf(row, out, JSON_COMPACT) != 0 || fputc('\n', out) == EOF ? ERR_IO : 0;
    json_decref(row);
    return error;
}
