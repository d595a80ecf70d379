/* See typed_value.h. */
#include "base/text/typed_value.h"

#include "base/text/utf8.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

/* The size of the upper-case variable name at the start of `text`, or 0. A random password may
 * contain '$' or '%', but hardly such a name. */
static size_t variable_name_size(const char *text)
{
    size_t size = strspn(text, "ABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789");
    return size >= 2 && !isdigit((uint8_t)text[0]) && !isalnum((uint8_t)text[size]) ? size : 0;
}

static bool starts_reference(const char *at, bool starts_word)
{
    if (at[0] == '$' && (at[1] == '{' || at[1] == '(')) {
        return (isalpha((uint8_t)at[2]) || at[2] == '_') &&
               strchr(at, at[1] == '{' ? '}' : ')') != NULL;
    }
    if (at[0] == '{') {
        return at[1] == '{' && strstr(at, "}}") != NULL;
    }
    size_t size = starts_word && (at[0] == '$' || at[0] == '%') ? variable_name_size(at + 1) : 0;
    return size > 0 && (at[0] == '$' || at[1 + size] == '%');
}

const char *typed_value_check_reference(const char *value)
{
    if (value[0] == '<' && value[strlen(value) - 1] == '>') {
        return "the value is a placeholder in angle brackets; replace it";
    }
    for (const char *at = value; *at != '\0'; at++) {
        if (starts_reference(at, at == value || strchr("/,", at[-1]) != NULL)) {
            return "the value refers to a variable, but variables are not expanded here; write the "
                   "value itself";
        }
    }
    return NULL;
}

const char *typed_value_check_quotes(const char *value)
{
    bool is_quoted = (value[0] == '"' || value[0] == '\'') && value[strlen(value) - 1] == value[0];
    return is_quoted ? "the quotes would be part of the value; remove them" : NULL;
}

const char *typed_value_check_characters(const char *value)
{
    static const char *const invisible[] = {"\u00a0", "\u200b", "\u202f", "\ufeff"};
    static const char *const opening_quotes[] = {"\u2018", "\u201c", "\u201d", "\u201e", "`"};
    for (const char *at = value; *at != '\0'; at++) {
        if ((uint8_t)*at < ' ') {
            return "the value has a tab, a line break or another control character; remove it";
        }
    }
    for (size_t i = 0; i < sizeof(invisible) / sizeof(invisible[0]); i++) {
        if (strstr(value, invisible[i]) != NULL) {
            return "it has a non-breaking or invisible space; type it again";
        }
    }
    for (size_t i = 0; i < sizeof(opening_quotes) / sizeof(opening_quotes[0]); i++) {
        if (strncmp(value, opening_quotes[i], strlen(opening_quotes[i])) == 0) {
            return "the value has typographic quotes or backticks; remove them";
        }
    }
    bool is_valid = utf8_is_valid(bytes_of_string(value));
    return is_valid ? NULL : "the value is not valid UTF-8; save it as UTF-8";
}

const char *typed_value_check_path(const char *path)
{
    /* The second is the same in base64, as in a Kubernetes Secret. */
    if (strstr(path, "-----BEGIN ") != NULL || strstr(path, "LS0tLS1CRUdJTi") != NULL) {
        return "give the path of the file, not its contents";
    }
    return path[0] == '~' ? "'~' is not expanded here; write the full path" : NULL;
}
