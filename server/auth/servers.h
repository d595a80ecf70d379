/* Whose certificate is that of a server of the cluster.
 *
 * A server connects to another only if the other's certificate names the host of its address. So
 * every server has a certificate that does, and whoever comes with one for the host of a known
 * server's address is taken for that server. A group's members always count, so replication never
 * depends on the roles. */
#ifndef AUTH_SERVERS_H
#define AUTH_SERVERS_H

#include "base/bytes.h"
#include "base/rpc/rpc.h"

struct servers {
    size_t count;
    char **hosts; /* in lower case, addresses as inet_ntop writes them; each once */
};

void servers_deinit(struct servers *servers);
/* The host of "host:port" or "[v6]:port". */
void servers_add(struct servers *servers, const char *address);
void servers_add_host(struct servers *servers, const char *host); /* "host" or "[v6]" */
bool servers_have(const struct servers *servers, const char *host);
/* Adds the hosts of `from` that are not in `except`, which may be NULL. */
void servers_merge(struct servers *servers, const struct servers *from,
                   const struct servers *except);
bool servers_equal(const struct servers *a, const struct servers *b);
/* By the alternative names of the certificate, or its common name when it has none, as TLS
 * judges it. */
bool servers_know(const struct servers *servers, const struct rpc_caller *caller);
/* Whether the built-in CA issued the certificate to a user. Whatever host it names, it is then not a
 * server's, and authenticates only its common name. */
bool servers_exclude(const struct rpc_caller *caller);

#endif
