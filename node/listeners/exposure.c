/* See exposure.h. */
#include "node/listeners/exposure.h"

#include "base/assert.h"
#include "base/exposure.h"
#include "base/vfs/vfs.h"

#include <stdio.h>
#include <unistd.h>

#define REMEDY "set --token, or --tls-ca with your own CA"

bool agent_has_certificate(const char *data)
{
    char path[VFS_PATH_BYTES_MAX];
    return vfs_path(path, data, "tls/node.pem") == 0 && access(path, F_OK) == 0;
}

int agent_check_exposure(const struct agent_settings *settings, const char *address, bool has_tls,
                         char *why, size_t why_size)
{
    /* A node that has its certificate cannot register a token, so an old one does no harm there. */
    if (settings->is_token_guessable && !agent_has_certificate(settings->data)) {
        (void)snprintf(why, why_size, "--token: " JOIN_TOKEN_ADVICE);
        return ERR_INVALID;
    }
    if (!has_tls && !settings->insecure && settings->join_count > 0) {
        (void)snprintf(why, why_size,
                       "--join: a node that joins others needs TLS and authentication; " REMEDY
                       ", or pass --insecure on a trusted network");
        return ERR_INVALID;
    }
    char bound[ADDRESS_BYTES_MAX];
    agent_listen_address(address, 0, bound);
    const struct listener listeners[] = {
        {"--listen", bound, has_tls, REMEDY},
        {"--web", settings->web, has_tls, REMEDY},
        {"--metrics", settings->metrics, has_tls, REMEDY},
        {"--redis-listen", settings->gateways[NODE_GATEWAY_REDIS].listen, has_tls, REMEDY},
        {"--etcd-listen", settings->gateways[NODE_GATEWAY_ETCD].listen, has_tls, REMEDY},
    };
    static_assert(NODE_GATEWAY_COUNT == 2, "each gateway has a listener above");
    return exposure_check(listeners, sizeof(listeners) / sizeof(listeners[0]), settings->insecure,
                          why, why_size);
}
