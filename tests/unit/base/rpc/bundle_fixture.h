/* For the tests of bundles: a host with two replicas, and a client with numbered streams to them.
 * Each end checks that messages arrive in order, in its scope, and one callback at a time. */
#ifndef TESTS_RPC_BUNDLE_FIXTURE_H
#define TESTS_RPC_BUNDLE_FIXTURE_H

#include "base/codec.h"
#include "base/metrics.h"
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/bundle/lane.h"
#include "support/ports.h"
#include "support/rpc/world.h"

#include <string.h>

#define METHOD "/t.T/Stream"
enum { PAIRS_MAX = 8, SMALL = 16, LARGE = 40 * 1024, QUEUE_BYTES = 1024 * 1024 };

struct end {
    struct rpc_stream *stream;
    struct scope *scope;
    _Atomic uint64_t sent_count;
    struct gate received, writable, finished, closed;
    int error;                       /* behind `closed` */
    _Atomic uint32_t pause_interval; /* it pauses after every so many messages; 0: never */
    _Atomic(void (*)(struct end *)) on_message;
    atomic_bool is_in_callback;
    _Atomic uint32_t fault_count;
};

static struct {
    struct rpc *host, *client;
    char trunk_address[64];
    struct rpc_server *trunk_server;
    struct replica {
        struct scope *scope;
        char address[64];
        struct rpc_server *server;
        struct rpc_guard guard;
    } replicas[2];
    struct pair {
        struct rpc_channel *channel;
        struct end client, server;
    } pairs[PAIRS_MAX]; /* pair i leads to replica i % 2 */
    _Atomic size_t pair_count;
    struct gate opened;
} fixture;

static void callback_begin(struct end *end)
{
    end->fault_count += atomic_exchange(&end->is_in_callback, true) ||
                        scope_current() != end->scope || gate_count(&end->closed) > 0;
}

static void callback_end(struct end *end, struct gate *gate)
{
    end->is_in_callback = false;
    gate_pass(gate);
}

static struct end *end_of(void *context, struct rpc_stream *stream)
{
    return context != NULL ? context : rpc_stream_user(stream);
}

static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    struct end *end = end_of(context, stream);
    callback_begin(end);
    uint64_t number = gate_count(&end->received);
    end->fault_count += load_u64(message.data) != number || !bytes_equal(message, blob_view(owner));
    void (*hook)(struct end *) = end->on_message;
    if (hook != NULL) {
        hook(end);
    }
    uint32_t interval = end->pause_interval;
    callback_end(end, &end->received);
    return interval == 0 || (number + 1) % interval != 0;
}

static void on_writable(void *context, struct rpc_stream *stream)
{
    struct end *end = end_of(context, stream);
    callback_begin(end);
    callback_end(end, &end->writable);
}

static void on_finished(void *context, struct rpc_stream *stream)
{
    struct end *end = end_of(context, stream);
    callback_begin(end);
    callback_end(end, &end->finished);
}

static void on_closed(void *context, struct rpc_stream *stream, int error, const char *)
{
    struct end *end = end_of(context, stream);
    callback_begin(end);
    end->error = error;
    callback_end(end, &end->closed);
}

static int on_opened(void *, struct rpc_stream *stream)
{
    struct end *end = &fixture.pairs[fixture.pair_count].server;
    end->stream = rpc_stream_ref(stream);
    rpc_stream_set_user(stream, end);
    gate_pass(&fixture.opened);
    return 0;
}

static const struct rpc_stream_events end_events = {.opened = on_opened,
                                                    .message = on_message,
                                                    .writable = on_writable,
                                                    .finished = on_finished,
                                                    .closed = on_closed};

static void ignore(void *)
{
}

static int deny(void *, const char *, const struct rpc_caller *, struct bytes, void **, char *)
{
    return ERR_DENIED;
}

static struct rpc *rpc_with(const struct rpc_tls *tls, const struct rpc_tls_files *files)
{
    struct rpc_options options = rpc_options_default();
    options.queue_count = 2;
    options.tls = tls;
    options.tls_files = files;
    struct rpc *rpc = NULL;
    assert_int_equal(rpc_create(&options, &rpc), 0);
    return rpc;
}

/* Only the host has turns. A replica denies everything once its guard has rules. */
static void fixture_init(const struct rpc_tls *tls, const struct rpc_tls_files *client_files)
{
    memset(&fixture, 0, sizeof(fixture));
    gate_init(&fixture.opened);
    fixture.host = rpc_with(tls, NULL);
    fixture.client = rpc_with(tls, client_files);
    rpc_set_turn_end(fixture.host, ignore, NULL);
    assert_int_equal(rpc_bundles_listen(fixture.host, port_take_address(fixture.trunk_address),
                                        &fixture.trunk_server),
                     0);
    for (struct replica *replica = fixture.replicas; replica < fixture.replicas + 2; replica++) {
        replica->scope = scope_open("replica", ignore, NULL);
        (void)scope_enter(replica->scope);
        struct rpc_server_options options =
            rpc_server_options_default(port_take_address(replica->address));
        options.stream_send_bytes_max = QUEUE_BYTES;
        assert_int_equal(rpc_server_create(fixture.host, &options, &replica->server), 0);
        assert_int_equal(rpc_server_add_stream(replica->server, METHOD, &end_events, NULL), 0);
        rpc_server_allow_bundles(replica->server, METHOD);
        replica->guard.admit = deny;
        rpc_server_set_guard(replica->server, &replica->guard);
        assert_int_equal(rpc_server_start(replica->server), 0);
        (void)scope_enter(NULL);
    }
}

static int fixture_setup(void **)
{
    fixture_init(NULL, NULL);
    return 0;
}

static void end_deinit(struct end *end)
{
    assert_int_equal(gate_count(&end->closed), 1);
    assert_int_equal(end->fault_count, 0);
    rpc_stream_unref(end->stream);
    gate_deinit(&end->received);
    gate_deinit(&end->writable);
    gate_deinit(&end->finished);
    gate_deinit(&end->closed);
}

static int fixture_teardown(void **)
{
    for (size_t i = 0; i < fixture.pair_count; i++) {
        rpc_channel_destroy(fixture.pairs[i].channel);
    }
    rpc_destroy(fixture.client);
    for (size_t i = 0; i < 2; i++) {
        rpc_server_destroy(fixture.replicas[i].server);
        scope_close(fixture.replicas[i].scope);
    }
    rpc_server_destroy(fixture.trunk_server);
    rpc_destroy(fixture.host);
    for (size_t i = 0; i < fixture.pair_count; i++) {
        end_deinit(&fixture.pairs[i].client);
        end_deinit(&fixture.pairs[i].server);
    }
    gate_deinit(&fixture.opened);
    assert_int_equal(budget_total(budget_client_memory()), 0);
    return 0;
}

static void end_init(struct end *end, struct scope *scope)
{
    end->scope = scope;
    gate_init(&end->received);
    gate_init(&end->writable);
    gate_init(&end->finished);
    gate_init(&end->closed);
}

static struct pair *pair_open(void)
{
    struct pair *pair = &fixture.pairs[fixture.pair_count];
    const struct replica *replica = &fixture.replicas[fixture.pair_count % 2];
    end_init(&pair->client, NULL);
    end_init(&pair->server, replica->scope);
    fixture.pair_count += 0; /* publishes the ends to on_opened */
    assert_int_equal(rpc_channel_create(fixture.client, replica->address, &pair->channel), 0);
    assert_int_equal(rpc_stream_open(pair->channel, METHOD, &end_events, &pair->client, QUEUE_BYTES,
                                     &pair->client.stream),
                     0);
    rpc_stream_allow_bundles(pair->client.stream);
    gate_wait(&fixture.opened, fixture.pair_count + 1);
    fixture.pair_count++;
    return pair;
}

/* Sends the next message of `end`. */
static int try_send(struct end *end, size_t size)
{
    struct buf message = {};
    memset(buf_reserve(&message, size), 0, size);
    message.size = size;
    store_u64(message.data, end->sent_count++);
    int error = rpc_stream_send(end->stream, &message);
    end->sent_count -= error != 0;
    buf_deinit(&message);
    return error;
}

static void send_next(struct end *end, size_t size)
{
    assert_int_equal(try_send(end, size), 0);
}

static void exchange(struct pair *pair, int rounds)
{
    for (int i = 0; i < rounds; i++) {
        send_next(&pair->client, SMALL);
        gate_wait(&pair->server.received, pair->client.sent_count);
        send_next(&pair->server, SMALL);
        gate_wait(&pair->client.received, pair->server.sent_count);
    }
}

static bool is_attached(void *context)
{
    struct rpc_stream *stream = ((struct end *)context)->stream;
    pthread_mutex_lock(&stream->lock);
    bool has_marker = stream->lane != NULL && stream->lane->has_marker;
    pthread_mutex_unlock(&stream->lock);
    return has_marker;
}

/* Opens `count` more pairs, and waits until they have attached. */
static void attach_pairs(size_t count)
{
    size_t first = fixture.pair_count;
    for (size_t i = 0; i < count; i++) {
        exchange(pair_open(), 4);
    }
    for (size_t i = first; i < first + count; i++) {
        wait_for(is_attached, &fixture.pairs[i].client);
    }
}

static uint64_t counter(const char *name)
{
    struct buf text = {};
    metrics_text(&text);
    put_u8(&text, 0);
    const char *line = (const char *)text.data;
    do {
        line = strstr(line + 1, name);
        assert_non_null(line);
    } while (line[strlen(name) + 1] < '0' || line[strlen(name) + 1] > '9');
    uint64_t value = strtoull(line + strlen(name), NULL, 10);
    buf_deinit(&text);
    return value;
}

static void expect_closed(struct end *end, int error)
{
    gate_wait(&end->closed, 1);
    assert_int_equal(end->error, error);
}

#endif
