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
    enum { EPOCH_DIGITS = 13, CLUSTER_DIGITS = 8, RANDOM_DIGITS = 16 };
    char epoch[EPOCH_DIGITS + 1] = "";
    char cluster[CLUSTER_DIGITS + 1] = "";
    if (strlen(serial) == 1 + EPOCH_DIGITS + CLUSTER_DIGITS + RANDOM_DIGITS) {
        memcpy(epoch, serial + 1, EPOCH_DIGITS);
        memcpy(cluster, serial + 1 + EPOCH_DIGITS, CLUSTER_DIGITS);
    }
    uint32_t own = (uint32_t)node_link_keys_cluster_uid();
    return own == 0 || strtoull(cluster, NULL, 16) == own ? strtoull(epoch, NULL, 16) : 0;
}

bool node_keys_refuse(const struct certificate_id *id, const char *common_name)
{
    uint64_t epoch = node_link_keys_epoch();
    return epoch != 0 &&
           strncmp(common_name, NODE_LINK_NAME_PREFIX, strlen(NODE_LINK_NAME_PREFIX)) == 0 &&
           !node_keys_contain(id, common_name) && epoch_of(id->serial) < epoch;
}
