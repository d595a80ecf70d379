/* See node_keys.h. */
#include "server/auth/node_keys.h"

#include "base/node/link.h"

#include <openssl/sha.h>
#include <stdlib.h>
#include <string.h>

bool node_keys_contain(const struct certificate_id *id, const char *common_name)
{
    uint8_t hash[SHA256_DIGEST_LENGTH];
    return node_link_knows_key(id->key_hash) ||
           node_link_knows_key(SHA256((const uint8_t *)common_name, strlen(common_name), hash));
}

/* cluster/control/issuer.h describes the serial number. */
static uint64_t epoch_of(const char *serial)
{
    enum { EPOCH_DIGITS = 13, RANDOM_DIGITS = 16 };
    char digits[EPOCH_DIGITS + 1] = "";
    if (strlen(serial) == 1 + EPOCH_DIGITS + RANDOM_DIGITS) {
        memcpy(digits, serial + 1, EPOCH_DIGITS);
    }
    return strtoull(digits, NULL, 16);
}

bool node_keys_refuse(const struct certificate_id *id, const char *common_name)
{
    uint64_t epoch = node_link_keys_epoch();
    return epoch != 0 &&
           strncmp(common_name, NODE_LINK_NAME_PREFIX, strlen(NODE_LINK_NAME_PREFIX)) == 0 &&
           !node_keys_contain(id, common_name) && epoch_of(id->serial) < epoch;
}
