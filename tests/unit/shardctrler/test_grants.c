/* Controller/Grants, over fake streams and a fake clock. */
#include "support/base_test.h"

#include "base/clock.h"
#include "base/limits/budget.h"
#include "proto/messages/messages.h"
#include "shardctrler/handlers/grants.h"

struct rpc_stream {
    uint64_t account;
    void *user;
    bool has_note;
    char state; /* since its last request: '-', 'g' granted at once, 'w' after a wait, 'x' ended */
};

enum { STREAMS = 6 };
static struct rpc_stream streams[STREAMS]; /* three of one user, another user, two addresses */
static struct grants *grants;
static uint64_t now_ns;

static uint64_t read_clock(void *context)
{
    (void)context;
    return now_ns;
}

#define WRAP(type, name, ...)                                                                      \
    type __wrap_##name(__VA_ARGS__);                                                               \
    type __wrap_##name(__VA_ARGS__)

WRAP(const struct clock *, clock_system, void)
{
    static const struct clock clock = {read_clock, read_clock, NULL};
    return &clock;
}

WRAP(uint64_t, rpc_stream_account, const struct rpc_stream *stream)
{
    return stream->account;
}

WRAP(const struct rpc_caller *, rpc_stream_caller, struct rpc_stream *stream)
{
    return (const void *)stream;
}

WRAP(uint64_t, auth_account, struct auth *auth, const struct rpc_caller *caller)
{
    (void)auth;
    return ((const struct rpc_stream *)(const void *)caller)->account;
}

WRAP(void, rpc_stream_set_user, struct rpc_stream *stream, void *user)
{
    stream->user = user;
}

WRAP(void *, rpc_stream_user, const struct rpc_stream *stream)
{
    return stream->user;
}

WRAP(void, rpc_stream_rest, const struct rpc_stream *stream)
{
    assert_int_equal(stream->state, '-');
}

WRAP(void, rpc_stream_finish, struct rpc_stream *stream)
{
    stream->state = 'x';
}

WRAP(int, rpc_stream_send, struct rpc_stream *stream, struct buf *message)
{
    struct msg_grant_response response;
    assert_int_equal(msg_grant_response_decode(buf_view(message), &response), 0);
    assert_int_equal(stream->state, '-');
    stream->has_note = response.note.size > 0;
    stream->state = response.waited ? 'w' : 'g';
    return 0;
}

static int set_up(void **state)
{
    (void)state;
    grants = grants_create(NULL);
    grants_set_leading(grants, true);
    for (size_t i = 0; i < STREAMS; i++) {
        struct bytes name = bytes_of(&"aaabcd"[i], 1);
        streams[i] = (struct rpc_stream){i < 4 ? account_of_user(name) : account_of_address(name),
                                         NULL, false, '-'};
        assert_int_equal(grants_events.opened(grants, &streams[i]), 0);
    }
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    for (size_t i = 0; i < STREAMS; i++) {
        grants_events.closed(grants, &streams[i], 0, "");
    }
    grants_destroy(grants);
    return budget_total(budget_client_memory()) != 0;
}

/* Each letter is a name. Returns the states of all streams. */
static const char *ask(size_t index, const char *names)
{
    static char states[STREAMS + 1];
    struct buf message = {0};
    for (; *names != '\0'; names++) { /* protobuf concatenates repeated fields */
        msg_grant_request_encode(&(struct msg_grant_request){.name_count = 1,
                                                             .names = {(uint8_t)*names},
                                                             .note = bytes_of("n", 1)},
                                 &message);
    }
    streams[index].state = '-';
    grants_events.message(grants, &streams[index], buf_view(&message), NULL);
    buf_deinit(&message);
    for (size_t i = 0; i < STREAMS; i++) {
        states[i] = streams[i].state;
    }
    return states;
}

static void test_overlapping_requests_are_granted_in_order(void **state)
{
    (void)state;
    assert_string_equal(ask(0, "aa"), "g-----");
    assert_string_equal(ask(1, "ba"), "g-----");
    assert_string_equal(ask(2, "b"), "g-----");
    assert_string_equal(ask(0, "a"), "-w----");
    assert_string_equal(ask(1, ""), "w-w---");
}

static void test_only_users_have_names_of_their_own(void **state)
{
    (void)state;
    assert_string_equal(ask(0, "a"), "g-----");
    assert_string_equal(ask(3, "a"), "g--g--");
    assert_string_equal(ask(4, "a"), "g--gg-");
    assert_string_equal(ask(5, "a"), "g--gg-");
}

static void test_note_stays_with_its_user_when_authorization_starts(void **state)
{
    (void)state;
    assert_string_equal(ask(4, "a"), "----g-");
    assert_string_equal(ask(5, "a"), "----g-");
    assert_string_equal(ask(4, "a"), "-----w");
    assert_true(streams[5].has_note);
    streams[5].account = streams[0].account;
    assert_string_equal(ask(5, "a"), "----wg");
    assert_false(streams[4].has_note);
}

static void test_expired_grant_passes_to_the_next(void **state)
{
    (void)state;
    assert_string_equal(ask(0, "ab"), "g-----");
    now_ns += GRANT_LEASE_MS * NS_PER_MS;
    assert_string_equal(ask(1, "a"), "g-----");
    now_ns++;
    assert_string_equal(ask(2, "ab"), "gw----");
    assert_string_equal(ask(0, ""), "-w----");
}

static void test_too_many_names_or_a_follower_end_the_stream(void **state)
{
    (void)state;
    assert_string_equal(ask(0, "abcdefghijklmnop"), "g-----");
    assert_string_equal(ask(1, "p"), "g-----");
    assert_string_equal(ask(0, "abcdefghijklmnopq"), "xw----");
    grants_set_leading(grants, false);
    assert_string_equal(ask(1, "p"), "xx----");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_overlapping_requests_are_granted_in_order),
        TEST(test_only_users_have_names_of_their_own),
        TEST(test_note_stays_with_its_user_when_authorization_starts),
        TEST(test_expired_grant_passes_to_the_next),
        TEST(test_too_many_names_or_a_follower_end_the_stream),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
