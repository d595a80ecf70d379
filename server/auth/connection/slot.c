/* See slot.h. */
#include "server/auth/connection/slot.h"

#include "base/assert.h"
#include "base/limits/budget.h"
#include "base/limits/port_gate.h"

#include <stdio.h>

int auth_admit_connection(struct auth *auth, const struct rpc_caller *caller,
                          char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct port_gate *gate = port_gate_of_rpc();
    if (gate == NULL || caller == NULL) {
        return 0;
    }
    const struct peer_address peer = peer_of_uri(caller->peer);
    if (!port_gate_awaits_peer(gate, peer)) {
        return 0;
    }
    /* A server's connection may carry the calls of many users. */
    struct rpc_caller sender = *caller;
    sender.token = "";
    sender.forwarded = BYTES_EMPTY;
    bool is_server = auth_account(auth, &sender) == ACCOUNT_CLUSTER;
    char user[ROLES_NAME_BYTES_MAX];
    auth_user_of(auth, caller, user);
    uint64_t account =
        user[0] != '\0' ? account_of_user(bytes_of_string(user)) : peer_account(peer);
    if (port_gate_admit_peer(gate, peer, is_server ? ACCOUNT_CLUSTER : account)) {
        return 0;
    }
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, "too many connections: close some, and retry");
    return ERR_BUSY;
}

void auth_admit_server_connection(const struct rpc_caller *caller)
{
    struct port_gate *gate = port_gate_of_rpc();
    if (gate != NULL && !caller->is_certified) {
        bool is_admitted = port_gate_admit_peer(gate, peer_of_uri(caller->peer), ACCOUNT_CLUSTER);
        ASSERT(is_admitted);
    }
}
