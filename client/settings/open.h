/* The ways to open a client, besides those in shardkv.h. */
#ifndef CLIENT_SETTINGS_OPEN_H
#define CLIENT_SETTINGS_OPEN_H

#include "client/shardkv.h"

/* For programs of this project, whose flags already contain all their settings.
 * As skv_open_login, but without the profile, the default address and all variables except
 * SHARDKV_TOKEN. No argument may be NULL. */
int client_open_exact(const struct skv_options *options, const struct skv_login *login,
                      struct skv_client **out, char *why, size_t why_size);

struct client_settings;
/* Uses the addresses, name and credentials in `settings`, not those in `options`. Returns an skv_code. (client.c) */
int client__open(const struct skv_options *options, const struct client_settings *settings,
                 struct skv_client **out, char *why, size_t why_size);

#endif
