/* Matches a message by its keywords, so that a test survives a change of wording.
 *
 * `keywords` is a list separated by " & ", as in "group 5 & not found". Every keyword must occur in
 * the text, in any order. A number never matches part of a longer one: "group 5" is not found in
 * "group 50". An empty list matches any text. */
#ifndef TESTS_LIB_KEYWORDS_H
#define TESTS_LIB_KEYWORDS_H

#include <ctype.h>
#include <stdbool.h>
#include <string.h>

static inline bool keywords_both_digits(char left, char right)
{
    return isdigit((unsigned char)left) && isdigit((unsigned char)right);
}

/* `keyword` has `size` bytes, at least one. */
static inline bool keywords_find(const char *text, const char *keyword, size_t size)
{
    for (const char *at = text; *at != '\0'; at++) {
        if (strncmp(at, keyword, size) == 0 && !keywords_both_digits(at[size - 1], at[size]) &&
            (at == text || !keywords_both_digits(at[-1], at[0]))) {
            return true;
        }
    }
    return false;
}

static inline bool has_keywords(const char *text, const char *keywords)
{
    static const char separator[] = " & ";
    while (*keywords != '\0') {
        const char *end = strstr(keywords, separator);
        size_t size = end != NULL ? (size_t)(end - keywords) : strlen(keywords);
        if (size > 0 && !keywords_find(text, keywords, size)) {
            return false;
        }
        keywords += end != NULL ? size + strlen(separator) : size;
    }
    return true;
}

/* For cmocka tests. Evaluates each argument once. */
#define assert_keywords(text, keywords)                                                            \
    do {                                                                                           \
        const char *actual_text = (text);                                                          \
        const char *wanted_keywords = (keywords);                                                  \
        if (!has_keywords(actual_text, wanted_keywords)) {                                         \
            fail_msg("expected the keywords \"%s\" in \"%s\"", wanted_keywords, actual_text);      \
        }                                                                                          \
    } while (0)

#endif
