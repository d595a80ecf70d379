/* The server's side of attaching: announces a key for each stream, accepts trunks, and attaches the
 * stream whose key a trunk presents. A trunk has no permissions of its own. It may carry only
 * streams from the same IP address and with the same certificate. */
#include "base/codec.h"
#include "base/limits/port_gate.h"
#include "base/rng.h"
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/bundle/lane.h"

#include <string.h>

struct rpc__listener {
    struct rpc *rpc;
    uint64_t process_id;
    uint16_t port;

    pthread_mutex_t lock;
    struct hash_table lanes; /* those with an unused key */
};

/* --- keys --- */

/* Takes the same time for any wrong key. */
static bool has_key(const void *lane, const void *key)
{
    const uint8_t *ours = ((const struct rpc__lane *)lane)->key;
    const uint8_t *theirs = key;
    return ((load_u64(ours) ^ load_u64(theirs)) |
            (load_u64(ours + sizeof(uint64_t)) ^ load_u64(theirs + sizeof(uint64_t)))) == 0;
}

grpc_metadata *rpc__listener_announce(struct rpc_stream *stream)
{
    struct rpc *rpc = stream->server->rpc;
    struct rpc__listener *listener = rpc->listener;
    if (!stream->method->allows_bundles || stream->method->service != NULL || listener == NULL ||
        (rpc__stream_certificate(stream)[0] == '\0' && rpc->tls != NULL)) {
        return NULL;
    }
    struct rpc__lane *lane = rpc__lane_create(stream);
    store_u64(lane->key, rng_seed_from_system());
    store_u64(lane->key + sizeof(uint64_t), rng_seed_from_system());
    struct buf value = {};
    put_u16(&value, (uint16_t)(listener->port - rpc_server_port(stream->server)));
    put_u64(&value, listener->process_id);
    buf_append(&value, lane->key, sizeof(lane->key));
    lane->announcement.key = grpc_slice_from_static_string(RPC__ANNOUNCEMENT_KEY);
    lane->announcement.value = grpc_slice_from_copied_buffer((const char *)value.data, value.size);
    buf_deinit(&value);

    pthread_mutex_lock(&stream->lock);
    stream->lane = lane;
    pthread_mutex_unlock(&stream->lock);
    pthread_mutex_lock(&listener->lock);
    lane->has_unused_key = true;
    hash_table_add(&listener->lanes, load_u64(lane->key), lane);
    pthread_mutex_unlock(&listener->lock);
    return &lane->announcement;
}

static void retire_key_locked(struct rpc__listener *listener, struct rpc__lane *lane)
{
    if (lane->has_unused_key) {
        lane->has_unused_key = false;
        hash_table_remove(&listener->lanes, load_u64(lane->key), lane);
    }
}

void rpc__listener_forget(struct rpc_stream *stream)
{
    struct rpc__listener *listener = stream->server->rpc->listener;
    pthread_mutex_lock(&listener->lock);
    retire_key_locked(listener, stream->lane);
    pthread_mutex_unlock(&listener->lock);
}

/* --- trunks --- */

static bool have_same_peer(struct rpc_stream *a, struct rpc_stream *b)
{
    struct peer_address of_a = peer_of_uri(a->peer);
    struct peer_address of_b = peer_of_uri(b->peer);
    return of_a.port != 0 && memcmp(of_a.ip, of_b.ip, sizeof(of_a.ip)) == 0 &&
           strcmp(rpc__stream_certificate(a), rpc__stream_certificate(b)) == 0;
}

/* gives the stream that has `key`, if `trunk` may carry it; or NULL. */
static struct rpc_stream *redeem_key(struct rpc__trunk *trunk, const uint8_t *key)
{
    struct rpc__listener *listener = trunk->owner;
    struct rpc_stream *stream = NULL;
    pthread_mutex_lock(&listener->lock);
    struct rpc__lane *lane = hash_table_find(&listener->lanes, load_u64(key), has_key, key);
    if (lane != NULL && have_same_peer(lane->entry.stream, trunk->stream)) {
        retire_key_locked(listener, lane);
        stream = rpc_stream_ref(lane->entry.stream);
    }
    pthread_mutex_unlock(&listener->lock);
    return stream;
}

/* A pending connection may be closed at any time, so the trunk's takes a slot before it is used. */
static bool admit_connection(const struct rpc__trunk *trunk, uint64_t account)
{
    struct port_gate *gate = port_gate_of_rpc();
    struct peer_address peer = peer_of_uri(trunk->stream->peer);
    return gate == NULL || !port_gate_awaits_peer(gate, peer) ||
           port_gate_admit_peer(gate, peer, account);
}

static bool handle_attach(struct rpc__trunk *trunk, const struct rpc__record *record)
{
    pthread_mutex_lock(&trunk->lock);
    bool is_valid = record->kind == RPC__RECORD_ATTACH && record->lane_id == ++trunk->last_id &&
                    record->bytes.size == RPC__LANE_KEY_BYTES;
    pthread_mutex_unlock(&trunk->lock);
    if (!is_valid) {
        return false;
    }
    struct rpc_stream *stream = redeem_key(trunk, record->bytes.data);
    if (stream == NULL || !admit_connection(trunk, stream->account) ||
        !rpc__lane_attach(stream, trunk, record->lane_id)) {
        rpc__trunk_put(
            trunk, &(struct rpc__record){.kind = RPC__RECORD_REFUSED, .lane_id = record->lane_id});
    }
    rpc_stream_unref(stream);
    return true;
}

static int trunk_opened(void *context, struct rpc_stream *stream)
{
    struct rpc__listener *listener = context;
    /* Twice as long as a client waits, so that it rarely closes one that is about to be used. */
    struct rpc__trunk *trunk = rpc__trunk_create(listener->rpc, 2 * listener->rpc->trunk_idle_ns);
    stream->is_trunk = true;
    trunk->stream = rpc_stream_ref(stream);
    trunk->handshake = handle_attach;
    trunk->owner = listener;
    rpc_stream_set_user(stream, trunk);
    rpc__trunk_start(trunk);
    rpc__trunk_put(trunk,
                   &(struct rpc__record){.kind = RPC__RECORD_HELLO, .value = listener->process_id});
    return 0;
}

/* --- life --- */

static int start_server(struct rpc__listener *listener, const char *address,
                        struct rpc_server **out)
{
    const struct rpc_server_options options = rpc_server_options_default(address);
    struct rpc_stream_events events = rpc__trunk_events;
    events.opened = trunk_opened;
    struct rpc_server *server = NULL;
    int error = rpc_server_create(listener->rpc, &options, &server);
    error =
        error != 0 ? error : rpc_server_add_stream(server, RPC__TRUNK_METHOD, &events, listener);
    error = error != 0 ? error : rpc_server_start(server);
    if (error != 0) {
        rpc_server_destroy(server);
        return error;
    }
    *out = server;
    return 0;
}

int rpc_bundles_listen(struct rpc *rpc, const char *address, struct rpc_server **out)
{
    ASSERT(rpc->listener == NULL);
    struct rpc__listener *listener = mem_calloc(1, sizeof(*listener));
    listener->rpc = rpc;
    listener->process_id = rng_seed_from_system();
    pthread_mutex_init(&listener->lock, NULL);
    struct scope *outer = scope_enter(NULL);
    int error = start_server(listener, address, out);
    (void)scope_enter(outer);
    if (error != 0) {
        rpc__listener_destroy(listener);
        return error;
    }
    listener->port = rpc_server_port(*out);
    rpc->listener = listener;
    return 0;
}

void rpc__listener_destroy(struct rpc__listener *listener)
{
    if (listener != NULL) {
        ASSERT_CMP(hash_table_count(&listener->lanes), ==, 0);
        hash_table_deinit(&listener->lanes);
        pthread_mutex_destroy(&listener->lock);
        free(listener);
    }
}

void rpc_server_allow_bundles(struct rpc_server *server, const char *method)
{
    ASSERT(!server->started);
    struct rpc__method *found = server->methods;
    const struct rpc__method *end = server->methods + server->method_count;
    while (found < end && strcmp(found->name, method) != 0) {
        found++;
    }
    ASSERT(found < end);
    ASSERT(found->is_stream);
    found->allows_bundles = true;
}
