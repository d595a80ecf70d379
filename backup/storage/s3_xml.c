/* See s3_xml.h. */
#include "backup/storage/s3_xml.h"

#include "base/assert.h"
#include "base/min_max.h"

#include <ctype.h>
#include <curl/curl.h>
#include <expat.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

struct search {
    XML_Parser parser;
    struct bytes wanted;
    struct buf path; /* of the open elements, each after a slash */
    struct buf text; /* since the last tag */
    s3_xml_text_fn on_text;
    void *context;
};

static void on_start(void *context, const char *name, const char **)
{
    struct search *search = context;
    buf_printf(&search->path, "/%s", name);
    buf_clear(&search->text);
}

static void on_characters(void *context, const char *data, int size)
{
    struct search *search = context;
    buf_append(&search->text, data, (size_t)size);
}

static void on_end(void *context, const char *name)
{
    struct search *search = context;
    struct bytes wanted = search->wanted;
    ASSERT_CMP(search->path.size, >, strlen(name));
    if (search->path.size > wanted.size) {
        const uint8_t *tail = search->path.data + search->path.size - wanted.size;
        if (tail[-1] == '/' && bytes_equal(bytes_of(tail, wanted.size), wanted)) {
            buf_append(&search->text, "", 1);
            search->on_text(search->context, (const char *)search->text.data);
        }
    }
    search->path.size -= 1 + strlen(name);
    buf_clear(&search->text);
}

/* Its entities could make a small response fill the memory. */
static void on_doctype(void *context, const char *, const char *, const char *, int)
{
    struct search *search = context;
    (void)XML_StopParser(search->parser, XML_FALSE);
}

void s3_xml_each(struct bytes xml, const char *path, s3_xml_text_fn on_text, void *context)
{
    /* During a slow request, a server may send spaces even before the XML declaration. */
    while (xml.size > 0 && isspace(xml.data[0])) {
        xml = bytes_of(xml.data + 1, xml.size - 1);
    }
    struct search search = {.parser = XML_ParserCreate(NULL),
                            .wanted = bytes_of_string(path),
                            .on_text = on_text,
                            .context = context};
    ASSERT(search.parser != NULL);
    XML_SetUserData(search.parser, &search);
    XML_SetElementHandler(search.parser, on_start, on_end);
    XML_SetCharacterDataHandler(search.parser, on_characters);
    XML_SetStartDoctypeDeclHandler(search.parser, on_doctype);
    (void)XML_Parse(search.parser, (const char *)xml.data, (int)min_of(xml.size, INT_MAX), XML_TRUE);
    XML_ParserFree(search.parser);
    buf_deinit(&search.path);
    buf_deinit(&search.text);
}

static void keep_first(void *context, const char *text)
{
    char **first = context;
    *first = *first != NULL ? *first : mem_strdup(text);
}

char *s3_xml_text(struct bytes xml, const char *path)
{
    char *first = NULL;
    s3_xml_each(xml, path, keep_first, (void *)&first);
    return first;
}

bool s3_xml_has(struct bytes xml, const char *path)
{
    char *text = s3_xml_text(xml, path);
    bool is_found = text != NULL;
    free(text);
    return is_found;
}

char *s3_xml_decode_key(const char *text)
{
    char *key = mem_strdup(text);
    for (char *plus = strchr(key, '+'); plus != NULL; plus = strchr(plus, '+')) {
        *plus = ' ';
    }
    char *decoded = curl_easy_unescape(NULL, key, 0, NULL);
    ASSERT(decoded != NULL);
    free(key);
    key = mem_strdup(decoded);
    curl_free(decoded);
    return key;
}

void s3_xml_put(struct buf *out, const char *text)
{
    static const char special[] = "&<>\"'";
    static const char *const entities[] = {"&amp;", "&lt;", "&gt;", "&quot;", "&apos;"};
    for (; *text != '\0'; text++) {
        const char *found = strchr(special, *text);
        buf_append_bytes(out, found != NULL ? bytes_of_string(entities[found - special])
                                            : bytes_of(text, 1));
    }
}
