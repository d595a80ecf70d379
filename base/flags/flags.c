/* Command-line flags from a table.
 *
 * Parsed by hand, not with getopt_long(): that one keeps its place in globals, accepts
 * abbreviations (so that a new flag could break a script) and words its own errors. Thread: main,
 * before others start. The order of strength is command line, environment, config file (flags_file.c),
 * default. Nothing is allocated but one array for the length of the call, and the file's text. */
#include "base/flags/flags_internal.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/flags/secrets.h"
#include "base/flags/suggestion.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#define FLAG_NAME_BYTES_MAX  64
#define FLAG_BOUNDS_TEXT_MAX (2 * FLAG_VALUE_TEXT_MAX + 16)
#define HOST_NAME_BYTES_MAX  253 /* RFC 1035 2.3.4, without the final dot */
#define PORT_MAX             65535u
#define HELP_COLUMNS_MAX     100
#define HELP_COLUMN_INDENT   8

/* --- Single values --- */

static bool host_name_is_valid(const char *host, size_t size)
{
    if (size == 0 || size > HOST_NAME_BYTES_MAX) {
        return false;
    }
    for (size_t i = 0; i < size; i++) {
        unsigned char c = (unsigned char)host[i];
        if (!isalnum(c) && c != '.' && c != '-' && c != '_') {
            return false;
        }
    }
    return true;
}

static bool host_v6_is_valid(const char *host, size_t size)
{
    char text[INET6_ADDRSTRLEN];
    struct in6_addr address;
    if (size >= sizeof(text)) {
        return false;
    }
    memcpy(text, host, size);
    text[size] = '\0';
    return inet_pton(AF_INET6, text, &address) == 1;
}

static int parse_host_port(const char *text, uint64_t port_min)
{
    const char *colon = strrchr(text, ':');
    if (colon == NULL) {
        return ERR_INVALID;
    }
    size_t host_size = (size_t)(colon - text);
    bool bracketed = host_size >= 2 && text[0] == '[' && text[host_size - 1] == ']';
    bool host_valid =
        bracketed ? host_v6_is_valid(text + 1, host_size - 2) : host_name_is_valid(text, host_size);
    uint64_t port;
    if (!host_valid || parse_uint(colon + 1, &port) != 0) {
        return ERR_INVALID;
    }
    return port >= port_min && port <= PORT_MAX ? 0 : ERR_INVALID;
}

int parse_address(const char *text)
{
    return parse_host_port(text, 1);
}

int parse_listen_address(const char *text)
{
    return parse_host_port(text, 0);
}

const char *address_hint(const char *text)
{
    const char *colon = strchr(text, ':');
    bool many = colon != NULL && strchr(colon + 1, ':') != NULL;
    return many && text[0] != '[' ? " (write an IPv6 address as [::1]:7000)" : "";
}

/* --- Values as text --- */

/* "from 1 to 10"; the largest number there is is no bound that anyone wants to read. */
static void bounds_text(char out[FLAG_BOUNDS_TEXT_MAX], const struct flag *flag)
{
    char low[FLAG_VALUE_TEXT_MAX];
    char high[FLAG_VALUE_TEXT_MAX];
    flags__number_text(low, flag->kind, flag->min);
    flags__number_text(high, flag->kind, flag->max);
    if (flag->max == UINT64_MAX) {
        snprintf(out, FLAG_BOUNDS_TEXT_MAX, "at least %s", low);
    } else {
        snprintf(out, FLAG_BOUNDS_TEXT_MAX, "from %s to %s", low, high);
    }
}

static const char *kind_wants(enum flag_kind kind)
{
    switch (kind) {
    case FLAG_BOOL:
        return "true or false";
    case FLAG_UINT:
        return "a decimal number";
    case FLAG_STRING:
        return "text";
    case FLAG_DURATION:
        return DURATION_FORMS " (584 years at most)";
    case FLAG_BYTES:
        return "a number of bytes, such as 4096, 64KiB, 8MB or 1.5GiB";
    }
    UNREACHABLE();
}

/* --- Parsing --- */

int flags__complain(struct complaint complaint, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(complaint.message, complaint.size, format, arguments);
    va_end(arguments);
    return ERR_INVALID;
}

static int parse_number(enum flag_kind kind, const char *text, uint64_t *out)
{
    if (kind == FLAG_DURATION) {
        return parse_duration_ns(text, out);
    }
    return kind == FLAG_BYTES ? parse_size_bytes(text, out) : parse_uint(text, out);
}

static bool flag_in_bounds(const struct flag *flag, uint64_t value)
{
    return (flag->min == 0 && flag->max == 0) || (value >= flag->min && value <= flag->max);
}

int flags__set_value(const struct flag *flag, const char *source, const char *text,
                     enum flag_origin origin, struct complaint complaint)
{
    const char *problem = flags__check_text(flag, text, origin);
    if (problem != NULL) {
        return flags__complain(complaint, "%s: %s", source, problem);
    }
    /* Behind a blank, another setting may follow. */
    bool may_show = !flags__is_secret(flag) && strpbrk(text + strcspn(text, " \t"), "=:") == NULL;
    const char *shown = may_show ? secret_hide(text) : SECRET_HIDDEN;
    if (flag->kind == FLAG_STRING) {
        if (flag->required && text[0] == '\0') {
            return flags__complain(complaint, "%s=: must not be empty: %s", source, flag->help);
        }
        *(const char **)flag->value = text;
        return 0;
    }
    if (flag->kind == FLAG_BOOL) {
        bool yes = strcmp(text, "true") == 0 || strcmp(text, "on") == 0;
        if (!yes && strcmp(text, "false") != 0 && strcmp(text, "off") != 0) {
            return flags__complain(complaint, "%s=%s: must be %s", source, shown,
                                   kind_wants(flag->kind));
        }
        *(bool *)flag->value = yes;
        return 0;
    }
    uint64_t value;
    if (parse_number(flag->kind, text, &value) != 0) {
        return flags__complain(complaint, "%s=%s: must be %s", source, shown,
                               kind_wants(flag->kind));
    }
    if (!flag_in_bounds(flag, value)) {
        char bounds[FLAG_BOUNDS_TEXT_MAX];
        bounds_text(bounds, flag);
        return flags__complain(complaint, "%s=%s: must be %s", source, shown, bounds);
    }
    *(uint64_t *)flag->value = value;
    return 0;
}

const char *flags__nearest(const struct flag_set *set, const char *name, size_t name_size)
{
    struct suggestion suggestion = {.typed = bytes_of(name, name_size)};
    for (size_t i = 0; i < set->count; i++) {
        suggestion_offer(&suggestion, set->flags[i].name);
    }
    return suggestion.name;
}

static int complain_unknown(const struct flag_set *set, const char *name, size_t name_size,
                            struct complaint complaint)
{
    char word[FLAG_NAME_BYTES_MAX];
    size_t size = strcspn(name, "=: \t"); /* a value may follow */
    snprintf(word, sizeof(word), "%.*s", (int)size, name);
    if (size < name_size && flags__find(set, name, size) != NULL) {
        return flags__complain(complaint, "--%s: write --%s=VALUE", word, word);
    }
    const char *nearest = flags__nearest(set, name, size);
    if (nearest != NULL) {
        return flags__complain(complaint, "unknown flag --%s; did you mean --%s?", word, nearest);
    }
    return flags__complain(complaint, "unknown flag --%s; see %s --help", secret_hide(word),
                           set->program);
}

static bool name_equals(const char *known, const char *name, size_t size)
{
    return strlen(known) == size && memcmp(known, name, size) == 0;
}

const struct flag *flags__find(const struct flag_set *set, const char *name, size_t size)
{
    for (size_t i = 0; i < set->count; i++) {
        if (name_equals(set->flags[i].name, name, size)) {
            return &set->flags[i];
        }
    }
    return NULL;
}

/* A user who repeats a list, or a flag that selects keys or identities, means all its values. Any
 * other flag is a setting, which a caller may override by repeating it. */
static bool selects_items(const struct flag *flag)
{
    static const char *const names[] = {"channel-prefix", "host",     "input",
                                        "key-prefix",     "keyspace", "prefix",
                                        "role",           "serial",   "user"};
    if (flag->kind != FLAG_STRING || flag->environment != NULL) {
        return false;
    }
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (strcmp(flag->name, names[i]) == 0) {
            return true;
        }
    }
    return flag->placeholder != NULL &&
           (strstr(flag->placeholder, ",...") != NULL || strcmp(flag->placeholder, "LIST") == 0);
}

/* One "--..." argument; `next` is the argument behind it or NULL. *used_next tells whether it was
 * the value. */
static int flag_parse_one(const struct flag_set *set, const char *argument, const char *next,
                          bool *given, bool *used_next, struct complaint complaint)
{
    const char *name = argument + 2;
    const char *equals = strchr(name, '=');
    size_t name_size = equals == NULL ? strlen(name) : (size_t)(equals - name);
    const char *text = equals == NULL ? NULL : equals + 1;
    *used_next = false;

    const struct flag *flag = flags__find(set, name, name_size);
    if (flag == NULL && name_size > 3 && strncmp(name, "no-", 3) == 0) {
        flag = flags__find(set, name + 3, name_size - 3);
        if (flag != NULL && (flag->kind != FLAG_BOOL || text != NULL)) {
            return flags__complain(complaint,
                                   "--no-%s is valid only for a boolean flag and takes no value",
                                   flag->name);
        }
        text = "false";
    }
    if (flag == NULL) {
        return complain_unknown(set, name, name_size, complaint);
    }
    if (text == NULL && flag->kind == FLAG_BOOL) {
        text = "true";
    } else if (text == NULL) {
        if (next == NULL || strncmp(next, "--", 2) == 0) {
            return flags__complain(complaint, "--%s: needs a value: %s", flag->name,
                                   kind_wants(flag->kind));
        }
        text = next;
        *used_next = true;
    }
    char source[FLAG_NAME_BYTES_MAX + 3];
    snprintf(source, sizeof(source), "--%s", flag->name);
    if (given[flag - set->flags] && selects_items(flag)) {
        return flags__complain(complaint, "%s is given more than once; give it once, as %s=%s",
                               source, source, flag->placeholder);
    }
    given[flag - set->flags] = true;
    return flags__set_value(flag, source, text, FLAG_FROM_ARGUMENT, complaint);
}

/* Returns NULL if `variable` is NULL, unset or empty. */
static const char *environment_value(const char *variable)
{
    const char *text = variable == NULL ? NULL : getenv(variable);
    return text != NULL && text[0] != '\0' ? text : NULL;
}

/* For every flag that the command line did not give. */
static int flags_fill_from_environment(const struct flag_set *set, bool *given,
                                       struct complaint complaint)
{
    int error = 0;
    for (size_t i = 0; i < set->count && error == 0; i++) {
        const struct flag *flag = &set->flags[i];
        const char *variable = flag->environment;
        const char *text = given[i] ? NULL : environment_value(variable);
        if (text != NULL) {
            given[i] = true;
            error = flags__set_value(flag, variable, text, FLAG_FROM_ENVIRONMENT, complaint);
        }
    }
    return error;
}

static int flags_check_required(const struct flag_set *set, const bool *given,
                                struct complaint complaint)
{
    const char *path = set->file == NULL ? NULL : set->file->path;
    for (size_t i = 0; i < set->count; i++) {
        const struct flag *flag = &set->flags[i];
        if (given[i] || !flag->required) {
            continue;
        }
        return flags__complain(complaint, "--%s=%s is required%s%s%s%s%s%s: %s", flag->name,
                               flag->placeholder == NULL ? "VALUE" : flag->placeholder,
                               flag->environment == NULL ? "" : " (or the environment variable ",
                               flag->environment == NULL ? "" : flag->environment,
                               flag->environment == NULL ? "" : ")", path == NULL ? "" : ", and ",
                               path == NULL ? "" : path, path == NULL ? "" : " does not set it",
                               flag->help);
    }
    return 0;
}

/* Looked for before anything is parsed, because help shows the values as defaults. */
static bool help_is_asked(int argc, char **argv)
{
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0) {
            return true;
        }
    }
    return false;
}

int flags_parse(const struct flag_set *set, int argc, char **argv, char **positional,
                int *positional_count, char *message, size_t message_size)
{
    ASSERT_CMP(message_size, >, 0);
    struct complaint complaint = {message, message_size};
    message[0] = '\0';
    *positional_count = 0;
    if (help_is_asked(argc, argv)) {
        return ERR_EXISTS;
    }
    bool *given = mem_calloc(set->count, sizeof(given[0]));
    bool flags_ended = false;
    int error = 0;
    for (int i = 1; i < argc && error == 0; i++) {
        char *argument = argv[i];
        bool dashed = argument[0] == '-' && argument[1] != '\0'; /* "-" alone is a word */
        if (flags_ended || !dashed) {
            positional[(*positional_count)++] = argument;
        } else if (strcmp(argument, "--") == 0) {
            flags_ended = true;
        } else if (argument[1] != '-') {
            const char *shown = secret_hide(argument);
            error = flags__complain(
                complaint,
                "%.*s: flags start with two dashes; put -- before arguments that start with a dash",
                (int)strcspn(shown, "=: "), shown);
        } else {
            bool used_next;
            const char *next = i + 1 < argc ? argv[i + 1] : NULL;
            error = flag_parse_one(set, argument, next, given, &used_next, complaint);
            i += used_next ? 1 : 0;
        }
    }
    error = error != 0 ? error : flags_fill_from_environment(set, given, complaint);
    if (error == 0 && set->file != NULL && set->file->path != NULL) {
        error = flags__read_file(set, given, complaint);
    }
    error = error != 0 ? error : flags_check_required(set, given, complaint);
    free(given);
    return error;
}

/* --- Help --- */

/* `text` in lines of at most HELP_COLUMNS_MAX, broken between words, each indented. */
static void help_wrap(FILE *out, const char *text, size_t indent)
{
    size_t column = 0;
    while (*text != '\0') {
        size_t word = strcspn(text, " ");
        if (column > 0 && column + 1 + word > HELP_COLUMNS_MAX) {
            fputc('\n', out);
            column = 0;
        }
        if (column == 0) {
            fprintf(out, "%*s", (int)indent, "");
            column = indent;
        } else {
            fputc(' ', out);
            column++;
        }
        fwrite(text, 1, word, out);
        column += word;
        text += word;
        text += strspn(text, " ");
    }
    fputc('\n', out);
}

static void help_add_default(struct buf *line, const struct flag *flag)
{
    char number[FLAG_VALUE_TEXT_MAX];
    char bounds[FLAG_BOUNDS_TEXT_MAX];
    switch (flag->kind) {
    case FLAG_BOOL:
        buf_printf(line, "default %s", *(const bool *)flag->value ? "on" : "off");
        return;
    case FLAG_STRING: {
        const char *text = *(const char *const *)flag->value;
        buf_printf(line, "default %s", text == NULL || text[0] == '\0' ? "none" : text);
        return;
    }
    case FLAG_UINT:
    case FLAG_DURATION:
    case FLAG_BYTES:
        if (*(const uint64_t *)flag->value < flag->min) { /* stands for "not given" */
            bounds_text(bounds, flag);
            buf_printf(line, "%s", bounds);
            return;
        }
        flags__number_text(number, flag->kind, *(const uint64_t *)flag->value);
        buf_printf(line, "default %s", number);
        if (flag->min != 0 || flag->max != 0) {
            bounds_text(bounds, flag);
            buf_printf(line, ", %s", bounds);
        }
        return;
    }
    UNREACHABLE();
}

static void help_add_name(struct buf *line, const char *name, enum flag_kind kind)
{
    buf_printf(line, "%s--%s", line->size > 0 ? ", " : "", name);
    if (kind == FLAG_BOOL) {
        buf_printf(line, ", --no-%s", name);
    }
}

static void help_flag(const struct flag *flag, FILE *out)
{
    if (flag->kind == FLAG_BOOL && strncmp(flag->name, "no-", 3) == 0) {
        fprintf(out, "  --%s\n", flag->name);
    } else if (flag->kind == FLAG_BOOL) {
        fprintf(out, "  --%s, --no-%s\n", flag->name, flag->name);
    } else {
        fprintf(out, "  --%s=%s\n", flag->name,
                flag->placeholder == NULL ? "VALUE" : flag->placeholder);
    }
    struct buf line;
    buf_init(&line);
    buf_printf(&line, "%s (", flag->help);
    if (flag->required) {
        buf_printf(&line, "required");
    } else {
        help_add_default(&line, flag);
    }
    if (flag->environment != NULL) {
        buf_printf(&line, "; environment %s", flag->environment);
    }
    buf_append(&line, ")", sizeof(")"));
    help_wrap(out, (const char *)line.data, HELP_COLUMN_INDENT);
    buf_deinit(&line);
}

void flags_help_entries(const struct flag *flags, size_t count, FILE *out)
{
    for (size_t i = 0; i < count; i++) {
        help_flag(&flags[i], out);
    }
}

void flags_help_names(const struct flag *flags, size_t count, FILE *out)
{
    struct buf line = {0};
    for (size_t i = 0; i < count; i++) {
        help_add_name(&line, flags[i].name, flags[i].kind);
    }
    buf_append(&line, "", 1);
    help_wrap(out, (const char *)line.data, 2);
    buf_deinit(&line);
}

static void help_examples(const char *examples, FILE *out)
{
    fprintf(out, "\nExamples:\n");
    while (*examples != '\0') {
        size_t size = strcspn(examples, "\n");
        fprintf(out, "  %.*s\n", (int)size, examples);
        examples += size + strspn(examples + size, "\n");
    }
}

void flags_help(const struct flag_set *set, FILE *out)
{
    fprintf(out, "%s: %s\n\n", set->program, set->summary);
    fprintf(out, "Usage: %s [FLAGS]%s%s\n", set->program, set->usage[0] == '\0' ? "" : " ",
            set->usage);
    if (set->examples != NULL) {
        help_examples(set->examples, out);
    }
    if (set->details != NULL) {
        fprintf(out, "\n%s\n", set->details);
    }
    fprintf(out, "\nFlags:\n");
    flags_help_entries(set->flags, set->count, out);
    fprintf(out, "  --help\n");
    help_wrap(out, "Show this help.", HELP_COLUMN_INDENT);
}
