/* A user's token serves as its etcd password, and also as the auth token that Authenticate returns.
 * So every gateway accepts it, and stores nothing. Pure. */
#ifndef GATEWAY_ETCD_ACCESS_PASSWORD_H
#define GATEWAY_ETCD_ACCESS_PASSWORD_H

#include "base/bytes.h"

/* A view of the token in a password or a header's value. Empty if the text has another form. */
struct bytes etcd_password_token(struct bytes text);
/* A view of the user's name in such a token. */
struct bytes etcd_token_user(struct bytes token);
/* Whether `name` is that user's, with or without its random suffix. */
bool etcd_token_is_for(struct bytes token, struct bytes name);

#endif
