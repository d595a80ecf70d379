/* See server_access.h. */
#include "server/server_access.h"

#include "base/codec.h"
#include "base/threads/routine.h"
#include "server/auth/rules_exchange.h"
#include <stdlib.h>
#include <string.h>

#define TICK_NS (200 * NS_PER_MS)

struct server_access {
    struct server *server;
    struct node *node;
    struct routine *routine;
    struct rules_exchange *exchange;
    uint64_t instance_id;           /* the node loop's copy */
    struct raft_membership initial; /* at startup */
    bool has_moved;                 /* --peers gave this replica a new address */
};

static void frame_sending(void *context, uint64_t peer, struct buf *frame)
{
    const struct server_access *access = context;
    rules_exchange_send(access->exchange, peer, frame);
}

static bool frame_received(void *context, const struct msg_frame *frame, struct bytes)
{
    struct server_access *access = context;
    if (access->instance_id == 0) {
        access->instance_id = node_foundation(access->node);
    }
    return rules_exchange_receive(access->exchange, access->instance_id, frame);
}

static void stream_opening(void *context, uint64_t peer, struct buf *vouchers)
{
    const struct server_access *access = context;
    vouchers_present(auth_vouchers(access->server->auth), peer, vouchers);
}

static void save(struct server *server, const struct node_status *replica)
{
    const struct raft_status *status = &replica->raft;
    const struct raft_membership *membership = &status->membership;
    struct buf secret = {0};
    /* A recovery must change the secret. The first instance ID of a 0.1.0 group must not. */
    put_u64(&secret, membership->former != 0 ? membership->foundation : 0);
    put_u64(&secret, replica->incarnation);
    /* A new disk replays old memberships while it catches up. It does not vote then. */
    bool has_secret = status->votes && rpc_copy_tls_key(server->rpc, &secret);
    const struct vouchers_membership summary = {
        .index = membership->position.index,
        .member_count = membership->count,
        .voter_count = raft_membership_voter_count(membership),
        .is_committed = status->commit >= membership->position.index,
        .secret = has_secret ? buf_view(&secret) : BYTES_EMPTY,
    };
    auth_save(server->auth);
    vouchers_save(auth_vouchers(server->auth), summary);
    explicit_bzero(secret.data, secret.size);
    buf_deinit(&secret);
}

/* The membership replaces --peers, which may name hosts that have left. The exception is a group that
 * has moved as a whole: an entry then counts until that member's address is updated. */
static void update_servers(const struct server_access *access,
                           const struct raft_membership *membership)
{
    const char *members[RAFT_MEMBERS_MAX];
    const char *peers[RAFT_MEMBERS_MAX];
    size_t peer_count = 0;
    if (membership->count == 0) {
        return;
    }
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct raft_member *member = &membership->members[i];
        const struct raft_member *initial = raft_membership_find(&access->initial, member->id);
        const char *flag = server_peers_address(&access->server->peers, member->id);
        members[i] = member->address;
        if (access->has_moved && flag != NULL && initial != NULL &&
            strcmp(initial->address, member->address) == 0) {
            peers[peer_count++] = flag;
        }
    }
    auth_know_servers(access->server->auth, AUTH_FROM_MEMBERS, members, membership->count);
    auth_know_servers(access->server->auth, AUTH_FROM_PEERS, peers, peer_count);
}

static uint64_t next_tick_ns(void)
{
    return routine_next_tick(clock_now_ns(clock_system()), TICK_NS);
}

/* routine_fn */
static uint64_t maintain(void *context)
{
    const struct server_access *access = context;
    struct server *server = access->server;
    struct node_status status;
    node_status(access->node, &status);
    if (status.raft.commit >= status.raft.membership.position.index) {
        update_servers(access, &status.raft.membership);
    }
    server->access_tick(server->access_context,
                        auth_review_streams(server->auth, server->rpc_server));
    save(server, &status);
    return next_tick_ns();
}

static void prepare(struct server_access *access)
{
    struct server *server = access->server;
    struct node_status status;
    node_status(access->node, &status);
    access->initial = status.raft.membership;
    const struct raft_member *self = raft_membership_find(&access->initial, server->settings.id);
    const char *flag = server_peers_address(&server->peers, server->settings.id);
    access->has_moved = self != NULL && flag != NULL && strcmp(self->address, flag) != 0;
    update_servers(access, &access->initial);
    if (access->initial.count > 0 && access->initial.level < NODE_LEVEL_V0_3) {
        auth_confirm(server->auth, AUTH_OLD_RELEASE);
    }
    save(server, &status);
    if (status.raft.commit > 0) { /* it has restarted, and its peers need this long to reconnect */
        uint64_t wait_ns = server->node.sole_voter_wait_ticks * server->node.tick_ns;
        auth_defer_denials(server->auth, clock_now_ns(clock_system()) + wait_ns);
    }
}

enum server_exit server_access_start(struct server *server, struct node *node)
{
    if (server->settings.tls_ca == NULL && auth_is_confirmed(server->auth)) {
        return SERVER_EXIT_OK;
    }
    struct server_access *access = mem_alloc(sizeof(*access));
    *access = (struct server_access){.server = server, .node = node};
    prepare(access);
    const struct routine_options options = {
        .name = "access", .run = maintain, .context = access, .first_run_ns = next_tick_ns()};
    int error = routine_create(&options, &access->routine);
    if (error != 0) {
        server_main_complain("cannot start: %s", err_text(error));
        free(access);
        return SERVER_EXIT_FAILURE;
    }
    access->exchange = rules_exchange_create(server->auth, server->cluster_id);
    node_set_frame_hooks(
        node, (struct node_frame_hooks){frame_sending, frame_received, stream_opening, access});
    rpc_set_server_check(server->rpc, auth_guard(server->auth));
    server->access = access;
    return SERVER_EXIT_OK;
}

void server_access_stop(struct server *server)
{
    struct server_access *access = server->access;
    if (access == NULL) {
        return;
    }
    node_stop(access->node);
    routine_destroy(access->routine);
    rpc_set_server_check(server->rpc, NULL);
    rules_exchange_destroy(access->exchange);
    free(access);
    server->access = NULL;
}
