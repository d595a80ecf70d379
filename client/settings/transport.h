/* Connects a client as its settings say, and decides on the plaintext fallback
 * (docs/reference/connection-settings.md). Blocks, so never call it from a callback. */
#ifndef CLIENT_SETTINGS_TRANSPORT_H
#define CLIENT_SETTINGS_TRANSPORT_H

#include "client/controller/controller_client.h"
#include "client/settings/settings.h"

struct client_transport {
    struct rpc *rpc;
    struct controller_client *controllers;
    uint64_t cluster_id; /* that the servers must have; 0: any */
};

/* gives the members of *out. `cluster` is the caller's option, or NULL. Contacts the servers only if
 * the client may fall back. */
int client__transport_open(const struct client_settings *settings, const char *cluster,
                           uint64_t deadline_ns, struct client_transport *out, char *why,
                           size_t why_size) MUST_USE;
/* Warns if the client has reached another cluster than SHARDKV_CLUSTER names. */
void client__warn_of_other_cluster(const struct client_settings *settings, uint64_t cluster_id);
/* Appends to a failure's text the settings that the application did not choose itself. */
void client__explain_settings(const struct client_settings *settings, int error, char *why,
                              size_t why_size);

#endif
