/* A certificate identifies its user only by name. So `shardctl etcd create` appends a random suffix
 * to each new user's name, and the certificates of a deleted user match no later one. Pure. */
#ifndef PROTO_ETCD_USER_H
#define PROTO_ETCD_USER_H

#include <inttypes.h>
#include <stdbool.h>
#include <string.h>

#define ETCD_USER_SUFFIX_FORMAT ".%08" PRIx32
enum { ETCD_USER_SUFFIX_BYTES = 9 };

/* `text` may be NULL. */
static inline bool etcd_is_user_suffix(const char *text)
{
    return text != NULL && strlen(text) == ETCD_USER_SUFFIX_BYTES && text[0] == '.' &&
           strspn(text + 1, "0123456789abcdef") == ETCD_USER_SUFFIX_BYTES - 1;
}

#endif
