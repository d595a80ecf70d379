/* See jsonl_simple.h. Each take_* function consumes a token from the front of `text`. */
#include "backup/formats/jsonl_simple.h"

#include "backup/formats/encoding.h"
#include "base/codec.h"
#include "base/text/utf8.h"
#include "proto/limits.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

static inline void skip_spaces(struct reader *text)
{
    while (text->at < text->end && *text->at == ' ') {
        text->at++;
    }
}

static inline bool take_literal(struct reader *text, const char *literal)
{
    size_t size = strlen(literal);
    bool found = (size_t)(text->end - text->at) >= size && memcmp(text->at, literal, size) == 0;
    text->at += found ? size : 0;
    return found;
}

static inline bool take_punctuation(struct reader *text, const char *mark)
{
    skip_spaces(text);
    bool found = take_literal(text, mark);
    skip_spaces(text);
    return found;
}

/* Decodes what follows a backslash. A surrogate yields invalid UTF-8, which take_string rejects. */
static bool take_escape(struct reader *text, struct buf *out)
{
    static const char letters[] = "\"\\/bfnrt";
    static const char decoded[] = "\"\\/\b\f\n\r\t";
    uint8_t letter = get_u8(text);
    const char *known = memchr(letters, letter, sizeof(letters) - 1);
    if (known != NULL) {
        put_u8(out, (uint8_t)decoded[known - letters]);
        return true;
    }
    char digits[5] = "";
    for (size_t i = 0; i < 4; i++) {
        uint8_t digit = get_u8(text);
        if (letter != 'u' || !isxdigit(digit)) {
            return false;
        }
        digits[i] = (char)digit;
    }
    utf8_append(out, (uint32_t)strtoul(digits, NULL, 16));
    return true;
}

static bool take_string(struct reader *text, struct buf *out)
{
    buf_clear(out);
    if (!take_literal(text, "\"")) {
        return false;
    }
    do {
        const uint8_t *at = text->at;
        while (at < text->end && *at >= ' ' && *at != '"' && *at != '\\') {
            at++;
        }
        buf_append(out, text->at, (size_t)(at - text->at));
        text->at = at;
        if (take_literal(text, "\"")) {
            return utf8_is_valid(buf_view(out));
        }
    } while (take_literal(text, "\\") && take_escape(text, out));
    return false;
}

/* Takes a member from the end of "key or "value onward. */
static bool take_member(struct reader *text, struct buf *scratch, struct buf *out)
{
    bool is_base64 = take_literal(text, "_base64");
    buf_clear(out);
    return take_literal(text, "\"") && take_punctuation(text, ":") &&
           take_string(text, is_base64 ? scratch : out) &&
           (!is_base64 || encoding_decode(ENCODING_BASE64, buf_view(scratch), out) == 0);
}

bool jsonl__parse_simple(struct bytes line, struct jsonl_row *out)
{
    struct reader text = reader_of(line);
    struct buf *scratch = &out->ignored;
    bool parsed = line.size > 0 && take_punctuation(&text, "{") && take_literal(&text, "\"key") &&
                  take_member(&text, scratch, &out->key) && take_punctuation(&text, ",") &&
                  take_literal(&text, "\"value") && take_member(&text, scratch, &out->value) &&
                  take_punctuation(&text, "}") && reader_done(&text);
    buf_clear(scratch);
    out->ttl_ms = 0;
    out->has_revision = false;
    return parsed && out->key.size > 0 && out->key.size <= KEY_BYTES_MAX &&
           out->value.size <= VALUE_BYTES_MAX;
}
