/* See moved_peers.h. */
#include "shardctrler/placement/moved_peers.h"

#include "base/node/link.h"
#include "cluster/control/json_call.h"

#include <stdio.h>
#include <string.h>

#define TICK_NS (500 * NS_PER_MS)
enum { JOIN_MAX = 32 };

bool moved_peers_may_count(struct move_tally tally)
{
    return tally.stayed * 2 <= tally.voters &&
           (tally.stayed + tally.moved == tally.voters ||
            (tally.self_moved && tally.moved * 2 > tally.voters));
}

static void trust_list(struct auth *auth, enum auth_source source, const json_t *list)
{
    const char *addresses[JOIN_MAX] = {NULL};
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(list) && i < JOIN_MAX; i++) {
        addresses[count] = json_string_value(json_array_get(list, i));
        count += addresses[count] != NULL;
    }
    auth_know_servers(auth, source, addresses, count);
}

static bool has_stayed(const json_t *peer, const struct raft_member *member)
{
    return strcmp(json_text(peer, "address"), member->address) == 0;
}

/* NULL if it was not found, or at two new addresses, of which one must be a clone's. */
static const json_t *find_peer(struct auth *auth, const json_t *peers,
                               const struct raft_member *member)
{
    const json_t *found = NULL;
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(peers); i++) {
        const json_t *peer = json_array_get(peers, i);
        if (json_uint(peer, "id") != member->id ||
            !auth_knows_host(auth, json_text(peer, "name"))) {
            continue;
        }
        if (has_stayed(peer, member)) {
            return peer;
        }
        found = peer;
        count++;
    }
    return count == 1 ? found : NULL;
}

static void suggest_addresses(const struct placement_options *options, const json_t *peers)
{
    struct node_status status;
    node_status(options->node, &status);
    const struct raft_membership *membership = &status.raft.membership;
    const json_t *moved[RAFT_MEMBERS_MAX] = {NULL};
    struct move_tally tally = {0};
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct raft_member *member = &membership->members[i];
        const json_t *peer = find_peer(options->auth, peers, member);
        if (member->role == RAFT_VOTER) {
            moved[i] = has_stayed(peer, member) ? NULL : peer;
            tally.voters++;
            tally.stayed += has_stayed(peer, member);
            tally.moved += moved[i] != NULL;
            tally.self_moved |= moved[i] != NULL && member->id == status.raft.id;
        }
    }
    for (uint32_t i = 0; i < membership->count && moved_peers_may_count(tally); i++) {
        char target[2 * ADDRESS_BYTES_MAX];
        if (moved[i] != NULL) {
            (void)snprintf(target, sizeof(target), "%s@%s", json_text(moved[i], "name"),
                           json_text(moved[i], "address"));
            node_suggest_address(options->node, membership->members[i].id, target);
        }
    }
}

/* Trusts the hosts that the node names. gives what the node has found, or NULL. */
static json_t *follow_link(struct auth *auth)
{
    char text[NODE_LINK_PEERS_BYTES_MAX];
    json_t *found = node_link_peers(text) ? json_loads(text, 0, NULL) : NULL;
    if (found != NULL) {
        trust_list(auth, AUTH_FROM_NODE, json_object_get(found, "members"));
        trust_list(auth, AUTH_FROM_JOIN, json_object_get(found, "join"));
    }
    return found;
}

static uint64_t tick(void *context)
{
    const struct placement_options *options = context;
    json_t *found = follow_link(options->auth);
    if (found != NULL) {
        suggest_addresses(options, json_object_get(found, "controllers"));
        json_decref(found);
    }
    return routine_next_tick(clock_now_ns(clock_system()), TICK_NS);
}

int moved_peers_start(struct placement_options *options, struct routine **out)
{
    json_decref(follow_link(options->auth)); /* the leader may call before the first tick */
    const struct routine_options routine = {.name = "moved-peers",
                                            .run = tick,
                                            .context = options,
                                            .first_run_ns = clock_now_ns(clock_system()) + TICK_NS};
    return node_link_exists() ? routine_create(&routine, out) : 0;
}
