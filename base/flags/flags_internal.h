/* The insides of flags, shared by the files of this directory only. */
#ifndef BASE_FLAGS_INTERNAL_H
#define BASE_FLAGS_INTERNAL_H

#include "base/flags/flags.h"

#define FLAG_VALUE_TEXT_MAX 64
/* Uses the largest unit that divides the value, so that 10s is not shown as 10000000000ns. */
void flags__number_text(char out[FLAG_VALUE_TEXT_MAX], enum flag_kind kind, uint64_t value);

/* Where an error is told: what the caller gave us. */
struct complaint {
    char *message;
    size_t size;
};

/* ERR_INVALID, always. */
int flags__complain(struct complaint complaint, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
const struct flag *flags__find(const struct flag_set *set, const char *name, size_t size);
/* The flag that a misspelt name may mean; NULL: none is near. */
const char *flags__nearest(const struct flag_set *set, const char *name, size_t name_size);
enum flag_origin { FLAG_FROM_ARGUMENT, FLAG_FROM_ENVIRONMENT, FLAG_FROM_FILE };
bool flags__is_secret(const struct flag *flag);
/* Returns NULL, or a static phrase that says why `text` cannot be what its author meant. */
const char *flags__check_text(const struct flag *flag, const char *text, enum flag_origin origin);
/* Puts `text` into the flag's value. `source` is how the person gave it: "--name", "NAME" of the
 * environment, or "name" of a file. */
int flags__set_value(const struct flag *flag, const char *source, const char *text,
                     enum flag_origin origin, struct complaint complaint) MUST_USE;
/* Reads set->file->path. Every line is checked; it counts where `given` is false, which it makes
 * true. */
int flags__read_file(const struct flag_set *set, bool *given, struct complaint complaint) MUST_USE;

#endif
