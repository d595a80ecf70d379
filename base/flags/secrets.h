/* Keeps secrets out of a process's arguments, which every local user can read, and out of error
 * messages, which end up in logs. */
#ifndef BASE_FLAGS_SECRETS_H
#define BASE_FLAGS_SECRETS_H

/* Overwrites each value of `flag`, such as "--token". Parsed values point into argv, so use or copy
 * them first. */
void flags_erase_secret(int argc, char **argv, const char *flag);
/* The same for URLs, of which it keeps the last '@' and what follows. */
void flags_erase_url_credentials(int argc, char **argv, const char *flag);

#define SECRET_HIDDEN "(hidden)"
/* For an error that quotes a misplaced word. Returns `text`, or SECRET_HIDDEN if it may contain a
 * token, a key or a URL's password. */
const char *secret_hide(const char *text);
/* The same for the path of a file that cannot be read: the user may have given its contents. */
const char *secret_hide_path(const char *path);
/* Overwrites the user name and password of each URL in `message`, and the secret of each user's token. */
void secret_hide_in_message(char *message);

#endif
