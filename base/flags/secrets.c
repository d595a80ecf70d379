/* See secrets.h. */
#include "base/flags/secrets.h"

#include <ctype.h>
#include <stdbool.h>
#include <string.h>

enum {
    RANDOM_WORD_BYTES_MIN = 16,
    TOKEN_DIGITS_MIN = 32, /* of 64, because a message may have cut the token short */
};

static void erase_until(int argc, char **argv, const char *flag, char last)
{
    size_t size = strlen(flag);
    for (int i = 1; i < argc; i++) {
        char *value = NULL;
        if (strncmp(argv[i], flag, size) == 0 && argv[i][size] == '=') {
            value = argv[i] + size + 1;
        } else if (strcmp(argv[i - 1], flag) == 0) {
            value = argv[i];
        }
        const char *end = value != NULL ? strrchr(value, last) : NULL;
        if (end != NULL) {
            memset(value, '*', (size_t)(end - value));
        }
    }
}

void flags_erase_secret(int argc, char **argv, const char *flag)
{
    erase_until(argc, argv, flag, '\0');
}

void flags_erase_url_credentials(int argc, char **argv, const char *flag)
{
    erase_until(argc, argv, flag, '@');
}

/* Whether the text has a long word in hexadecimal or base64, or a UUID. */
static bool has_random_word(const char *text)
{
    size_t size = 0;
    size_t change_count = 0; /* between digits, lower case and upper case */
    int previous_class = 0;
    for (const unsigned char *at = (const unsigned char *)text; *at != '\0'; at++) {
        int class = isdigit(*at) ? 1 : islower(*at) ? 2 : isupper(*at) ? 3 : 0;
        if (class == 0 && strchr("+/_-", *at) == NULL) {
            size = change_count = 0;
            previous_class = 0;
            continue;
        }
        change_count += class != 0 && previous_class != 0 && class != previous_class;
        previous_class = class;
        if (++size >= RANDOM_WORD_BYTES_MIN && change_count >= 3) {
            return true;
        }
    }
    return false;
}

const char *secret_hide(const char *text)
{
    bool may_be_secret =
        strchr(text, '@') != NULL || strstr(text, "-----BEGIN") != NULL || has_random_word(text);
    return may_be_secret ? SECRET_HIDDEN : text;
}

const char *secret_hide_path(const char *path)
{
    const char *slash = strrchr(path, '/');
    bool has_directory = slash != NULL && (path[0] == '/' || path[0] == '.');
    const char *name = has_directory && strstr(path, "-----BEGIN") == NULL ? slash + 1 : path;
    return secret_hide(name) == name ? path : SECRET_HIDDEN;
}

void secret_hide_in_message(char *message)
{
    for (char *at = message; (at = strchr(at, '.')) != NULL;) {
        size_t digits = strspn(++at, "0123456789abcdef");
        memset(at, '*', digits >= TOKEN_DIGITS_MIN ? digits : 0);
    }
    for (char *at = message; (at = strstr(at, "://")) != NULL;) {
        at += strlen("://");
        /* A password that was not percent-encoded may contain '/' and '@'. */
        const char *end = memrchr(at, '@', strcspn(at, " \n"));
        if (end != NULL && at[strcspn(at, ":/@")] != '/') {
            memset(at, '*', (size_t)(end - at));
        }
    }
}
