/* Words that people bring from etcdctl, redis-cli and kubectl: those that mean the same here are
 * taken, the others are answered with the right one. Pure; any thread. */
#ifndef CLIENT_CTL_WORDS_H
#define CLIENT_CTL_WORDS_H

#include "base/error.h"
#include "base/flags/flags.h"

/* argv with flags of other tools as those of `flags`: --endpoints as --controllers, -w json as
 * --json. gives *out, an array that NULL ends; its words are argv's or static. What stands
 * behind -- and the values of flags stay as they are. ERR_INVALID: `message` says what would be
 * right; with 0 it is empty, or tells the word that is used here. */
int words_translate(const struct flag *flags, size_t flag_count, int argc, char **argv, char ***out,
                    int *out_count, char *message, size_t message_size) MUST_USE;

/* Is the word a flag of another tool whose value is the next word? */
bool words_takes_next(const char *word);

/* Is the word a flag with which redis-cli or psql names a host or a port? */
bool words_names_a_server(const char *word);

/* What has the place of a command, or of a command's flag, that is not there; NULL: nothing. */
const char *words_for_command(const char *name);
const char *words_for_flag(const char *command, const char *flag);

#endif
