/* Removes secrets from a process's arguments, which every local user can read. */
#ifndef BASE_FLAGS_SECRETS_H
#define BASE_FLAGS_SECRETS_H

/* Overwrites each value of `flag`, such as "--token". Parsed values point into argv, so use or copy
 * them first. */
void flags_erase_secret(int argc, char **argv, const char *flag);
/* The same for URLs, of which it keeps the last '@' and what follows. */
void flags_erase_url_credentials(int argc, char **argv, const char *flag);

#endif
