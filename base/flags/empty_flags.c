/* See empty_flags.h. */
#include "base/flags/empty_flags.h"

#include "base/flags/flags_internal.h"

#include <string.h>

int flags_refuse_empty(const struct flag_set *set, int argc, char **argv, char *message,
                       size_t message_size)
{
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        if (strncmp(argv[i], "--", 2) != 0) {
            continue;
        }
        const char *name = argv[i] + 2;
        size_t size = strcspn(name, "=");
        bool is_empty =
            name[size] == '=' ? name[size + 1] == '\0' : i + 1 < argc && argv[i + 1][0] == '\0';
        const struct flag *flag = flags__find(set, name, size);
        if (flag != NULL && flag->kind == FLAG_STRING && is_empty) {
            (void)snprintf(message, message_size,
                           "--%s is empty; give it a value, or leave the flag out", flag->name);
            return ERR_INVALID;
        }
    }
    return 0;
}
