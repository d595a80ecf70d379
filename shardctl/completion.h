/* Shell completion. The scripts hold no names: they run `shardctl __complete WORD...` with the
 * words before the cursor, which prints one candidate per line and contacts no server. */
#ifndef SHARDCTL_COMPLETION_H
#define SHARDCTL_COMPLETION_H

#include "shardctl/ctl.h"

#define COMPLETION_COMMAND "__complete"

/* `shardctl completion SHELL` */
int ctl_completion(struct ctl *ctl, int argc, char **argv);

/* Prints the flags and `names` (NULL-terminated, or NULL). Prints nothing and returns false if
 * `previous` is a flag that needs a value; the shell then completes file names. */
bool completion_print(const struct flag *flags, size_t flag_count, const char *const *names,
                      const char *previous);

#endif
