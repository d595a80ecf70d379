/* A process with TLS calls a server without it. */
#include "base/rpc/plaintext.h"
#include "support/rpc/certificates.h"
#include "support/rpc/world.h"

static const struct rpc_tls node = {ca_pem, node_pem, node_key};

static struct {
    struct world plain;
    struct world secure;
    struct rpc *rpc;             /* with TLS */
    struct rpc_channel *channel; /* from `rpc` to the plaintext server */
    struct gate opened;
} fixture;

static int on_opened(void *context, struct rpc_stream *stream)
{
    (void)context;
    (void)stream;
    gate_pass(&fixture.opened);
    return 0;
}

static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    (void)context;
    (void)stream;
    (void)message;
    (void)owner;
    return true;
}

static void on_closed(void *outcome, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    if (outcome != NULL) {
        outcome_done(outcome, &(struct rpc_result){.error = error, .text = text});
    }
}

static const struct rpc_stream_events events = {
    .opened = on_opened, .message = on_message, .closed = on_closed};

static void start(struct world *world, const struct rpc_tls *tls)
{
    world_init(world, 1, tls);
    world_server(world);
    assert_int_equal(rpc_server_add_unary(world->server, "/t.T/Echo", handle_echo, NULL), 0);
    assert_int_equal(rpc_server_add_stream(world->server, "/t.T/Stream", &events, NULL), 0);
    world_start(world);
}

static int setup(void **state)
{
    (void)state;
    gate_init(&fixture.opened);
    start(&fixture.plain, NULL);
    start(&fixture.secure, &node);
    fixture.rpc = fixture.secure.client_rpc;
    return rpc_channel_create(fixture.rpc, fixture.plain.address, &fixture.channel);
}

static int teardown(void **state)
{
    (void)state;
    rpc_channel_destroy(fixture.channel);
    world_deinit(&fixture.secure);
    world_deinit(&fixture.plain);
    gate_deinit(&fixture.opened);
    return 0;
}

static bool call_succeeds(void *channel)
{
    struct buf reply = {0};
    int error = call_text(channel, "/t.T/Echo", "hello", &reply, NULL, 0);
    buf_deinit(&reply);
    return error == 0;
}

static void assert_no_fallback(void)
{
    for (int i = 0; i < 4; i++) {
        assert_false(call_succeeds(fixture.channel));
    }
}

static void test_channel_only_while_allowed_uses_plaintext(void **state)
{
    (void)state;
    assert_no_fallback();
    rpc_plaintext_allow(fixture.rpc);
    wait_for(call_succeeds, fixture.channel);
    assert_true(call_succeeds(fixture.secure.channel));

    struct outcome end;
    struct rpc_stream *stream = NULL;
    outcome_init(&end);
    assert_int_equal(rpc_stream_open(fixture.channel, "/t.T/Stream", &events, &end, 1024, &stream),
                     0);
    gate_wait(&fixture.opened, 1);
    rpc_plaintext_forbid(fixture.rpc);
    gate_wait(&end.done, 1);
    assert_int_equal(end.error, ERR_UNAVAILABLE);
    assert_no_fallback();
    rpc_stream_unref(stream);
    outcome_deinit(&end);
}

static void test_probe_while_forbidden_finds_protocols_and_allows_nothing(void **state)
{
    (void)state;
    char unused[64];
    address_unused(unused);
    const char *addresses[] = {fixture.plain.address, fixture.secure.address, unused, "invalid"};
    enum rpc_protocol found[4];
    rpc_plaintext_probe(fixture.rpc, addresses, 4, WORLD_WAIT_S * NS_PER_S, found);
    assert_int_equal(found[0], RPC_PROTOCOL_PLAINTEXT);
    assert_int_equal(found[1], RPC_PROTOCOL_TLS);
    assert_int_equal(found[2], RPC_PROTOCOL_UNKNOWN);
    assert_int_equal(found[3], RPC_PROTOCOL_UNKNOWN);
    assert_no_fallback();
    assert_true(rpc_server_accepts_plaintext(fixture.plain.server));
    assert_false(rpc_server_accepts_plaintext(fixture.secure.server));
    rpc_plaintext_allow(fixture.rpc);
    assert_true(call_succeeds(fixture.channel));
}

static void test_plaintext_is_allowed_while_allows_exceed_forbids(void **state)
{
    (void)state;
    struct rpc *rpc = fixture.secure.server_rpc;
    rpc_plaintext_forbid(rpc);
    rpc_plaintext_allow(rpc);
    assert_true(rpc_server_accepts_plaintext(fixture.secure.server));
    rpc_plaintext_allow(rpc);
    rpc_plaintext_forbid(rpc);
    assert_true(rpc_server_accepts_plaintext(fixture.secure.server));
    rpc_server_refuse_plaintext(fixture.secure.server, true);
    assert_false(rpc_server_accepts_plaintext(fixture.secure.server));
    rpc_server_refuse_plaintext(fixture.secure.server, false);
    assert_true(rpc_server_accepts_plaintext(fixture.secure.server));
    rpc_plaintext_forbid(rpc);
    assert_false(rpc_server_accepts_plaintext(fixture.secure.server));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_plaintext_is_allowed_while_allows_exceed_forbids,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(test_channel_only_while_allowed_uses_plaintext, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            test_probe_while_forbidden_finds_protocols_and_allows_nothing, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
