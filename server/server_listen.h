/* Chooses the address that a server binds, checks it by base/exposure.h, and reports when it is
 * unprotected.
 *
 * Debian's /etc/hosts maps a machine's own name to 127.0.1.1, so binding that name would hide the
 * server from other machines. If a peer or a controller is on another machine, the server binds
 * all interfaces instead. Otherwise it stays on loopback and warns, because a cluster on a single
 * machine must not become reachable without the operator asking for it.
 *
 * Main thread, except where stated. */
#ifndef SERVER_SERVER_LISTEN_H
#define SERVER_SERVER_LISTEN_H

#include "base/error.h"
#include "base/host.h"

#include <stdbool.h>
#include <stddef.h>

struct msg_status_response;
struct server;

struct server_listen {
    enum host_scope scope;
    char wildcard[sizeof("0.0.0.0:65535")];
    const char *replaced_name; /* the address that `wildcard` replaces, or NULL */
    bool may_accept_plaintext;
    bool logged_plaintext;
    bool logged_without_auth;
};

/* May replace server->listen. ERR_INVALID: a port would be unprotected, and `why` explains. */
int server_listen_choose(struct server *server, char *why, size_t why_size) MUST_USE;
/* Call it once the log is set up. */
void server_listen_log_choice(const struct server *server);
/* Logs when the server has become exposed or protected since the last call. */
void server_listen_log_exposure(struct server *server);
/* A node_status_fn whose context is the struct server. Any thread. */
void server_listen_fill_status(void *context, struct msg_status_response *out);

#endif
