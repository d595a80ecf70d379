/* See password.h. */
#include "gateway/etcd/access/password.h"

#include "proto/etcd/user.h"
#include "proto/user_name.h"
#include "server/auth/token.h"

enum { SECRET_BYTES = 1 + 2 * TOKEN_SECRET_BYTES }; /* with the dot before it */

struct bytes etcd_password_token(struct bytes text)
{
    const struct bytes scheme = bytes_of_string("Bearer ");
    if (bytes_has_prefix(text, scheme)) {
        text = bytes_of(text.data + scheme.size, text.size - scheme.size);
    }
    while (text.size > 0 && isspace(text.data[text.size - 1])) { /* from a file */
        text.size--;
    }
    bool is_token = text.size > SECRET_BYTES && text.size < TOKEN_TEXT_BYTES_MAX &&
                    text.data[text.size - SECRET_BYTES] == '.' &&
                    memchr(text.data, '\0', text.size) == NULL;
    return is_token ? text : BYTES_EMPTY;
}

struct bytes etcd_token_user(struct bytes token)
{
    return bytes_of(token.data, token.size - SECRET_BYTES);
}

bool etcd_token_is_for(struct bytes token, struct bytes name)
{
    struct bytes user = etcd_token_user(token);
    char suffix[ETCD_USER_SUFFIX_BYTES + 1] = "";
    if (user.size == name.size + ETCD_USER_SUFFIX_BYTES && bytes_has_prefix(user, name)) {
        memcpy(suffix, user.data + name.size, ETCD_USER_SUFFIX_BYTES);
    }
    return bytes_equal(name, user) || bytes_equal(name, user_name_stem(user)) ||
           etcd_is_user_suffix(suffix);
}
