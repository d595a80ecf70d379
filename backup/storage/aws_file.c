/* See aws_file.h.
 *
 * Setting names ignore case, # or ; after a space starts a comment, and the first value of a
 * repeated setting applies. */
#include "backup/storage/aws_file.h"

#include "base/bytes.h"

#include <ctype.h>
#include <string.h>

static struct bytes trim(struct bytes text)
{
    while (text.size > 0 && isspace(text.data[0])) {
        text = bytes_of(text.data + 1, text.size - 1);
    }
    while (text.size > 0 && isspace(text.data[text.size - 1])) {
        text.size--;
    }
    return text;
}

static struct bytes skip(struct bytes text, size_t size)
{
    return bytes_of(text.data + size, text.size - size);
}

static bool is_name(struct bytes text, const char *name)
{
    return text.size == strlen(name) && strncasecmp((const char *)text.data, name, text.size) == 0;
}

/* A comment after a value starts with whitespace, because a secret may contain '#' or ';'. */
static struct bytes without_comment(struct bytes text)
{
    for (size_t i = 1; i < text.size; i++) {
        if ((text.data[i] == '#' || text.data[i] == ';') && isspace(text.data[i - 1])) {
            return trim(bytes_of(text.data, i));
        }
    }
    return text;
}

static struct bytes unquote(struct bytes text)
{
    bool is_quoted = text.size >= 2 && (text.data[0] == '"' || text.data[0] == '\'') &&
                     text.data[text.size - 1] == text.data[0];
    return is_quoted ? bytes_of(text.data + 1, text.size - 2) : text;
}

static bool is_section(struct bytes line, struct aws_section section)
{
    const uint8_t *end = memchr(line.data, ']', line.size);
    if (end == NULL) {
        return false;
    }
    struct bytes name = trim(bytes_of(line.data + 1, (size_t)(end - line.data) - 1));
    if (section.kind != NULL) {
        size_t size = strlen(section.kind);
        if (name.size <= size || memcmp(name.data, section.kind, size) != 0 ||
            !isspace(name.data[size])) {
            return false;
        }
        name = trim(skip(name, size));
    }
    return bytes_equal(unquote(name), bytes_of_string(section.name));
}

char *aws_file_value(const char *text, struct aws_section section, const char *name)
{
    bool inside = false;
    size_t service_indent = SIZE_MAX; /* deeper lines belong to a service other than S3 */
    while (*text != '\0') {
        size_t size = strcspn(text, "\r\n");
        size_t indent = strspn(text, " \t");
        size_t key_size = strcspn(text, "=:\r\n");
        const struct bytes whole = bytes_of(text, size);
        const struct bytes line = trim(whole);
        text += size + (text[size] != '\0');
        if (line.size == 0 || line.data[0] == '#' || line.data[0] == ';') {
            continue;
        }
        if (line.data[0] == '[') {
            inside = is_section(line, section);
            service_indent = SIZE_MAX;
        } else if (inside && key_size < size && indent <= service_indent) {
            const struct bytes key = trim(bytes_of(whole.data, key_size));
            struct bytes value = trim(skip(whole, key_size + 1));
            if (is_name(key, name)) {
                /* The shell parses a command, in which ';' is no comment. */
                value =
                    is_name(key, "credential_process") ? value : unquote(without_comment(value));
                return memcpy(mem_calloc(value.size + 1, 1), value.data, value.size);
            }
            bool is_service = trim(without_comment(skip(whole, key_size + 1))).size == 0;
            service_indent = is_service && !is_name(key, "s3") ? indent : SIZE_MAX;
        }
    }
    return NULL;
}
