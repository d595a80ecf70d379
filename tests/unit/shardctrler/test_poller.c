/* The poller and group polls, against servers on the loopback whose answers the test sets. */
#include "shardctrler/status/group_poll.h"

#include "base/threads/thread.h"
#include "proto/instance_id.h"
#include "proto/methods.h"
#include "support/rpc/world.h"

#include <stdio.h>
#include <unistd.h>

enum { REPLICAS = 3, GROUP = 7, INSTANCE = 0xf00d };
#define NEVER_NS (3600 * NS_PER_S) /* a test that waits for this timeout hangs */

struct replica {
    struct world world;
    struct gate asked; /* counts the held calls; its lock also guards the rest */
    struct msg_status_response status;
    int error;             /* with which it fails the calls */
    bool holds;            /* it does not answer */
    struct rpc_call *held; /* the last such call */
    struct msg_status_request request;
    uint64_t instance_id;
};

static struct replica replicas[REPLICAS];
static struct rpc *rpc;
static struct poller *poller;
static struct config *config;
static struct poller_target target;
static struct group_poll all;

/* The test thread reads and changes a replica only inside this. */
#define WITH(replica)                                                                              \
    for (int unlocked = pthread_mutex_lock(&(replica)->asked.lock); unlocked == 0;                 \
         unlocked = pthread_mutex_unlock(&(replica)->asked.lock) + 1)

static void answer(struct replica *replica, struct rpc_call *call)
{
    struct buf reply = {0};
    if (replica->error != 0) {
        rpc_call_fail(call, replica->error, "");
        return;
    }
    msg_status_response_encode(&replica->status, &reply);
    rpc_call_reply(call, &reply);
}

static void handle_status(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    (void)owner;
    struct replica *replica = context;
    bool is_held = false;
    WITH(replica)
    {
        (void)!msg_status_request_decode(request, &replica->request);
        replica->instance_id = instance_id_of_request(request);
        is_held = replica->holds;
        if (is_held) {
            replica->held = call;
        } else {
            answer(replica, call);
        }
    }
    if (is_held) {
        gate_pass(&replica->asked);
    }
}

static void hold(struct replica *replica)
{
    gate_reset(&replica->asked, 0);
    WITH(replica)
    {
        replica->holds = true;
    }
}

/* Answers the one call since `hold`, and all later ones. */
static void release(struct replica *replica)
{
    gate_wait(&replica->asked, 1);
    WITH(replica)
    {
        replica->holds = false;
        answer(replica, replica->held);
    }
}

static void set_role(struct replica *replica, const char *role, uint64_t term)
{
    WITH(replica)
    {
        (void)snprintf(replica->status.role, sizeof(replica->status.role), "%s", role);
        replica->status.term = term;
    }
}

static int set_up(void **state)
{
    (void)state;
    config = config_create(1, 1);
    config->groups = mem_realloc(config->groups, 2 * sizeof(*config->groups));
    config->group_count = 2;
    config->groups[0] = (struct config_group){.id = GROUP - 1, .departed = true};
    config->groups[1] =
        (struct config_group){.id = GROUP, .foundation = INSTANCE, .replica_count = REPLICAS};
    for (uint32_t i = 0; i < REPLICAS; i++) {
        struct replica *replica = &replicas[i];
        *replica = (struct replica){
            .status = {.group_id = GROUP, .replica_id = i + 1, .foundation = INSTANCE}};
        gate_init(&replica->asked);
        set_role(replica, i == 0 ? "leader" : "follower", 1);
        world_init(&replica->world, 1, NULL);
        world_server(&replica->world);
        assert_int_equal(rpc_server_add_unary(replica->world.server, METHOD_ADMIN_STATUS,
                                              handle_status, replica),
                         0);
        world_start(&replica->world);
        (void)snprintf(config->groups[1].replicas[i].address, ADDRESS_BYTES_MAX, "%s",
                       replica->world.address);
    }
    rpc = replicas[0].world.client_rpc;
    poller = poller_create(rpc, clock_system(), NEVER_NS);
    target = (struct poller_target){.group_id = GROUP, .replica_id = 1, .instance_id = INSTANCE};
    (void)snprintf(target.address, sizeof(target.address), "%s", replicas[0].world.address);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    poller_disconnect(&target);
    group_poll_deinit(&all);
    poller_destroy(poller);
    config_free(config);
    for (uint32_t i = 0; i < REPLICAS; i++) {
        world_deinit(&replicas[i].world);
        gate_deinit(&replicas[i].asked);
    }
    return 0;
}

static void collect(void)
{
    while (!poller_collect(&target)) {
        assert_true(poller_wait(poller));
    }
    assert_null(target.call);
}

static void ask_and_collect(void)
{
    poller_ask(poller, &target, &(struct msg_status_request){0});
    collect();
}

/* ---- one target ---- */

static void test_poll_in_flight_keeps_the_status_and_dates_the_next_from_its_start(void **state)
{
    (void)state;
    ask_and_collect();
    assert_true(target.has_sizes);
    WITH(&replicas[0])
    {
        assert_int_equal(replicas[0].instance_id, INSTANCE);
    }
    set_role(&replicas[0], "leader", 2);
    hold(&replicas[0]);
    uint64_t before_ns = now_ns();
    poller_ask(poller, &target, &(struct msg_status_request){.without_sizes = true});
    uint64_t after_ns = now_ns();
    gate_wait(&replicas[0].asked, 1);
    assert_false(poller_collect(&target));
    assert_int_equal(target.status->term, 1);
    assert_true(target.has_sizes);
    assert_true(target.status_ns <= before_ns);
    release(&replicas[0]);
    collect();
    assert_int_equal(target.status->term, 2);
    assert_false(target.has_sizes);
    assert_in_range(target.status_ns, before_ns, after_ns);
    assert_false(poller_collect(&target));
}

static void test_refusal_or_another_server_leaves_no_status(void **state)
{
    (void)state;
    const struct msg_status_response right = replicas[0].status;
    for (int fault = 0; fault < 3; fault++) {
        WITH(&replicas[0])
        {
            replicas[0].status = right;
        }
        ask_and_collect();
        assert_non_null(target.status);
        WITH(&replicas[0])
        {
            replicas[0].status.header.error = fault == 0 ? ERR_WRONG_CLUSTER : 0;
            replicas[0].status.group_id += fault == 1;
            replicas[0].status.replica_id += fault == 2;
        }
        ask_and_collect();
        assert_null(target.status);
        assert_int_equal(target.error, 0);
    }
}

static void test_silent_server_times_out_and_keeps_the_connection(void **state)
{
    (void)state;
    struct poller *impatient = poller_create(rpc, clock_system(), 20 * NS_PER_MS);
    int silent = socket_listen(target.address);
    poller_ask(impatient, &target, &(struct msg_status_request){0});
    while (!poller_collect(&target)) {
        assert_true(poller_wait(impatient));
    }
    poller_destroy(impatient);
    assert_int_equal(target.error, ERR_TIMEOUT);
    assert_non_null(target.channel);
    assert_int_equal(close(silent), 0);
}

static void test_failed_call_leaves_no_status(void **state)
{
    (void)state;
    ask_and_collect();
    assert_non_null(target.status);
    WITH(&replicas[0])
    {
        replicas[0].error = ERR_DENIED;
    }
    ask_and_collect();
    assert_int_equal(target.error, ERR_DENIED);
    assert_null(target.status);
}

static void test_closed_port_or_invalid_address_leaves_no_channel(void **state)
{
    (void)state;
    address_unused(target.address);
    ask_and_collect();
    assert_int_equal(target.error, ERR_UNAVAILABLE);
    assert_null(target.channel);
    (void)snprintf(target.address, sizeof(target.address), "no address");
    ask_and_collect();
    assert_int_equal(target.error, ERR_INVALID);
    assert_null(target.channel);
}

static void test_disconnect_cancels_calls_and_discards_the_late_answer(void **state)
{
    (void)state;
    hold(&replicas[0]);
    poller_ask(poller, &target, &(struct msg_status_request){0});
    gate_wait(&replicas[0].asked, 1);
    poller_disconnect(&target);
    release(&replicas[0]);
    assert_true(poller_wait(poller));
    assert_false(poller_collect(&target));
    assert_null(target.status);

    hold(&replicas[0]);
    struct poller_call *call =
        poller_call_start(poller, &target, METHOD_ADMIN_STATUS, &(struct buf){0});
    gate_wait(&replicas[0].asked, 1);
    assert_null(poller_call_result(call));
    poller_disconnect(&target);
    assert_true(poller_wait(poller));
    assert_int_equal(poller_call_result(call)->error, ERR_CANCELED);
    poller_call_release(call);
    release(&replicas[0]);
}

/* ---- all groups ---- */

static const struct polled_group *poll_group(struct group_poll_options options)
{
    group_poll_run(&all, poller, config, &options);
    assert_int_equal(all.group_count, 1);
    assert_int_equal(group_poll_index(&all, GROUP), 0);
    assert_int_equal(group_poll_index(&all, GROUP - 1), 1);
    return &all.groups[0];
}

static void test_group_with_a_deposed_leader_or_a_stranger_is_not_healthy(void **state)
{
    (void)state;
    assert_true(poll_group((struct group_poll_options){0})->is_healthy);
    set_role(&replicas[1], "leader", 2);
    const struct polled_group *polled = poll_group((struct group_poll_options){0});
    assert_int_equal(polled->leader->replica_id, 2);
    assert_false(polled->is_healthy);
    WITH(&replicas[1])
    {
        replicas[1].status.foundation++;
    }
    polled = poll_group((struct group_poll_options){0});
    assert_int_equal(polled->leader->replica_id, 1);
    assert_null(polled->replicas[1]);
    assert_false(polled->is_healthy);
    set_role(&replicas[0], "follower", 2);
    polled = poll_group((struct group_poll_options){0});
    assert_null(polled->leader);
    assert_int_equal(polled_group_status(polled)->replica_id, 1);
}

static void test_sizes_come_from_the_previous_leader_over_the_same_connection(void **state)
{
    (void)state;
    const struct group_poll_options options = {.sizes_from_leaders = true};
    assert_false(poll_group(options)->has_sizes);
    const struct rpc_channel *channel = all.targets.items[1].channel;
    assert_true(poll_group(options)->has_sizes);
    WITH(&replicas[1])
    {
        assert_true(replicas[1].request.without_sizes);
    }
    assert_ptr_equal(all.targets.items[1].channel, channel);
    set_role(&replicas[1], "leader", 2);
    assert_false(poll_group(options)->has_sizes);
    assert_true(poll_group(options)->has_sizes);
}

static bool has_leader(const struct config *polled_config, const struct polled_group *polled)
{
    assert_ptr_equal(polled_config, config);
    return polled->leader != NULL;
}

static bool has_leader_while_one_holds(const struct config *polled_config,
                                       const struct polled_group *polled)
{
    gate_wait(&replicas[2].asked, 1);
    return has_leader(polled_config, polled);
}

static void test_sufficient_answers_end_the_poll_without_earlier_ones(void **state)
{
    (void)state;
    assert_true(poll_group((struct group_poll_options){0})->is_healthy);
    set_role(&replicas[0], "leader", 2);
    hold(&replicas[2]);
    const struct polled_group *polled =
        poll_group((struct group_poll_options){.suffices = has_leader_while_one_holds});
    assert_int_equal(polled->leader->term, 2);
    assert_true(polled->has_sizes);
    assert_null(polled->replicas[2]);
    assert_false(polled->is_healthy);
    release(&replicas[2]);
    set_role(&replicas[0], "follower", 2);
    polled = poll_group((struct group_poll_options){.suffices = has_leader});
    assert_null(polled->leader);
    assert_non_null(polled->replicas[2]);
}

static void *stop_when_asked(void *context)
{
    gate_wait(context, 1);
    poller_stop(poller);
    return NULL;
}

static void test_stop_interrupts_a_poll_and_later_sleeps(void **state)
{
    (void)state;
    pthread_t thread;
    assert_true(poller_sleep(poller, now_ns()));
    hold(&replicas[0]);
    assert_int_equal(thread_start(&thread, "stop", stop_when_asked, &replicas[0].asked), 0);
    assert_null(poll_group((struct group_poll_options){0})->leader);
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_false(poller_sleep(poller, now_ns() + NEVER_NS));
    release(&replicas[0]);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_poll_in_flight_keeps_the_status_and_dates_the_next_from_its_start),
        TEST(test_refusal_or_another_server_leaves_no_status),
        TEST(test_silent_server_times_out_and_keeps_the_connection),
        TEST(test_failed_call_leaves_no_status),
        TEST(test_closed_port_or_invalid_address_leaves_no_channel),
        TEST(test_disconnect_cancels_calls_and_discards_the_late_answer),
        TEST(test_group_with_a_deposed_leader_or_a_stranger_is_not_healthy),
        TEST(test_sizes_come_from_the_previous_leader_over_the_same_connection),
        TEST(test_sufficient_answers_end_the_poll_without_earlier_ones),
        TEST(test_stop_interrupts_a_poll_and_later_sleeps),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
