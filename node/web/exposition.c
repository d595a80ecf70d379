/* See exposition.h. The parser accepts the canonical form that base/metrics.h writes. */
#include "node/web/exposition.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { NUMBER_BYTES_MAX = 64 };

struct exposition_family {
    struct bytes name;
    struct bytes help; /* empty: none */
    struct bytes type;
    struct buf samples;
};

enum line_kind { LINE_IGNORED, LINE_HELP, LINE_TYPE, LINE_SAMPLE };

struct line {
    enum line_kind kind;
    struct bytes name;
    struct bytes labels; /* without the braces */
    struct bytes rest;   /* the help text, the type or the value */
    bool has_group;
    bool has_server;
};

/* ---- parsing; each `take` function consumes the start of `text` ---- */

static struct bytes take(struct bytes *text, size_t size)
{
    struct bytes taken = bytes_of(text->data, size);
    *text = bytes_of(text->data + size, text->size - size);
    return taken;
}

static bool take_prefix(struct bytes *text, const char *prefix)
{
    bool found = bytes_has_prefix(*text, bytes_of_string(prefix));
    if (found) {
        take(text, strlen(prefix));
    }
    return found;
}

static struct bytes take_name(struct bytes *text)
{
    size_t size = 0;
    for (; size < text->size; size++) {
        uint8_t c = text->data[size];
        if (!isalpha(c) && c != '_' && c != ':' && (size == 0 || !isdigit(c))) {
            break;
        }
    }
    return take(text, size);
}

static bool equals(struct bytes text, const char *string)
{
    return bytes_equal(text, bytes_of_string(string));
}

/* Starts after the opening brace. */
static bool take_labels(struct bytes *text, struct line *line)
{
    const uint8_t *start = text->data;
    while (!take_prefix(text, "}")) {
        if (line->labels.size > 0 && !take_prefix(text, ",")) {
            return false;
        }
        struct bytes name = take_name(text);
        if (name.size == 0 || !take_prefix(text, "=\"")) {
            return false;
        }
        line->has_group |= equals(name, "group");
        line->has_server |= equals(name, "server");
        while (!take_prefix(text, "\"")) {
            if (text->size < 2) {
                return false;
            }
            take(text, text->data[0] == '\\' ? 2 : 1);
        }
        line->labels = bytes_of(start, (size_t)(text->data - start));
    }
    return true;
}

static bool is_number(struct bytes text)
{
    char copy[NUMBER_BYTES_MAX] = "";
    if (text.size == 0 || text.size >= sizeof(copy)) {
        return false;
    }
    memcpy(copy, text.data, text.size);
    char *end = NULL;
    (void)strtod(copy, &end);
    return end == copy + text.size;
}

static bool is_type(struct bytes text)
{
    return equals(text, "counter") || equals(text, "gauge") || equals(text, "histogram") ||
           equals(text, "summary") || equals(text, "untyped");
}

/* False: the line is malformed, or lacks its newline. */
static bool take_line(struct bytes *text, struct line *line)
{
    const uint8_t *newline = memchr(text->data, '\n', text->size);
    if (newline == NULL) {
        return false;
    }
    struct bytes rest = take(text, (size_t)(newline - text->data));
    take(text, 1);
    *line = (struct line){.kind = LINE_SAMPLE};
    if (take_prefix(&rest, "# HELP ")) {
        line->kind = LINE_HELP;
    } else if (take_prefix(&rest, "# TYPE ")) {
        line->kind = LINE_TYPE;
    } else if (rest.size == 0 || take_prefix(&rest, "#")) {
        line->kind = LINE_IGNORED;
        return true;
    }
    line->name = take_name(&rest);
    if (line->name.size == 0 ||
        (line->kind == LINE_SAMPLE && take_prefix(&rest, "{") && !take_labels(&rest, line)) ||
        (rest.size > 0 && !take_prefix(&rest, " "))) {
        return false;
    }
    line->rest = rest;
    return line->kind == LINE_HELP || (line->kind == LINE_TYPE ? is_type(rest) : is_number(rest));
}

/* ---- merging ---- */

/* Finds or adds a family. The result is valid until the next call. */
static struct exposition_family *family_named(struct exposition *exposition, struct bytes name)
{
    for (size_t i = 0; i < exposition->families.count; i++) {
        if (bytes_equal(exposition->families.items[i].name, name)) {
            return &exposition->families.items[i];
        }
    }
    ARRAY_PUSH(&exposition->families, (struct exposition_family){.name = name});
    return &exposition->families.items[exposition->families.count - 1];
}

static bool belongs_to(const struct line *line, struct bytes family, struct bytes type)
{
    struct bytes suffix = line->name;
    if (!bytes_has_prefix(suffix, family)) {
        return false;
    }
    take(&suffix, family.size);
    bool has_parts = equals(type, "histogram") || equals(type, "summary");
    return suffix.size == 0 ||
           (line->kind == LINE_SAMPLE && has_parts &&
            (equals(suffix, "_bucket") || equals(suffix, "_sum") || equals(suffix, "_count")));
}

static void append_sample(struct buf *out, const struct line *line,
                          const struct exposition_labels *labels)
{
    buf_append_bytes(out, line->name);
    buf_append(out, "{", 1);
    if (!line->has_group) {
        buf_printf(out, "group=\"%s\",", labels->group);
    }
    if (!line->has_server) {
        buf_printf(out, "server=\"%s\",", labels->server);
    }
    if (line->labels.size == 0) {
        out->size--; /* the last comma */
    }
    buf_append_bytes(out, line->labels);
    buf_append(out, "} ", 2);
    buf_append_bytes(out, line->rest);
    buf_append(out, "\n", 1);
}

bool exposition_add(struct exposition *exposition, struct bytes text,
                    const struct exposition_labels *labels)
{
    struct line line;
    for (struct bytes unchecked = text; unchecked.size > 0;) {
        if (!take_line(&unchecked, &line)) {
            return false;
        }
    }
    struct exposition_family *family = NULL;
    struct bytes type = BYTES_EMPTY; /* of `family` in this text */
    while (text.size > 0 && take_line(&text, &line)) {
        if (line.kind == LINE_IGNORED) {
            continue;
        }
        if (family == NULL || !belongs_to(&line, family->name, type)) {
            family = family_named(exposition, line.name);
            type = BYTES_EMPTY;
        }
        if (line.kind == LINE_HELP && family->help.size == 0) {
            family->help = line.rest;
        } else if (line.kind == LINE_TYPE) {
            type = line.rest;
            if (family->samples.size == 0) {
                family->type = type;
            }
        } else if (line.kind == LINE_SAMPLE && bytes_equal(type, family->type)) {
            append_sample(&family->samples, &line, labels);
        }
    }
    return true;
}

static void write_comment(struct buf *out, const char *keyword, struct bytes name,
                          struct bytes text)
{
    if (text.size > 0) {
        buf_printf(out, "# %s %.*s ", keyword, (int)name.size, (const char *)name.data);
        buf_append_bytes(out, text);
        buf_append(out, "\n", 1);
    }
}

void exposition_write(const struct exposition *exposition, struct buf *out)
{
    for (size_t i = 0; i < exposition->families.count; i++) {
        const struct exposition_family *family = &exposition->families.items[i];
        write_comment(out, "HELP", family->name, family->help);
        write_comment(out, "TYPE", family->name, family->type);
        buf_append_bytes(out, buf_view(&family->samples));
    }
}

void exposition_deinit(struct exposition *exposition)
{
    for (size_t i = 0; i < exposition->families.count; i++) {
        buf_deinit(&exposition->families.items[i].samples);
    }
    ARRAY_DEINIT(&exposition->families);
}
