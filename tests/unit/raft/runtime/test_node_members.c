/* Real nodes in one process, and who is one of them: members that are added, directories and
 * clusters that are another's, a member that comes back without its disk, the administrator's calls
 * over rpc. */
#include "support/keywords.h"
#include "unit/raft/runtime/node_fixture.h"

#include "base/log.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

static void add_fourth_server_as_voter(struct fixture *fixture, uint32_t member_count)
{
    put(fixture, "a", "1");
    server_start(fixture, 3);
    struct raft_change change = {
        .kind = RAFT_ADD_VOTER, .id = 4, .address = fixture->servers[3].address};
    struct call call;
    int error = ERR_BUSY;
    bool unknown = false;
    for (int tries = 0; error != 0 && tries < 100; tries++) {
        call_init(&call);
        assert_int_equal(node_change_member(fixture->servers[wait_leader(fixture)].node, &change,
                                            change_done, &call),
                         0);
        call_wait(&call);
        /* a leader that was lost on a busy machine may have added it all the same */
        error = unknown && call.error == ERR_MEMBERSHIP_BAD ? 0 : call.error;
        unknown = unknown || err_outcome(error) == OUTCOME_UNKNOWN;
        call_deinit(&call);
    }
    assert_int_equal(error, 0);
    wait_applied(fixture, 3, put(fixture, "b", "2"));
    struct buf value;
    buf_init(&value);
    assert_true(kv_machine_get(&fixture->servers[3].sm, bytes_of_string("b"), &value));
    buf_deinit(&value);
    struct msg_status_response *response = mem_calloc(1, sizeof(*response));
    uint64_t end_ns = now_ns() + LIMIT_NS;
    do { /* it is a member like any other, and on a busy machine may stand for election */
        node_fill_status(fixture->servers[3].node, response);
    } while (strcmp(response->role, "follower") != 0 && now_ns() < end_ns);
    assert_string_equal(response->role, "follower");
    assert_int_equal(response->member_count, member_count);
    assert_int_equal(response->replica_id, 4);
    free(response);
}

static void test_node_new_member_waits_is_added_and_follows(void **state)
{
    start_members(*state);
    add_fourth_server_as_voter(*state, 4);
}

/* The leader has no earlier stream that could prove the first one from its new peer. */
static void test_node_only_voter_adds_a_second(void **state)
{
    struct fixture *fixture = *state;
    char why[512] = "";
    struct node_options options = options_of(fixture, 0);
    options.member_count = 1;
    options.election_ticks = 1000; /* so that a busy machine does not make it step down */
    assert_int_equal(node_up(fixture, 0, &options, why, sizeof(why)), 0);
    add_fourth_server_as_voter(fixture, 2);
    struct node_status status;
    node_status(fixture->servers[0].node, &status);
    assert_int_equal(status.raft.term, 1);
}

static void set_address(struct fixture *fixture, uint32_t i, const char *address)
{
    struct raft_change change = {.kind = RAFT_READDRESS, .id = i + 1, .address = address};
    uint64_t end_ns = now_ns() + LIMIT_NS;
    int error = ERR_BUSY;
    while (error != 0 && now_ns() < end_ns) {
        struct node *leader = fixture->servers[wait_leader(fixture)].node;
        struct node_status status;
        struct call call;
        call_init(&call);
        assert_int_equal(node_change_member(leader, &change, change_done, &call), 0);
        call_wait(&call);
        node_status(leader, &status);
        /* An earlier attempt may have succeeded, including one of announce_address. */
        bool is_set =
            strcmp(raft_membership_find(&status.raft.membership, i + 1)->address, address) == 0;
        error = is_set && call.error == ERR_MEMBERSHIP_BAD ? 0 : call.error;
        call_deinit(&call);
    }
    assert_int_equal(error, 0);
}

static void wait_address(struct fixture *fixture, uint32_t at, uint32_t i, const char *address)
{
    uint64_t end_ns = now_ns() + LIMIT_NS;
    struct node_status status;
    const struct raft_member *member;
    do {
        nap();
        node_status(fixture->servers[at].node, &status);
        member = raft_membership_find(&status.raft.membership, i + 1);
    } while (strcmp(member->address, address) != 0 && now_ns() < end_ns);
    assert_string_equal(member->address, address);
}

/* Server i is down, and comes back with its data at the address that was the fourth's. All --peers
 * keep its former address. */
static void move_house(struct fixture *fixture, uint32_t i)
{
    char former[64];
    fixture->members[i].address = fixture->servers[NODES - 1].address;
    struct server *moved = &fixture->servers[i];
    struct server *fourth = &fixture->servers[NODES - 1];
    memcpy(former, moved->address, sizeof(former));
    memcpy(moved->address, fourth->address, sizeof(former));
    memcpy(fourth->address, former, sizeof(former));
    server_start(fixture, i);
}

/* A group without a leader refuses the change, and then looks for the member at the new address. */
static void announce_address(struct fixture *fixture, uint32_t at, uint32_t i)
{
    struct raft_change change = {
        .kind = RAFT_READDRESS, .id = i + 1, .address = fixture->servers[i].address};
    uint64_t end_ns = now_ns() + LIMIT_NS;
    while (find_leader(fixture) >= 0 && now_ns() < end_ns) {
        nap();
    }
    while (find_leader(fixture) < 0 && now_ns() < end_ns) {
        struct call call;
        call_init(&call);
        assert_int_equal(node_change_member(fixture->servers[at].node, &change, change_done, &call),
                         0);
        call_wait(&call);
        call_deinit(&call);
        nap();
    }
}

/* It could be a copy, so it counts only once an operator gives its address. Then a group that lacks
 * another member can still agree on that address. */
static void test_node_that_has_moved_counts_once_its_address_is_given(void **state)
{
    struct fixture *fixture = *state;
    start_members(fixture);
    uint64_t applied = put(fixture, "a", "1");
    uint32_t leader = wait_leader(fixture);
    uint32_t moved = (leader + 1) % MEMBERS;
    uint32_t other = (leader + 2) % MEMBERS;
    wait_applied(fixture, moved, applied);
    server_stop(fixture, moved);
    move_house(fixture, moved);
    put(fixture, "b", "2");
    server_stop(fixture, other);
    announce_address(fixture, leader, moved);
    for (uint32_t i = 0; i < 20; i++) {
        applied = put(fixture, "c", "3");
    }
    wait_applied(fixture, moved, applied);
    const char *address = fixture->servers[moved].address;
    set_address(fixture, moved, address);
    wait_address(fixture, leader, moved, address);
    wait_address(fixture, moved, moved, address);
    server_stop(fixture, leader);
    server_start(fixture, other); /* it has missed the change, and the moved one needs its vote */
    wait_address(fixture, other, moved, address);
    put(fixture, "d", "4");
    assert_value(fixture, "b", "2");
}

/* A server of another cluster, which is of no use to anybody, took over the former address. */
static void test_node_that_has_moved_is_not_looked_for_at_a_strangers(void **state)
{
    struct fixture *fixture = *state;
    start_members(fixture);
    uint64_t applied = put(fixture, "a", "1");
    uint32_t leader = wait_leader(fixture);
    uint32_t moved = (leader + 1) % MEMBERS;
    uint32_t other = (leader + 2) % MEMBERS;
    wait_applied(fixture, moved, applied);
    server_stop(fixture, moved);
    move_house(fixture, moved);
    char why[512] = "";
    struct node_options options = options_of(fixture, NODES - 1);
    options.cluster_id = 78;
    assert_int_equal(node_up(fixture, NODES - 1, &options, why, sizeof(why)), 0);
    server_stop(fixture, other);
    announce_address(fixture, leader, moved);
    wait_applied(fixture, moved, put(fixture, "b", "2"));
    /* And a slip that names the stranger does no harm. */
    set_address(fixture, moved, "127.0.0.1:1");
    set_address(fixture, moved, fixture->servers[NODES - 1].address);
    wait_applied(fixture, moved, put(fixture, "c", "3"));
    set_address(fixture, moved, fixture->servers[moved].address);
    wait_applied(fixture, moved, put(fixture, "d", "4"));
}

static atomic_bool has_got_ticket;

/* Whether replica 1 gets a ticket from a leader that has registered a dead address for it. */
static bool note_ticket(void *context, const struct msg_frame *frame, struct bytes)
{
    const _Atomic uint64_t *change_index = context;
    if (frame->to == 1 && frame->ticket != 0 && frame->members_index >= *change_index) {
        has_got_ticket = true;
    }
    return true;
}

/* The leader finds its only follower at the address in --peers. No other peer can prove that stream. */
static void test_node_leader_survives_a_dead_address_for_its_only_follower(void **state)
{
    static _Atomic uint64_t change_index = UINT64_MAX;
    struct fixture *fixture = *state;
    fixture->hooks = (struct node_frame_hooks){.context = &change_index, .received = note_ticket};
    server_start(fixture, 0);
    server_start(fixture, 1);
    char why[512] = "";
    struct node_options options = options_of(fixture, 2);
    options.election_ticks = 1000; /* so that a busy machine does not make it step down */
    assert_int_equal(node_up(fixture, 2, &options, why, sizeof(why)), 0);
    struct node *leader = fixture->servers[2].node;
    uint64_t first = put(fixture, "a", "1");
    wait_applied(fixture, 0, first);
    wait_applied(fixture, 2, first);
    server_stop(fixture, 1); /* or the other two could elect a leader after the transfer */
    uint64_t end_ns = now_ns() + LIMIT_NS;
    while (!node_is_leader(leader) && now_ns() < end_ns) {
        struct call call;
        call_init(&call);
        wait_applied(fixture, 2, put(fixture, "a", "1"));
        assert_int_equal(
            node_transfer(fixture->servers[wait_leader(fixture)].node, 3, change_done, &call), 0);
        call_wait(&call);
        call_deinit(&call);
    }
    uint64_t applied = put(fixture, "b", "2");
    wait_applied(fixture, 0, applied);
    wait_applied(fixture, 2, applied);
    struct node_status before;
    node_status(leader, &before);
    assert_int_equal(before.raft.state, RAFT_LEADER);

    change_index = applied + 1;
    set_address(fixture, 0, fixture->servers[NODES - 1].address);
    end_ns = now_ns() + LIMIT_NS;
    while (!has_got_ticket && now_ns() < end_ns) {
        nap();
    }
    assert_true(has_got_ticket);
    wait_applied(fixture, 0, put(fixture, "c", "3"));
    struct node_status after;
    node_status(leader, &after);
    assert_int_equal(after.raft.term, before.raft.term);
    server_stop(fixture, 2); /* while it has a successor, or it would wait for one */
}

/* Nobody is where the group's log has them, and each finds another one there. What they are started with
 * says where they are. */
static void test_node_group_that_moves_as_a_whole_finds_itself(void **state)
{
    struct fixture *fixture = *state;
    char first[64];
    start_members(fixture);
    put(fixture, "a", "1");
    for (uint32_t i = 0; i < MEMBERS; i++) {
        server_stop(fixture, i);
    }
    memcpy(first, fixture->servers[0].address, sizeof(first));
    for (uint32_t i = 0; i + 1 < MEMBERS; i++) {
        memcpy(fixture->servers[i].address, fixture->servers[i + 1].address, sizeof(first));
    }
    memcpy(fixture->servers[MEMBERS - 1].address, first, sizeof(first));
    start_members(fixture);
    assert_value(fixture, "a", "1");
    uint64_t applied = put(fixture, "b", "2");
    for (uint32_t i = 0; i < MEMBERS; i++) {
        wait_applied(fixture, i, applied);
    }
}

static void test_node_wrong_identity_is_refused(void **state)
{
    struct fixture *fixture = *state;
    char why[512] = "";
    server_start(fixture, 0);
    server_stop(fixture, 0);
    struct node_options options = options_of(fixture, 0);
    options.cluster_id = 78;
    assert_int_equal(node_up(fixture, 0, &options, why, sizeof(why)), ERR_WRONG_CLUSTER);
    assert_keywords(why, "--cluster & name");
    options = options_of(fixture, 0);
    options.replica_id = 2;
    assert_int_equal(node_up(fixture, 0, &options, why, sizeof(why)), ERR_WRONG_REPLICA);
    assert_non_null(strstr(why, "belongs to replica 1"));
    server_start(fixture, 0);
}

static void test_node_directory_in_use_is_busy(void **state)
{
    struct fixture *fixture = *state;
    char why[512] = "";
    server_start(fixture, 0);
    struct node_options options = options_of(fixture, 0);
    options.vfs = vfs_system(); /* with real locks */
    struct state_machine sm;
    struct rpc *rpc;
    struct node *first;
    struct node *second;
    struct rpc_options rpc_options = rpc_options_default();
    server_stop(fixture, 0);
    assert_int_equal(rpc_create(&rpc_options, &rpc), 0);
    assert_int_equal(kv_machine_open(vfs_system(), options.dir, &sm), 0);
    assert_int_equal(node_create(&options, &sm, NULL, rpc, &first, why, sizeof(why)), 0);
    assert_int_equal(node_create(&options, &sm, NULL, rpc, &second, why, sizeof(why)), ERR_BUSY);
    assert_keywords(why, "in use & process");
    node_destroy(first);
    kv_machine_close(&sm);
    rpc_destroy(rpc);
}

/* Another cluster's replica, started by mistake under a member's address, is not listened to. */
static void test_node_of_another_cluster_is_not_counted(void **state)
{
    struct fixture *fixture = *state;
    char why[512] = "";
    fixture->foundation = 1; /* or it would not be founded without the one that never comes */
    server_start(fixture, 0);
    struct node_options options = options_of(fixture, 1);
    options.cluster_id = 78;
    assert_int_equal(node_up(fixture, 1, &options, why, sizeof(why)), 0);
    uint64_t end_ns = now_ns() + 2 * NS_PER_S;
    while (now_ns() < end_ns) {
        assert_int_equal(find_leader(fixture), -1);
        nap();
    }
    server_start(fixture, 2);
    put(fixture, "a", "1");
}

static void test_node_wiped_member_is_not_counted(void **state)
{
    struct fixture *fixture = *state;
    start_members(fixture);
    uint64_t applied = put(fixture, "a", "1");
    uint32_t leader = wait_leader(fixture);
    uint32_t wiped = (leader + 1) % MEMBERS;
    uint32_t other = (leader + 2) % MEMBERS;
    wait_applied(fixture, wiped, applied);
    wait_applied(fixture, other, applied);
    server_stop(fixture, wiped);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, fixture->servers[wiped].dir),
                     0);
    server_start(fixture, wiped);
    server_stop(fixture, other);
    /* What the leader still had as a majority ends within two election timeouts, and no other
     * comes. */
    uint64_t end_ns = now_ns() + LIMIT_NS;
    while (find_leader(fixture) >= 0 && now_ns() < end_ns) {
        nap();
    }
    end_ns = now_ns() + 2 * NS_PER_S;
    while (now_ns() < end_ns) {
        assert_int_equal(find_leader(fixture), -1);
        nap();
    }
    server_start(fixture, other);
    put(fixture, "b", "2");
}

/* Takes `bytes`. */
static void ask_admin(struct rpc_channel *channel, const char *method, struct buf *bytes,
                      struct msg_admin_response *response)
{
    struct buf reply;
    buf_init(&reply);
    assert_int_equal(rpc_call_wait(channel, method, bytes, now_ns() + LIMIT_NS, &reply, NULL, 0),
                     0);
    assert_int_equal(msg_admin_response_decode(buf_view(&reply), response), 0);
    buf_deinit(bytes);
    buf_deinit(&reply);
}

static void ask_transfer(struct rpc_channel *channel, uint64_t target,
                         struct msg_admin_response *response)
{
    struct msg_transfer_request request = {.cluster_id = 77, .target_id = target};
    struct buf bytes;
    buf_init(&bytes);
    msg_transfer_request_encode(&request, &bytes);
    ask_admin(channel, METHOD_ADMIN_TRANSFER, &bytes, response);
}

/* Until both answer as they must: on a busy machine another may lead by the time they are asked. */
static void test_node_admin_calls_transfer_and_change(void **state)
{
    struct fixture *fixture = *state;
    start_members(fixture);
    put(fixture, "a", "1");
    struct rpc_channel *channels[MEMBERS];
    for (uint32_t i = 0; i < MEMBERS; i++) {
        assert_int_equal(
            rpc_channel_create(fixture->servers[0].rpc, fixture->servers[i].address, &channels[i]),
            0);
    }
    struct msg_admin_response *response = mem_calloc(1, sizeof(*response));
    uint64_t end_ns = now_ns() + LIMIT_NS;
    bool refused = false;
    bool done = false;
    while (!(refused && done) && now_ns() < end_ns) {
        uint32_t leader = wait_leader(fixture);
        uint32_t follower = (leader + 1) % MEMBERS;
        ask_transfer(channels[follower], follower + 1, response);
        refused =
            response->header.error == ERR_NOT_LEADER && response->header.has_route &&
            strcmp(response->header.route.leader_address, fixture->servers[leader].address) == 0;
        ask_transfer(channels[leader], follower + 1, response);
        done = response->header.error == 0;
    }
    assert_true(refused && done);
    struct msg_change_member_request change = {
        .cluster_id = 999, .kind = MSG_MEMBER_REMOVE, .id = 1};
    struct buf bytes;
    buf_init(&bytes);
    msg_change_member_request_encode(&change, &bytes);
    ask_admin(channels[0], METHOD_ADMIN_CHANGE_MEMBER, &bytes, response);
    assert_int_equal(response->header.error, ERR_WRONG_CLUSTER);
    free(response);
    for (uint32_t i = 0; i < MEMBERS; i++) {
        rpc_channel_destroy(channels[i]);
    }
}

/* A second sender of replica 2's frames to replica 1. It repeats the original's bytes, as a clone with
 * the same memory would. Its ticket is its only mark. */
static struct {
    pthread_mutex_t lock;
    struct buf last_frame; /* under lock */
    atomic_bool has_counted;
    atomic_int backlog_count; /* padded frames that have counted */
} twin = {.lock = PTHREAD_MUTEX_INITIALIZER};
enum { TWIN_TICKET = 12345, BACKLOG_FRAMES = 16, PADDING_BYTES = 512 * 1024 };

static bool twin_overhears(void *context, const struct msg_frame *frame, struct bytes bytes)
{
    (void)context;
    if (bytes.size > PADDING_BYTES) {
        twin.backlog_count++;
        return false;
    }
    if (frame->from == 2 && frame->to == 1) {
        if (frame->ticket == TWIN_TICKET) {
            twin.has_counted = true;
        }
        pthread_mutex_lock(&twin.lock);
        twin.last_frame.size = 0;
        buf_append_bytes(&twin.last_frame, bytes);
        pthread_mutex_unlock(&twin.lock);
    }
    return true;
}

static struct buf twin_frame(void)
{
    struct buf frame = {0};
    pthread_mutex_lock(&twin.lock);
    buf_append_bytes(&frame, buf_view(&twin.last_frame));
    pthread_mutex_unlock(&twin.lock);
    return frame;
}

static bool twin_message(void *context, struct rpc_stream *stream, struct bytes message,
                         struct blob *owner)
{
    (void)context;
    (void)stream;
    (void)message;
    (void)owner;
    return true;
}

static void twin_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)context;
    (void)stream;
    (void)error;
    (void)text;
}

static void test_node_cloned_with_its_memory_is_refused_and_named(void **state)
{
    static const struct rpc_stream_events events = {.message = twin_message, .closed = twin_closed};
    struct fixture *fixture = *state;
    struct server *receiver = &fixture->servers[0];
    fixture->hooks.received = twin_overhears;
    start_members(fixture);
    put(fixture, "a", "1");
    server_stop(fixture, 2); /* so that every write needs frames of the original */
    put(fixture, "a", "2");

    struct buf memory = twin_frame();
    assert_true(memory.size > 0);
    msg_frame_append_ticket(&memory, TWIN_TICKET);
    struct rpc_channel *channel = NULL;
    struct rpc_stream *stream = NULL;
    assert_int_equal(rpc_channel_create(receiver->rpc, receiver->address, &channel), 0);
    assert_int_equal(rpc_stream_open(channel, METHOD_PEER_MESSAGES, &events, NULL, 1 << 20, &stream),
                     0);
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    uint64_t end_ns = now_ns() + LIMIT_NS;
    while (strstr(status->attention, "second") == NULL && !twin.has_counted && now_ns() < end_ns) {
        struct buf frame = {0};
        buf_append_bytes(&frame, buf_view(&memory));
        assert_int_equal(rpc_stream_send(stream, &frame), 0);
        put(fixture, "a", "3");
        nap();
        node_fill_status(receiver->node, status);
    }
    rpc_channel_destroy(channel);
    rpc_stream_unref(stream);
    assert_false(twin.has_counted);
    assert_non_null(strstr(status->attention, "claims to be replica 2"));
    assert_int_equal(status->duplicate_id, 2);
    assert_string_equal(status->duplicate_host, "127.0.0.1");
    server_stop(fixture, 0);
    server_stop(fixture, 1);
    free(status);
    buf_deinit(&memory);
    buf_deinit(&twin.last_frame);
}

static void nap_for(uint64_t duration_ns)
{
    uint64_t end_ns = now_ns() + duration_ns;
    while (now_ns() < end_ns) {
        nap();
    }
}

/* Here the second stream stands for the original's own: a current echo follows its backlog. */
static void test_node_backlog_before_the_echo_is_delivered(void **state)
{
    static const struct rpc_stream_events events = {.message = twin_message, .closed = twin_closed};
    static const uint8_t padding[PADDING_BYTES + 5] = {0xc2, 0x3e, 0x80, 0x80, 0x20}; /* field 1000 */
    struct fixture *fixture = *state;
    struct server *receiver = &fixture->servers[0];
    twin.has_counted = false;
    twin.last_frame = (struct buf){0};
    fixture->hooks.received = twin_overhears;
    start_members(fixture);
    put(fixture, "a", "1");
    server_stop(fixture, 2); /* so that replica 2 keeps sending to replica 1 */
    put(fixture, "a", "2");

    struct buf stale = twin_frame();
    buf_append_bytes(&stale, (struct bytes){.data = padding, .size = sizeof(padding)});
    struct rpc_channel *channel = NULL;
    struct rpc_stream *stream = NULL;
    assert_int_equal(rpc_channel_create(receiver->rpc, receiver->address, &channel), 0);
    assert_int_equal(rpc_stream_open(channel, METHOD_PEER_MESSAGES, &events, NULL, 1 << 24, &stream),
                     0);
    for (int i = 0; i < BACKLOG_FRAMES; i++) {
        struct buf frame = {0};
        buf_append_bytes(&frame, buf_view(&stale));
        assert_int_equal(rpc_stream_send(stream, &frame), 0);
    }
    struct node_options options = options_of(fixture, 0);
    nap_for(2 * options.tick_ns * options.election_ticks); /* a slow link */
    int counted_early = twin.backlog_count;
    uint64_t end_ns = now_ns() + LIMIT_NS;
    while (!twin.has_counted && now_ns() < end_ns) {
        struct buf frame = twin_frame();
        msg_frame_append_ticket(&frame, TWIN_TICKET);
        assert_int_equal(rpc_stream_send(stream, &frame), 0);
        nap_for(100 * NS_PER_MS); /* too few frames to displace the backlog */
    }
    rpc_channel_destroy(channel);
    rpc_stream_unref(stream);
    server_stop(fixture, 0);
    server_stop(fixture, 1);
    buf_deinit(&stale);
    buf_deinit(&twin.last_frame);
    assert_int_equal(counted_early, 0);
    assert_int_equal(twin.backlog_count, BACKLOG_FRAMES);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        NODE_TEST(test_node_new_member_waits_is_added_and_follows),
        NODE_TEST(test_node_only_voter_adds_a_second),
        NODE_TEST(test_node_that_has_moved_counts_once_its_address_is_given),
        NODE_TEST(test_node_that_has_moved_is_not_looked_for_at_a_strangers),
        NODE_TEST(test_node_leader_survives_a_dead_address_for_its_only_follower),
        NODE_TEST(test_node_group_that_moves_as_a_whole_finds_itself),
        NODE_TEST(test_node_cloned_with_its_memory_is_refused_and_named),
        NODE_TEST(test_node_backlog_before_the_echo_is_delivered),
        NODE_TEST(test_node_wrong_identity_is_refused),
        NODE_TEST(test_node_directory_in_use_is_busy),
        NODE_TEST(test_node_of_another_cluster_is_not_counted),
        NODE_TEST(test_node_wiped_member_is_not_counted),
        NODE_TEST(test_node_admin_calls_transfer_and_change),
    };
    log_set_level(getenv("TEST_LOG") == NULL ? LOG_ERROR : LOG_INFO);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
