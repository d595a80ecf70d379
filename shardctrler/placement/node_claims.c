/* Tells a node from its clone. Both report the same ID and address, and have the same certificate. A
 * clone of the memory also has the same run ID, but it must open its own connection. So for each new
 * connection, the leader asks the node's address whether the process there sent the heartbeat, and
 * accepts only that connection. raft/runtime/claims.h does the same for replicas. */
#include "shardctrler/placement/placement_internal.h"

#include "cluster/control/probe.h"

#include <stdatomic.h>

#define PROBE_TIMEOUT_NS  (3 * NS_PER_S)
#define PROBE_INTERVAL_NS (500 * NS_PER_MS)
#define REFUSED_AFTER_NS  (2 * NS_PER_S)
#define EXPIRES_AFTER_NS  (5 * NS_PER_S) /* a refused node tries again every two seconds */

struct node_probe {
    _Atomic uint32_t references; /* the claim's, and the call's until it has set `result` */
    struct probe result;
    struct rpc_channel *channel;
    struct heartbeat_sender sender; /* whose heartbeat caused it */
    uint64_t nonce;                 /* of that heartbeat */
    uint64_t sent_ns;
};

static void probe_unref(struct node_probe *probe)
{
    if (atomic_fetch_sub(&probe->references, 1) == 1) {
        free(probe);
    }
}

static void probe_done(void *context, const struct rpc_result *result)
{
    struct node_probe *probe = context;
    probe_take_result(&probe->result, result);
    probe_unref(probe);
}

static void drop_probe(struct node_claim *claim)
{
    if (claim->probe != NULL) {
        rpc_channel_destroy(claim->probe->channel);
        probe_unref(claim->probe);
        claim->probe = NULL;
    }
}

/* A new channel resolves the name again, and has no back-off. */
static void start_probe(struct placement *placement, struct node_claim *claim, const char *address,
                        uint64_t nonce)
{
    struct buf request = {0};
    struct node_probe *probe = mem_calloc(1, sizeof(*probe));
    drop_probe(claim);
    claim->probe = probe;
    atomic_init(&probe->references, 2);
    probe->sender = claim->claimant;
    probe->nonce = nonce;
    probe->sent_ns = claim->last_ns;
    int error = rpc_channel_create(placement->options.rpc, address, &probe->channel);
    error = error != 0 ? error
                       : rpc_call_start(probe->channel, METHOD_NODE_PROBE, &request,
                                        probe->sent_ns + PROBE_TIMEOUT_NS, probe_done, probe, NULL);
    if (error != 0) {
        probe_done(probe, &(struct rpc_result){.error = error, .text = ""});
    }
}

static struct node_claim *find_claim(const struct placement *placement, uint64_t node_id)
{
    for (size_t i = 0; i < placement->claims.count; i++) {
        if (placement->claims.items[i].node_id == node_id) {
            return &placement->claims.items[i];
        }
    }
    return NULL;
}

static struct node_claim *claim_of(struct placement *placement, uint64_t node_id)
{
    if (find_claim(placement, node_id) == NULL) {
        ARRAY_PUSH(&placement->claims, (struct node_claim){.node_id = node_id});
    }
    return find_claim(placement, node_id);
}

void placement__confirm_claim(struct placement *placement, uint64_t node_id, uint64_t run_id)
{
    struct node_claim *claim = claim_of(placement, node_id);
    claim->confirmed = (struct heartbeat_sender){.run_id = run_id};
    claim->has_just_joined = true;
}

static struct heartbeat_sender sender_of(const struct request *request)
{
    struct heartbeat_sender sender = {.run_id = json_uint(request->body, "run")};
    (void)snprintf(sender.connection, sizeof(sender.connection), "%s",
                   rpc_call_peer(request->call));
    return sender;
}

static bool is_same(const struct heartbeat_sender *a, const struct heartbeat_sender *b)
{
    return a->run_id == b->run_id && strcmp(a->connection, b->connection) == 0;
}

static void take_answer(struct node_claim *claim, const struct node_probe *probe)
{
    const struct probe *result = &probe->result;
    bool has_sent_it = false;
    for (size_t i = 0; i < PROBE_NONCES; i++) {
        has_sent_it = has_sent_it || (probe->nonce != 0 && result->nonces[i] == probe->nonce);
    }
    if (has_sent_it && result->run_id == probe->sender.run_id) {
        claim->confirmed = probe->sender;
    } else if (result->run_id != claim->confirmed.run_id) {
        claim->confirmed = (struct heartbeat_sender){.run_id = result->run_id};
    }
}

static void note_claim(struct node_claim *claim, const struct heartbeat_sender *sender,
                       const char *peer)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    bool continues = claim->claimant.run_id != 0 && now_ns - claim->last_ns < EXPIRES_AFTER_NS;
    claim->first_ns = continues ? claim->first_ns : now_ns;
    claim->last_ns = now_ns;
    claim->claimant = *sender;
    const char *host = strchr(peer, ':'); /* "ipv4:192.0.2.4:51234" */
    const char *end = strrchr(peer, ':');
    if (host != end) {
        (void)snprintf(claim->source, sizeof(claim->source), "%.*s", (int)(end - host - 1),
                       host + 1);
    }
}

static int refuse(struct request *request, const struct probe *result, const char *address)
{
    if (result->error != 0) {
        return placement__refuse(request, ERR_INVALID,
                                 "the controllers cannot reach this node at %s: %s", address,
                                 result->text);
    }
    return placement__refuse(request, ERR_DENIED, "another process runs node %s", address);
}

int placement__check_claim(struct placement *placement, struct request *request,
                           const struct topology_node *node)
{
    const struct heartbeat_sender sender = sender_of(request);
    struct node_claim *claim = claim_of(placement, node->id);
    const struct node_probe *probe = claim->probe;
    bool is_done = probe != NULL && atomic_load(&probe->references) == 1;
    if (is_done && probe->result.error == 0) {
        take_answer(claim, probe);
    }
    if (claim->has_just_joined && sender.run_id == claim->confirmed.run_id) {
        claim->confirmed = sender;
    }
    claim->has_just_joined = false;
    if (is_same(&sender, &claim->confirmed)) {
        if (is_same(&sender, &claim->claimant)) {
            claim->claimant = (struct heartbeat_sender){0};
            drop_probe(claim);
        }
        return 0;
    }
    note_claim(claim, &sender, rpc_call_peer(request->call));
    bool is_answered = is_done && is_same(&sender, &probe->sender);
    int error = is_answered ? refuse(request, &probe->result, node->address)
                            : placement__refuse(request, ERR_BUSY,
                                                "the controllers are checking who answers at %s",
                                                node->address);
    if (probe == NULL ||
        (is_done && (!is_answered || claim->last_ns - probe->sent_ns >= PROBE_INTERVAL_NS))) {
        start_probe(placement, claim, node->address, json_uint(request->body, "nonce"));
    }
    return error;
}

const char *placement__refused_claim(const struct placement *placement, uint64_t node_id)
{
    const struct node_claim *claim = find_claim(placement, node_id);
    bool is_refused = claim != NULL && claim->claimant.run_id != 0 &&
                      claim->last_ns - claim->first_ns >= REFUSED_AFTER_NS &&
                      clock_now_ns(clock_system()) - claim->last_ns < EXPIRES_AFTER_NS;
    return is_refused ? claim->source : NULL;
}

void placement__forget_claims(struct placement *placement)
{
    for (size_t i = 0; i < placement->claims.count; i++) {
        drop_probe(&placement->claims.items[i]);
    }
    ARRAY_DEINIT(&placement->claims);
}
