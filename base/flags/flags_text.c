/* Checks the value of a string flag for what must not be taken literally (base/text/typed_value.h).
 * The flag's placeholder says whether the value is a path, an address or a secret. */
#include "base/flags/flags_internal.h"

#include "base/text/typed_value.h"

#include <string.h>

static bool has_placeholder(const struct flag *flag, const char *prefix)
{
    return flag->placeholder != NULL && strncmp(flag->placeholder, prefix, strlen(prefix)) == 0;
}

bool flags__is_secret(const struct flag *flag)
{
    return has_placeholder(flag, "SECRET") || strcmp(flag->name, "token") == 0;
}

static const char *check_paths(const struct flag *flag, const char *text)
{
    const char *later = strstr(flag->placeholder, ",...") != NULL ? strstr(text, ",~") : NULL;
    return typed_value_check_path(later != NULL ? later + 1 : text);
}

const char *flags__check_text(const struct flag *flag, const char *text, enum flag_origin origin)
{
    const char *problem = NULL;
    if (flag->kind != FLAG_STRING) {
        return NULL;
    }
    if (has_placeholder(flag, "FILE") || has_placeholder(flag, "DIR") ||
        has_placeholder(flag, "PATH")) {
        problem = check_paths(flag, text);
    } else if ((has_placeholder(flag, "ADDR") || has_placeholder(flag, "LIST") ||
                has_placeholder(flag, "HOST,") || has_placeholder(flag, "HOST:")) &&
               strchr(text, '@') != NULL) {
        /* The parsers of addresses quote what they refuse. */
        problem = "an address cannot have a user name or password; use HOST:PORT";
    }
    /* The command line can pass any other text, such as a key that looks like a variable. */
    if (problem == NULL && (origin != FLAG_FROM_ARGUMENT || flags__is_secret(flag))) {
        problem = typed_value_check_reference(text);
    }
    if (problem == NULL && origin == FLAG_FROM_ENVIRONMENT) {
        problem = typed_value_check_quotes(text);
    }
    /* A secret that Kubernetes takes from a file ends with a line break. */
    if (problem == NULL && (origin == FLAG_FROM_FILE ||
                            (origin == FLAG_FROM_ENVIRONMENT && !flags__is_secret(flag)))) {
        problem = typed_value_check_characters(text);
    }
    return problem;
}
