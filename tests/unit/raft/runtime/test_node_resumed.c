/* A leader in the state that a resume from a memory snapshot leaves: a follower has an entry that the
 * leader has forgotten, the leader has another one at that position, and all connections are new. */
#include "proto/messages/messages.h"
#include "unit/raft/runtime/node_fixture.h"

#include <stdatomic.h>
#include <string.h>

static const char APPENDED[] = "after the resume";
static _Atomic uint64_t intact_id; /* of the follower that gets the forgotten entry; 0: none */
static atomic_bool is_replaced;
static atomic_bool is_answered;

/* Adding the CRC's polynomial to the value keeps the message's checksum valid. */
static void replace_entry(void *context, uint64_t peer, struct buf *frame)
{
    static const uint8_t CRC32C_POLYNOMIAL[] = {0xf1, 0x76, 0xec, 0x05, 0x01};
    (void)context;
    uint8_t *value = memmem(frame->data, frame->size, APPENDED, strlen(APPENDED));
    for (size_t i = 0; value != NULL && peer == intact_id && i < sizeof(CRC32C_POLYNOMIAL); i++) {
        value[i] ^= CRC32C_POLYNOMIAL[i];
        is_replaced = true;
    }
}

/* The leader must not hear that the follower has stored the entry. */
static bool drop_acknowledgment(void *, const struct msg_frame *frame, struct bytes)
{
    return !is_replaced || frame->from != intact_id;
}

static void note_answer(void *context, int error, struct raft_position position,
                        struct bytes result)
{
    (void)context;
    (void)error;
    (void)position;
    (void)result;
    is_answered = true;
}

static struct raft_status status_of(struct server *server)
{
    struct node_status status;
    node_status(server->node, &status);
    return status.raft;
}

static void propose_appended(struct node *leader)
{
    const struct kv_command command = {
        .kind = KV_PUT, .key = bytes_of_string("key"), .value = bytes_of_string(APPENDED)};
    struct buf bytes = {0};
    kv_command_encode(&command, &bytes);
    struct blob *blob = blob_take_buf(&bytes);
    is_answered = false;
    if (node_propose(leader, blob_view(blob), blob, note_answer, NULL) != 0) {
        is_answered = true;
    }
    blob_unref(blob);
}

static void assert_replicas_agree(struct fixture *fixture)
{
    uint64_t index = put(fixture, "barrier", "");
    struct buf values[MEMBERS] = {{0}};
    for (uint32_t i = 0; i < MEMBERS; i++) {
        wait_applied(fixture, i, index);
        (void)kv_machine_get(&fixture->servers[i].sm, bytes_of_string("key"), &values[i]);
        buf_append(&values[i], "", 1);
        assert_string_not_equal((const char *)values[i].data, APPENDED);
        assert_string_equal((const char *)values[i].data, (const char *)values[0].data);
    }
    for (uint32_t i = 0; i < MEMBERS; i++) {
        buf_deinit(&values[i]);
    }
}

static void test_resumed_leader_reaches_a_lagging_follower_first(void **state)
{
    struct fixture *fixture = *state;
    fixture->hooks =
        (struct node_frame_hooks){.sending = replace_entry, .received = drop_acknowledgment};
    start_members(fixture);
    uint64_t index = put(fixture, "key", "first");
    for (uint32_t i = 0; i < MEMBERS; i++) {
        wait_applied(fixture, i, index);
    }
    uint32_t lagging = (wait_leader(fixture) + 1) % MEMBERS;
    server_stop(fixture, lagging);
    uint64_t end_ns = now_ns() + LIMIT_NS;
    uint64_t last_index = 0;
    uint32_t leader = 0;
    uint32_t intact = 0;
    do { /* an election may intervene */
        last_index = put(fixture, "key", "second");
        leader = wait_leader(fixture);
        intact = MEMBERS - leader - lagging;
        intact_id = intact + 1;
        propose_appended(fixture->servers[leader].node);
        while (!is_replaced && !is_answered && now_ns() < end_ns) {
            nap();
        }
    } while (!is_replaced && now_ns() < end_ns);
    while (status_of(&fixture->servers[intact]).durable <= last_index && now_ns() < end_ns) {
        nap();
    }
    assert_true(status_of(&fixture->servers[intact]).durable > last_index);
    server_stop(fixture, intact);

    /* The leader either discards its entry, or commits it. */
    server_start(fixture, lagging);
    struct raft_status status = status_of(&fixture->servers[leader]);
    while (status.last.index > last_index && status.commit <= last_index && now_ns() < end_ns) {
        nap();
        status = status_of(&fixture->servers[leader]);
    }
    intact_id = 0;
    server_start(fixture, intact);
    assert_replicas_agree(fixture);
}

static _Atomic uint64_t addition_index = UINT64_MAX;

/* The new voter gets commands but no later membership, and its acknowledgments are lost. */
static bool drop_after_addition(void *, const struct msg_frame *frame, struct bytes)
{
    return addition_index == UINT64_MAX ||
           (frame->from == 1 && frame->members_index <= addition_index);
}

/* The new voter cannot campaign before the membership names its disk. If the leader discarded an
 * entry that this voter has, neither could win. */
static void test_leader_keeps_its_entries_until_the_second_voter_is_identified(void **state)
{
    struct fixture *fixture = *state;
    struct server *leader = &fixture->servers[0];
    fixture->hooks = (struct node_frame_hooks){.received = drop_after_addition};
    server_start(fixture, MEMBERS);
    char why[512] = "";
    struct node_options options = options_of(fixture, 0);
    options.member_count = 1;
    options.election_ticks = 100; /* it identifies members every 50 ticks */
    assert_int_equal(node_up(fixture, 0, &options, why, sizeof(why)), 0);
    uint64_t index = put(fixture, "key", "first");
    const struct raft_change change = {
        .kind = RAFT_ADD_VOTER, .id = NODES, .address = fixture->servers[MEMBERS].address};
    struct call call;
    call_init(&call);
    assert_int_equal(node_change_member(leader->node, &change, change_done, &call), 0);
    call_wait(&call);
    call_deinit(&call);
    wait_applied(fixture, 0, index + 1);

    addition_index = index + 1;
    propose_appended(leader->node);
    uint64_t end_ns = now_ns() + LIMIT_NS;
    while (node_is_leader(leader->node) && now_ns() < end_ns) {
        nap();
    }
    server_stop(fixture, MEMBERS);
    addition_index = UINT64_MAX;
    server_start(fixture, MEMBERS);
    wait_applied(fixture, MEMBERS, put(fixture, "key", "second"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        NODE_TEST(test_resumed_leader_reaches_a_lagging_follower_first),
        NODE_TEST(test_leader_keeps_its_entries_until_the_second_voter_is_identified),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
