/* The config file behind the flags.
 *
 *   # a comment
 *   peers = 1=a:7100,2=b:7100     # another one, after a blank
 *
 * A value may be in single or double quotes, which have no escapes. There are no variables, continued
 * lines or sections, and whatever looks like them is refused rather than taken for a part of the
 * value. No error quotes a line, because it may have a token. A line that a stronger source overrules
 * is checked all the same, as it would be in force the day that source is gone. */
#include "base/flags/flags_internal.h"

#include "base/assert.h"
#include "base/flags/secrets.h"
#include "base/text/text_file.h"
#include "base/text/typed_value.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>

enum { FILE_BYTES_MAX = 256 * 1024, NAME_BYTES_MAX = 32 };
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

struct reader {
    const struct flag_set *set;
    bool *given;
    uint32_t seen[FLAG_FILE_FLAGS_MAX]; /* the line of each row; 0: none yet */
    uint32_t line;
    struct complaint complaint; /* behind "FILE: line N: " */
};

static size_t min_size(size_t a, size_t b)
{
    return a < b ? a : b;
}

static bool is_blank(char c)
{
    return c == ' ' || c == '\t';
}

/* Without blanks around it; in place. */
static char *trim(char *text)
{
    while (is_blank(*text)) {
        text++;
    }
    size_t size = strlen(text);
    while (size > 0 && is_blank(text[size - 1])) {
        size--;
    }
    text[size] = '\0';
    return text;
}

/* A # within a word belongs to it: names and paths may have one. */
static void cut_comment(char *line)
{
    for (char *at = line; *at != '\0'; at++) {
        if (*at == '#' && (at == line || is_blank(at[-1]))) {
            *at = '\0';
            return;
        }
    }
}

/* A '$' within a secret is probably a part of it. */
static bool may_have_variable(const struct flag *flag, const char *text)
{
    for (const char *at = text; (at = strchr(at, '$')) != NULL; at++) {
        if ((at == text || !flags__is_secret(flag)) && (isalpha((uint8_t)at[1]) || at[1] == '_')) {
            return true;
        }
    }
    return false;
}

static const char *check_unquoted(const char *text)
{
    size_t size = strlen(text);
    if (strstr(text, " ;") != NULL || strstr(text, " //") != NULL || strstr(text, " /*") != NULL) {
        return "a comment starts with #; if this is no comment, put the value in quotes";
    }
    if (text[0] == '=' || strstr(text, " = ") != NULL) {
        return "the line has a second '='; write one setting per line, or put the value in quotes";
    }
    if (size > 0 && strchr(";,\\\"", text[size - 1]) != NULL) {
        return "the value ends with ';', ',', '\\' or a quote; write the whole value on one line "
               "without that character, or put it in quotes";
    }
    return NULL;
}

/* Removes the blanks, quotes and comment around the value at *text. Returns NULL, or what is wrong. */
static const char *extract_value(const struct flag *flag, char **text)
{
    char *value = *text + strspn(*text, " \t");
    char quote = value[0];
    const char *problem = NULL;
    if (quote == '"' || quote == '\'') {
        char *end = strchr(++value, quote);
        if (end == NULL) {
            return "the closing quote is missing";
        }
        *end++ = '\0';
        end += strspn(end, " \t");
        if (*end != '\0' && *end != '#') {
            problem = "only a # comment may follow the closing quote";
        } else if (quote == '"' && strchr(value, '\\') != NULL) {
            problem = "there are no escapes; for a literal backslash, use single quotes";
        }
    } else if (quote == '#' && value == *text) {
        return "the value starts with #; put it in quotes";
    } else {
        cut_comment(value);
        value = trim(value);
        problem = check_unquoted(value);
    }
    *text = value;
    problem = problem != NULL ? problem : typed_value_check_reference(value);
    if (problem == NULL && quote != '\'' && may_have_variable(flag, value)) {
        return "variables are not expanded here; for a literal '$', use single quotes";
    }
    return problem;
}

static int complain_unknown(const struct reader *reader, const char *name)
{
    const char *nearest = flags__nearest(reader->set, name, strlen(name));
    if (nearest != NULL) {
        return flags__complain(reader->complaint, "unknown name %s; did you mean %s?", name,
                               nearest);
    }
    return flags__complain(reader->complaint,
                           "unknown name %s; valid names are the flags listed by %s --help",
                           secret_hide(name), reader->set->program);
}

static int take_value(struct reader *reader, const struct flag *flag, char *text)
{
    struct flag_file *file = reader->set->file;
    size_t row = (size_t)(flag - reader->set->flags);
    if (flag->value == &file->path || flag->value == &file->check) {
        return flags__complain(reader->complaint, "%s can only be set on the command line",
                               flag->name);
    }
    if (reader->seen[row] != 0) {
        return flags__complain(reader->complaint, "%s is already set on line %" PRIu32, flag->name,
                               reader->seen[row]);
    }
    reader->seen[row] = reader->line;
    const char *problem = extract_value(flag, &text);
    if (problem != NULL) {
        return flags__complain(reader->complaint, "%s: %s", flag->name, problem);
    }
    if (text[0] == '\0' && !flag->required) {
        return flags__complain(reader->complaint,
                               "%s has no value; remove the line to use the default", flag->name);
    }
    union {
        bool yes;
        uint64_t number;
        const char *text;
    } overruled;
    struct flag checked = *flag;
    if (reader->given[row]) {
        checked.value = &overruled;
    }
    int error = flags__set_value(&checked, flag->name, text, FLAG_FROM_FILE, reader->complaint);
    if (error == 0 && !reader->given[row]) {
        reader->given[row] = true;
        file->lines[row] = reader->line;
    }
    return error;
}

static int complain_of_syntax(const struct reader *reader, const char *line, size_t name_size)
{
    const struct flag *flag = flags__find(reader->set, line, name_size);
    const char *hint = typed_value_check_characters(line + strspn(line, NAME_CHARACTERS " \t"));
    if (line[0] == '[') {
        hint = "there are no sections";
    } else if (line[0] == ';' || strncmp(line, "//", 2) == 0) {
        hint = "a comment starts with #";
    } else if (hint == NULL && flag != NULL) {
        return flags__complain(reader->complaint, "the line is not NAME = VALUE; put '=' after %s",
                               flag->name);
    }
    return flags__complain(reader->complaint, "the line is not NAME = VALUE; %s",
                           hint != NULL ? hint : "write each setting on one line");
}

static int take_line(struct reader *reader, char *line)
{
    line = trim(line);
    if (line[0] == '\0' || line[0] == '#') {
        return 0;
    }
    size_t size = strspn(line, NAME_CHARACTERS);
    char *equals = line + size + strspn(line + size, " \t");
    if (size == 0 || *equals != '=') {
        return complain_of_syntax(reader, line, size);
    }
    const struct flag *flag = flags__find(reader->set, line, size);
    /* A token on a line of its own may end with the padding of base64. */
    if (flag == NULL && (size > NAME_BYTES_MAX || equals[strspn(equals, "=")] == '\0')) {
        return complain_of_syntax(reader, line, size);
    }
    line[size] = '\0';
    return flag == NULL ? complain_unknown(reader, line) : take_value(reader, flag, equals + 1);
}

int flags__read_file(const struct flag_set *set, bool *given, struct complaint complaint)
{
    struct flag_file *file = set->file;
    ASSERT_CMP(set->count, <=, FLAG_FILE_FLAGS_MAX);
    const char *reason = NULL;
    int error = text_file_read(file->path, FILE_BYTES_MAX, &file->text, &reason);
    if (error != 0) {
        return flags__complain(complaint, "config file %s: %s", file->path, reason);
    }
    struct reader reader = {.set = set, .given = given};
    size_t told = 0; /* of the message: the mistakes found so far */
    char *next = (char *)file->text.data;
    while (next != NULL && (error == 0 || file->check) && told + 1 < complaint.size) {
        char *line = next;
        next = strchr(line, '\n');
        if (next != NULL) {
            *next++ = '\0';
        }
        reader.line++;
        int written =
            snprintf(complaint.message + told, complaint.size - told, "%s%s: line %" PRIu32 ": ",
                     told > 0 ? "\n" : "", file->path, reader.line);
        size_t start = min_size(told + (size_t)written, complaint.size - 1);
        reader.complaint = (struct complaint){complaint.message + start, complaint.size - start};
        if (take_line(&reader, line) != 0) {
            error = ERR_INVALID;
            told = strlen(complaint.message);
        }
        complaint.message[told] = '\0'; /* a line that is right has nothing to tell */
    }
    return error;
}

/* Is "--name" there as a whole word? */
static bool is_named(const char *message, const char *name)
{
    size_t size = strlen(name);
    for (const char *at = strstr(message, "--"); at != NULL; at = strstr(at + 2, "--")) {
        char after = strncmp(at + 2, name, size) == 0 ? at[2 + size] : '-';
        if (after != '-' && !isalnum((unsigned char)after)) {
            return true;
        }
    }
    return false;
}

void flag_file_locate(const struct flag_set *set, char *message, size_t message_size)
{
    const struct flag_file *file = set->file;
    size_t said = strlen(message);
    size_t used = said;
    for (size_t i = 0; i < set->count && file != NULL && used < message_size; i++) {
        char word = message[said];
        message[said] = '\0'; /* not in what is added here */
        bool named = file->lines[i] != 0 && is_named(message, set->flags[i].name);
        message[said] = word;
        if (named) {
            used += (size_t)snprintf(message + used, message_size - used, "%s%s line %" PRIu32,
                                     used == said ? " (" : ",", used == said ? file->path : "",
                                     file->lines[i]);
        }
    }
    if (used > said && used < message_size) {
        snprintf(message + used, message_size - used, ")");
    }
}

void flag_file_deinit(struct flag_file *file)
{
    buf_deinit(&file->text);
}
