/* For programs of this project that keep a client open on behalf of a user. */
#ifndef CLIENT_LOGIN_CHECK_H
#define CLIENT_LOGIN_CHECK_H

#include "client/shardkv.h"

/* Blocks. Asks the controllers whether they still accept the client's credentials. Returns SKV_OK,
 * SKV_DENIED, or another skv_code if they do not answer; `why` then has the reason. */
int client_check_login(struct skv_client *client, uint32_t timeout_ms, char *why, size_t why_size);

#endif
