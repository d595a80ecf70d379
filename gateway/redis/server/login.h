/* The stores of the gateway's users. Connections that present the same token share one login. */
#ifndef REDIS_SERVER_LOGIN_H
#define REDIS_SERVER_LOGIN_H

#include "gateway/redis/server/login_queue.h"
#include "gateway/redis/storage/store.h"

#define LOGIN_DEFAULT_USER   "default"
#define ERROR_WRONG_PASSWORD "WRONGPASS invalid username-password pair or user is disabled."

struct login;

/* Suspends. Connects with the gateway's own credentials, and returns a skv_code. */
int logins_connect(char why[SKV_ERROR_TEXT_BYTES]);
/* Call it about once a second. It closes unused logins, and checks the tokens of the others. */
void logins_tick(void);

/* Suspends while the cluster verifies the token. Returns a Redis error, or NULL and gives *out. */
const char *login_acquire(struct login_origin origin, struct bytes user, struct bytes token,
                          struct login **out);

/* For these, NULL stands for a connection without AUTH. Its store is NULL if AUTH is required. */
void login_release(struct login *login);
struct store *login_store(const struct login *login);
const char *login_user(const struct login *login);
bool login_is_revoked(const struct login *login);
/* Whether both belong to one user. A replaced token cannot manage its successor's connections. */
bool login_may_manage(const struct login *login, const struct login *other);

#endif
