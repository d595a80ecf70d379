/* See secrets.h. */
#include "base/flags/secrets.h"

#include <string.h>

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
