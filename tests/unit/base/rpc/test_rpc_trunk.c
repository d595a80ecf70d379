/* Who gets a trunk, who may attach, and what happens to a peer that breaks the protocol. */
#include "base/vfs/vfs.h"
#include "bundle_fixture.h"
#include "support/rpc/certificates.h"
#include "support/rpc/world.h"

#include <stdio.h>
#include <unistd.h>

static const struct rpc_tls node = {ca_pem, node_pem, node_key};
static const struct rpc_tls elsewhere = {ca_pem, elsewhere_pem, elsewhere_key};
static struct pair *const pairs = fixture.pairs;

static int setup_tls(void **)
{
    fixture_init(&node, NULL);
    return 0;
}

static bool has_trunks(void *count)
{
    pthread_mutex_lock(&fixture.trunk_server->lock);
    bool is_equal = fixture.trunk_server->stream_count == *(const uint32_t *)count;
    pthread_mutex_unlock(&fixture.trunk_server->lock);
    return is_equal;
}

static void wait_for_trunks(uint32_t count)
{
    wait_for(has_trunks, &count);
}

/* --- a client that writes its own records --- */

struct raw {
    struct rpc_channel *channel;
    struct rpc_stream *stream;
    uint64_t last_id;
    struct gate answers; /* ATTACHED and REFUSED */
    _Atomic uint64_t last_answer;
    atomic_bool is_paused;
    struct gate closed;
};

static bool raw_message(void *context, struct rpc_stream *, struct bytes bundle, struct blob *)
{
    struct raw *raw = context;
    struct reader reader = reader_of(bundle);
    while (reader_left(&reader) > 0) {
        uint64_t kind = get_varint(&reader) % (1U << RPC__RECORD_KIND_BITS);
        uint64_t value = get_varint(&reader);
        (void)get_bytes(&reader, kind == RPC__RECORD_MESSAGE ? value : 0);
        if (kind == RPC__RECORD_ATTACHED || kind == RPC__RECORD_REFUSED) {
            raw->last_answer = kind;
            gate_pass(&raw->answers);
        }
    }
    return !raw->is_paused;
}

static void raw_closed(void *context, struct rpc_stream *, int, const char *)
{
    gate_pass(&((struct raw *)context)->closed);
}

static void raw_open(struct raw *raw, struct rpc *rpc)
{
    static const struct rpc_stream_events events = {.message = raw_message, .closed = raw_closed};
    *raw = (struct raw){};
    gate_init(&raw->answers);
    gate_init(&raw->closed);
    assert_int_equal(rpc_channel_create(rpc, fixture.trunk_address, &raw->channel), 0);
    assert_int_equal(rpc_stream_open(raw->channel, RPC__TRUNK_METHOD, &events, raw,
                                     RPC_MESSAGE_BYTES_MAX, &raw->stream),
                     0);
}

static void raw_close(struct raw *raw)
{
    rpc_channel_destroy(raw->channel);
    gate_wait(&raw->closed, 1);
    rpc_stream_unref(raw->stream);
    gate_deinit(&raw->answers);
    gate_deinit(&raw->closed);
}

static void put_record(struct buf *bundle, enum rpc__record_kind kind, uint64_t id, uint64_t value)
{
    put_varint(bundle, (id << RPC__RECORD_KIND_BITS) | kind);
    put_varint(bundle, value);
}

static void put_message(struct buf *bundle, uint64_t number, size_t size)
{
    put_record(bundle, RPC__RECORD_MESSAGE, 1, size);
    uint8_t *data = memset(buf_reserve(bundle, size), 0, size);
    store_u64(data, number);
    bundle->size += size;
}

static bool raw_attach(struct raw *raw, const uint8_t *key)
{
    struct buf bundle = {};
    put_record(&bundle, RPC__RECORD_ATTACH, ++raw->last_id, RPC__LANE_KEY_BYTES);
    buf_append(&bundle, key, RPC__LANE_KEY_BYTES);
    assert_int_equal(rpc_stream_send(raw->stream, &bundle), 0);
    gate_wait(&raw->answers, raw->last_id);
    return raw->last_answer == RPC__RECORD_ATTACHED;
}

/* Opens a pair, which stays direct. Its server then has received one message. */
static const uint8_t *key_of_new_pair(void)
{
    struct pair *pair = pair_open();
    exchange(pair, 1);
    return pair->server.stream->lane->key;
}

static void test_key_attaches_once_and_a_wrong_one_never(void **)
{
    const uint8_t *key = key_of_new_pair();
    uint8_t wrong[RPC__LANE_KEY_BYTES];
    memcpy(wrong, key, sizeof(wrong));
    wrong[sizeof(wrong) - 1] ^= 1;
    struct raw raw;
    raw_open(&raw, fixture.client);
    assert_false(raw_attach(&raw, wrong));
    assert_true(raw_attach(&raw, key));
    assert_false(raw_attach(&raw, key));

    key = key_of_new_pair();
    rpc_stream_cancel(pairs[1].client.stream);
    gate_wait(&pairs[1].server.closed, 1);
    assert_false(raw_attach(&raw, key));
    raw_close(&raw);
}

static void test_trunk_with_another_certificate_is_refused(void **)
{
    const uint8_t *key = key_of_new_pair();
    struct rpc *other = rpc_with(&elsewhere, NULL);
    struct raw raw;
    raw_open(&raw, other);
    assert_false(raw_attach(&raw, key));
    raw_close(&raw);
    rpc_destroy(other);
    exchange(&pairs[0], 1);

    raw_open(&raw, fixture.client);
    assert_true(raw_attach(&raw, key));
    raw_close(&raw);
}

static void test_trunk_from_another_address_is_refused(void **)
{
    const uint8_t *key = key_of_new_pair();
    char *last_digit = strrchr(pairs[0].server.stream->peer, ':') - 1;
    struct raw raw;
    raw_open(&raw, fixture.client);
    *last_digit = '2';
    assert_false(raw_attach(&raw, key));
    *last_digit = '1';
    assert_true(raw_attach(&raw, key));
    raw_close(&raw);
}

enum fault {
    FAULT_TRUNCATED,
    FAULT_UNKNOWN_LANE,
    FAULT_LANE_REUSED,
    FAULT_SHORT_KEY,
    FAULT_SERVER_RECORD,
    FAULT_NO_MARKER,
    FAULT_MARKER_DECREASES,
    FAULT_AFTER_END,
    FAULT_LARGE_MESSAGE,
    FAULT_LARGE_BUNDLE,
    FAULT_CREDIT_INVENTED,
    FAULT_CREDIT_EXCEEDED,
    FAULT_COUNT,
};

static void put_fault(struct buf *bundle, enum fault fault)
{
    if (fault != FAULT_NO_MARKER) {
        put_record(bundle, fault == FAULT_AFTER_END ? RPC__RECORD_END : RPC__RECORD_DIRECT, 1, 1);
    }
    switch (fault) {
    case FAULT_TRUNCATED:
        put_record(bundle, RPC__RECORD_MESSAGE, 1, SMALL);
        break;
    case FAULT_UNKNOWN_LANE:
        put_record(bundle, RPC__RECORD_DIRECT, 2, 0);
        break;
    case FAULT_LANE_REUSED:
        put_record(bundle, RPC__RECORD_ATTACH, 1, RPC__LANE_KEY_BYTES);
        buf_append(bundle, (uint8_t[RPC__LANE_KEY_BYTES]){}, RPC__LANE_KEY_BYTES);
        break;
    case FAULT_SHORT_KEY:
        put_record(bundle, RPC__RECORD_ATTACH, 2, 0);
        break;
    case FAULT_SERVER_RECORD:
        put_record(bundle, RPC__RECORD_ATTACHED, 1, 0);
        break;
    case FAULT_MARKER_DECREASES:
        put_record(bundle, RPC__RECORD_DIRECT, 1, 0);
        break;
    case FAULT_NO_MARKER:
    case FAULT_AFTER_END:
        put_message(bundle, 1, SMALL);
        break;
    case FAULT_LARGE_MESSAGE:
        put_message(bundle, 1, RPC__BUNDLED_BYTES_MAX + 1);
        break;
    case FAULT_LARGE_BUNDLE:
        while (bundle->size <= RPC__BUNDLE_BYTES_MAX) {
            put_record(bundle, RPC__RECORD_CREDIT, 1, 0);
        }
        break;
    case FAULT_CREDIT_INVENTED:
        put_record(bundle, RPC__RECORD_CREDIT, 1, 1);
        break;
    case FAULT_CREDIT_EXCEEDED:
        put_record(bundle, RPC__RECORD_DIRECT, 1, 2); /* so that the messages wait */
        while (bundle->size <= RPC__LANE_CREDIT_BYTES) {
            put_message(bundle, 1, 8000);
        }
        break;
    case FAULT_COUNT:
        fail();
    }
}

static void test_malformed_bundle_cancels_the_trunk_and_its_streams(void **)
{
    for (enum fault fault = 0; fault < FAULT_COUNT; fault++) {
        fixture_init(NULL, NULL);
        struct raw raw;
        raw_open(&raw, fixture.client);
        assert_true(raw_attach(&raw, key_of_new_pair()));
        struct buf bundle = {};
        put_fault(&bundle, fault);
        assert_int_equal(rpc_stream_send(raw.stream, &bundle), 0);
        gate_wait(&raw.closed, 1);
        expect_closed(&pairs[0].client, ERR_UNAVAILABLE);
        expect_closed(&pairs[0].server, ERR_CANCELED);
        assert_int_equal(gate_count(&pairs[0].server.received), 1);
        raw_close(&raw);
        (void)fixture_teardown(NULL);
    }
}

/* --- bounds --- */

static void test_client_that_never_reads_the_answers_is_cancelled(void **)
{
    enum { RECORDS = 20000 };
    struct raw raw;
    raw_open(&raw, fixture.client);
    raw.is_paused = true;
    uint64_t deadline_ns = soon_ns();
    struct buf bundle = {};
    int error = 0;
    while (error != ERR_UNAVAILABLE) {
        for (int i = 0; i < RECORDS && error == 0; i++) {
            put_record(&bundle, RPC__RECORD_ATTACH, ++raw.last_id, RPC__LANE_KEY_BYTES);
            buf_append(&bundle, (uint8_t[RPC__LANE_KEY_BYTES]){}, RPC__LANE_KEY_BYTES);
        }
        error = rpc_stream_send(raw.stream, &bundle);
        assert_in_range(now_ns(), 0, deadline_ns);
    }
    buf_deinit(&bundle);
    raw_close(&raw);
}

static void test_messages_beyond_the_backlog_go_directly(void **)
{
    enum { BYTES = 8000, EACH = 10 };
    attach_pairs(PAIRS_MAX);
    struct rpc__trunk *trunk = pairs[0].server.stream->lane->trunk;
    rpc_bundle_begin();
    for (size_t i = 0; i < (size_t)PAIRS_MAX * EACH; i++) {
        send_next(&pairs[i % PAIRS_MAX].server, BYTES);
    }
    pthread_mutex_lock(&trunk->lock);
    size_t pending_bytes = trunk->pending.size;
    pthread_mutex_unlock(&trunk->lock);
    rpc_bundle_end();
    assert_in_range(pending_bytes, 0, 129 * 1024);
    for (size_t i = 0; i < PAIRS_MAX; i++) {
        gate_wait(&pairs[i].client.received, pairs[i].server.sent_count);
    }
}

/* --- when a client has a trunk --- */

static void test_trunk_needs_two_busy_streams_and_closes_when_unused(void **)
{
    exchange(pair_open(), 8);
    exchange(pair_open(), 3);
    exchange(&pairs[0], 8);
    assert_true(has_trunks(&(uint32_t){0}));

    exchange(&pairs[1], 1);
    wait_for(is_attached, &pairs[0].client);
    wait_for(is_attached, &pairs[1].client);
    attach_pairs(1);
    assert_true(has_trunks(&(uint32_t){1}));

    struct rpc__trunk *trunk = pairs[0].client.stream->lane->trunk;
    pthread_mutex_lock(&trunk->lock);
    trunk->idle_ns = NS_PER_MS;
    pthread_mutex_unlock(&trunk->lock);
    for (size_t i = 0; i < 3; i++) {
        exchange(&pairs[i], 1);
        rpc_stream_cancel(pairs[i].client.stream);
    }
    wait_for_trunks(0);
}

static void test_streams_to_a_host_name_attach(void **)
{
    for (struct replica *replica = fixture.replicas; replica < fixture.replicas + 2; replica++) {
        (void)snprintf(replica->address, sizeof(replica->address), "localhost:%u",
                       (unsigned)rpc_server_port(replica->server));
    }
    attach_pairs(2);
    assert_string_equal(pairs[0].client.stream->lane->trunk->stream->channel->tls_name,
                        "localhost");
}

static void test_server_closes_an_unused_trunk(void **)
{
    fixture.host->trunk_idle_ns = NS_PER_MS;
    struct raw raw;
    raw_open(&raw, fixture.client);
    gate_wait(&raw.closed, 1);
    raw_close(&raw);
}

static int greet_as_another_process(void *, struct rpc_stream *stream)
{
    struct buf bundle = {};
    put_record(&bundle, RPC__RECORD_HELLO, 0, 0);
    return rpc_stream_send(stream, &bundle);
}

static bool count_message(void *context, struct rpc_stream *, struct bytes, struct blob *)
{
    gate_pass(&((struct raw *)context)->answers);
    return true;
}

static void test_streams_stay_direct_while_the_port_is_closed_or_wrong(void **)
{
    rpc_server_destroy(fixture.trunk_server);
    exchange(pair_open(), 20);
    exchange(pair_open(), 20);

    static const struct rpc_stream_events events = {
        .opened = greet_as_another_process, .message = count_message, .closed = raw_closed};
    static struct raw wrong;
    gate_init(&wrong.answers);
    gate_init(&wrong.closed);
    const struct rpc_server_options options = rpc_server_options_default(fixture.trunk_address);
    assert_int_equal(rpc_server_create(fixture.host, &options, &fixture.trunk_server), 0);
    assert_int_equal(
        rpc_server_add_stream(fixture.trunk_server, RPC__TRUNK_METHOD, &events, &wrong), 0);
    assert_int_equal(rpc_server_start(fixture.trunk_server), 0);
    gate_wait(&wrong.closed, 1);
    assert_int_equal(gate_count(&wrong.answers), 0); /* it has seen no key */
    exchange(&pairs[0], 1);
    exchange(&pairs[1], 1);
}

/* As if the stream had reached a server with another certificate than the trunk's. */
static void alter_certificate(struct end *end)
{
    char *dash = (memchr)(rpc__stream_certificate(end->stream), '-', 1); /* drops `const` */
    *dash = '?';
    end->on_message = NULL;
}

static bool has_sent_bundles(void *count)
{
    return counter("rpc_bundles_sent_total") >= *(const uint64_t *)count;
}

static void test_client_refuses_a_trunk_to_another_certificate(void **)
{
    uint64_t two_greetings = counter("rpc_bundles_sent_total") + 2;
    for (int i = 0; i < 2; i++) {
        struct pair *pair = pair_open();
        pair->client.on_message = alter_certificate;
        exchange(pair, 4);
    }
    wait_for(has_sent_bundles, &two_greetings);
    exchange(&pairs[0], 1);
    assert_null(pairs[0].client.stream->lane->trunk);
    assert_null(pairs[1].client.stream->lane->trunk);
}

static void test_plaintext_stream_of_a_process_with_tls_never_attaches(void **)
{
    rpc_destroy(fixture.client);
    fixture.client = rpc_with(&node, NULL);
    rpc_plaintext_allow(fixture.client);
    const char *address = fixture.replicas[0].address;
    enum rpc_protocol protocol = RPC_PROTOCOL_UNKNOWN;
    rpc_plaintext_probe(fixture.client, &address, 1, WORLD_WAIT_S * NS_PER_S, &protocol);
    assert_int_equal(protocol, RPC_PROTOCOL_PLAINTEXT);
    exchange(pair_open(), 8);
    assert_false(pairs[0].client.stream->wants_bundles);
    assert_null(pairs[0].client.stream->lane);
}

static bool is_renewed(void *stream)
{
    return rpc_stream_has_old_certificate(stream);
}

static void test_streams_after_a_renewal_get_a_new_trunk(void **)
{
    static const char *const names[] = {"ca", "certificate", "key"};
    const char *const texts[] = {ca_pem, elsewhere_pem, elsewhere_key};
    char directory[] = "/tmp/shardkv-trunk-XXXXXX";
    assert_non_null(mkdtemp(directory));
    char paths[3][64];
    for (size_t i = 0; i < 3; i++) {
        (void)snprintf(paths[i], sizeof(paths[i]), "%s/%s", directory, names[i]);
    }
    fixture_init(&node, &(struct rpc_tls_files){paths[0], paths[1], paths[2]});
    attach_pairs(2);
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(
            vfs_write_atomic(vfs_system(), directory, names[i], bytes_of_string(texts[i])), 0);
    }
    rpc_reload_tls(fixture.client);
    wait_for(is_renewed, pairs[0].client.stream);
    attach_pairs(2);
    wait_for_trunks(2);
    for (size_t i = 0; i < 4; i++) {
        exchange(&pairs[i], 1);
    }
    (void)fixture_teardown(NULL);
    for (size_t i = 0; i < 3; i++) {
        assert_int_equal(unlink(paths[i]), 0);
    }
    assert_int_equal(rmdir(directory), 0);
}

int main(void)
{
#define TEST(name)     cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)
#define TLS_TEST(name) cmocka_unit_test_setup_teardown(name, setup_tls, fixture_teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_key_attaches_once_and_a_wrong_one_never),
        TLS_TEST(test_trunk_with_another_certificate_is_refused),
        TEST(test_trunk_from_another_address_is_refused),
        cmocka_unit_test(test_malformed_bundle_cancels_the_trunk_and_its_streams),
        TEST(test_client_that_never_reads_the_answers_is_cancelled),
        TEST(test_messages_beyond_the_backlog_go_directly),
        TEST(test_trunk_needs_two_busy_streams_and_closes_when_unused),
        TLS_TEST(test_streams_to_a_host_name_attach),
        TEST(test_server_closes_an_unused_trunk),
        TEST(test_streams_stay_direct_while_the_port_is_closed_or_wrong),
        TLS_TEST(test_client_refuses_a_trunk_to_another_certificate),
        TEST(test_plaintext_stream_of_a_process_with_tls_never_attaches),
        cmocka_unit_test(test_streams_after_a_renewal_get_a_new_trunk),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
