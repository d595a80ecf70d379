/* See s3_xml.h. */
#include "backup/storage/s3_xml.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const uint8_t *find(struct bytes text, size_t at, const char *what)
{
    return at < text.size ? memmem(text.data + at, text.size - at, what, strlen(what)) : NULL;
}

bool s3_xml_next(struct bytes text, const char *name, size_t *at, struct bytes *out)
{
    char open[64];
    char close[64];
    (void)snprintf(open, sizeof(open), "<%s>", name);
    (void)snprintf(close, sizeof(close), "</%s>", name);
    const uint8_t *begin = find(text, *at, open);
    if (begin == NULL) {
        return false;
    }
    size_t start = (size_t)(begin - text.data) + strlen(open);
    const uint8_t *end = find(text, start, close);
    if (end == NULL) {
        return false;
    }
    *out = bytes_of(text.data + start, (size_t)(end - text.data) - start);
    *at = (size_t)(end - text.data) + strlen(close);
    return true;
}

static const struct {
    const char *entity;
    char character;
} entities[] = {{"&amp;", '&'}, {"&lt;", '<'}, {"&gt;", '>'}, {"&quot;", '"'}, {"&apos;", '\''}};

/* The character that the entity at the beginning of `text` stands for, and how long that is. 0: it is none. */
static size_t take_entity(struct bytes text, char *out)
{
    for (size_t i = 0; i < sizeof(entities) / sizeof(entities[0]); i++) {
        if (bytes_has_prefix(text, bytes_of_string(entities[i].entity))) {
            *out = entities[i].character;
            return strlen(entities[i].entity);
        }
    }
    char number[8] = "";
    const uint8_t *end = text.size > 2 ? memchr(text.data, ';', text.size) : NULL;
    size_t size = end != NULL ? (size_t)(end - text.data) : 0;
    if (size < 3 || size - 2 >= sizeof(number) || text.data[1] != '#') {
        return 0;
    }
    memcpy(number, text.data + 2, size - 2);
    char *rest;
    unsigned long value =
        number[0] == 'x' ? strtoul(number + 1, &rest, 16) : strtoul(number, &rest, 10);
    if (*rest != '\0' || value == 0 || value > 127) {
        return 0;
    }
    *out = (char)value;
    return size + 1;
}

static size_t take_percent(struct bytes text, char *out)
{
    if (text.size < 3 || !isxdigit(text.data[1]) || !isxdigit(text.data[2])) {
        return 0;
    }
    const char digits[] = {(char)text.data[1], (char)text.data[2], '\0'};
    *out = (char)strtoul(digits, NULL, 16);
    return 3;
}

char *s3_xml_decode(struct bytes text, bool percent)
{
    char *out = mem_calloc(text.size + 1, 1);
    size_t count = 0;
    for (size_t i = 0; i < text.size;) {
        struct bytes rest = bytes_of(text.data + i, text.size - i);
        size_t taken = rest.data[0] == '&'              ? take_entity(rest, &out[count])
                       : rest.data[0] == '%' && percent ? take_percent(rest, &out[count])
                                                        : 0;
        if (taken == 0) {
            out[count] = percent && rest.data[0] == '+' ? ' ' : (char)rest.data[0];
            taken = 1;
        }
        count++;
        i += taken;
    }
    out[count] = '\0';
    return out;
}

char *s3_xml_text(struct bytes text, const char *name)
{
    size_t at = 0;
    struct bytes found;
    return s3_xml_next(text, name, &at, &found) ? s3_xml_decode(found, false) : NULL;
}

void s3_xml_put(struct buf *out, const char *text)
{
    for (; *text != '\0'; text++) {
        const char *entity = NULL;
        for (size_t i = 0; i < sizeof(entities) / sizeof(entities[0]); i++) {
            entity = entities[i].character == *text ? entities[i].entity : entity;
        }
        buf_append(out, entity != NULL ? entity : text, entity != NULL ? strlen(entity) : 1);
    }
}
