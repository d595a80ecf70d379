/* See words.h. ASCII words take a fast path without decoding. */
#include "mapreduce/apps/words.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unictype.h>
#include <uninorm.h>
#include <unistr.h>

enum {
    SOFT_HYPHEN = 0xad,
    NON_JOINER = 0x200c,
    JOINER = 0x200d,
    WORD_JOINER = 0x2060,
    FIRST_COMBINING_MARK = 0x300
};

struct word {
    const uint8_t *start, *end;
    bool needs_normalizing;
};

/* Fails the task: the words of another encoding or of binary data would be wrong. */
_Noreturn static void refuse_input(void)
{
    (void)fputs("the input is not UTF-8 text; convert it with iconv, and leave out binary files\n",
                stderr);
    _Exit(EXIT_FAILURE);
}

static bool is_ascii_letter(uint8_t byte)
{
    return (uint8_t)((byte | 0x20) - 'a') < 26;
}

/* These only control line breaks, and are not part of the spelling. */
static bool is_break_hint(ucs4_t c)
{
    return c == SOFT_HYPHEN || c == WORD_JOINER;
}

/* Extends the word from word->end. Returns the position after the separator that ends it. */
static const uint8_t *extend_word(struct word *word, const uint8_t *end)
{
    for (const uint8_t *at = word->end; at < end;) {
        ucs4_t c = 0;
        int size = u8_mbtoucr(&c, at, (size_t)(end - at));
        bool started = word->end > word->start;
        if (size < 0) {
            refuse_input();
        }
        at += size;
        if (uc_is_general_category(c, UC_LETTER) ||
            (started && uc_is_general_category(c, UC_MARK))) {
            word->end = at;
        } else if (!started || !(is_break_hint(c) || c == NON_JOINER || c == JOINER)) {
            return at;
        }
        word->needs_normalizing |= c >= FIRST_COMBINING_MARK || c == SOFT_HYPHEN;
    }
    return end;
}

static void emit_normalized(const struct word *word, struct mr_bytes value, struct mr_emit *emit)
{
    size_t size = 0, normal_size = 0;
    uint8_t *spelling = malloc((size_t)(word->end - word->start));
    for (const uint8_t *at = word->start; spelling != NULL && at < word->end;) {
        ucs4_t c = 0;
        size_t length = (size_t)u8_mbtouc(&c, at, (size_t)(word->end - at));
        if (!is_break_hint(c)) {
            memcpy(spelling + size, at, length);
            size += length;
        }
        at += length;
    }
    uint8_t *normal =
        spelling != NULL ? u8_normalize(UNINORM_NFC, spelling, size, NULL, &normal_size) : NULL;
    if (normal == NULL) {
        abort(); /* out of memory; the task is retried */
    }
    mr_emit_row(emit, normal, normal_size, value.data, value.size);
    free(normal);
    free(spelling);
}

/* Emits the extended word unless it is empty, and returns the position after its separator. */
static const uint8_t *emit_unicode(struct word *word, const uint8_t *end, struct mr_bytes value,
                                   struct mr_emit *emit)
{
    const uint8_t *next = extend_word(word, end);
    if (word->end <= word->start) {
        return next;
    }
    if (word->needs_normalizing) {
        emit_normalized(word, value, emit);
    } else {
        mr_emit_row(emit, word->start, (size_t)(word->end - word->start), value.data, value.size);
    }
    return next;
}

void words_emit(struct mr_bytes text, struct mr_bytes value, struct mr_emit *emit)
{
    if (text.size == 0) {
        return;
    }
    const uint8_t *at = text.data, *end = at + text.size;
    if (memchr(at, '\0', text.size) != NULL) {
        refuse_input();
    }
    while (at < end) {
        const uint8_t *start = at;
        while (at < end && is_ascii_letter(*at)) {
            at++;
        }
        if (at < end && *at >= 0x80) {
            struct word word = {.start = start, .end = at};
            at = emit_unicode(&word, end, value, emit);
            continue;
        }
        if (at > start) {
            mr_emit_row(emit, start, (size_t)(at - start), value.data, value.size);
        }
        at += at < end;
    }
}
