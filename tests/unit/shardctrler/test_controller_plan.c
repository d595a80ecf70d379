/* Controller.Plan through the service's own handlers: a plan is what the change then does, it is
 * refused as the change is, and it leaves nothing in the log. Also the refusal of old clients. */
#include "config_test.h"

#include "fuzz/service_host.h"
#include "support/fake_vfs.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "shardctrler/service.h"
#include <string.h>

enum { SHARDS = 10, CLUSTER = 99 };

struct fixture {
    struct fake_vfs *disk;
    struct node node;
    struct rpc_server server;
    struct config_machine *machine;
    struct service *service;
};

static int setup(void **state)
{
    char why[200] = "";
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    fixture->disk = fake_vfs_create(1);
    fixture->node.leads = true;
    assert_int_equal(config_machine_open(fake_vfs_vfs(fixture->disk), "/config", &fixture->machine,
                                         why, sizeof(why)),
                     0);
    fixture->node.sm = config_machine_interface(fixture->machine);
    fixture->service = service_create(
        &(struct service_options){.cluster_id = CLUSTER, .shard_count = SHARDS}, fixture->machine);
    assert_int_equal(service_attach(fixture->service, &fixture->node, &fixture->server), 0);
    *state = fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    service_destroy(fixture->service);
    config_machine_close(fixture->machine);
    fake_vfs_destroy(fixture->disk);
    free(fixture);
    return 0;
}

/* The first leader creates the cluster. */
static void create(struct fixture *fixture)
{
    struct node_observer observer = service_observer(fixture->service);
    observer.role_changed(observer.context, NODE_LEADER, 1, 1, "leader:1");
    service_host_run();
}

/* ---- calls ---- */

static struct buf last_answer;

static void keep_answer(const char *method, struct bytes answer)
{
    (void)method;
    buf_clear(&last_answer);
    buf_append_bytes(&last_answer, answer);
}

static struct bytes call(struct fixture *fixture, const char *name, struct bytes request)
{
    for (uint32_t i = 0; i < fixture->server.method_count; i++) {
        if (strcmp(fixture->server.methods[i].name, name) == 0) {
            service_host_call(&fixture->server, i, request, keep_answer);
            return buf_view(&last_answer);
        }
    }
    fail_msg("%s is not served", name);
    return BYTES_EMPTY;
}

static struct msg_query_response plan(struct fixture *fixture, enum msg_change change,
                                      struct bytes request)
{
    struct msg_plan_request message = {
        .header.cluster_id = CLUSTER, .change = change, .request = request};
    struct msg_query_response response = {0};
    struct buf bytes = {0};
    uint64_t index = fixture->node.index;
    msg_plan_request_encode(&message, &bytes);
    struct bytes answer = call(fixture, METHOD_CONTROLLER_PLAN, buf_view(&bytes));
    assert_int_equal(msg_query_response_decode(answer, &response), 0);
    assert_int_equal(fixture->node.index, index); /* nothing was proposed */
    buf_deinit(&bytes);
    return response;
}

static struct msg_change_response change_really(struct fixture *fixture, enum msg_change change,
                                                struct bytes request)
{
    static const char *const methods[] = {[MSG_CHANGE_JOIN] = METHOD_CONTROLLER_JOIN,
                                          [MSG_CHANGE_LEAVE] = METHOD_CONTROLLER_LEAVE,
                                          [MSG_CHANGE_MOVE] = METHOD_CONTROLLER_MOVE};
    struct msg_change_response response = {0};
    struct bytes answer = call(fixture, methods[change], request);
    assert_int_equal(msg_change_response_decode(answer, &response), 0);
    return response;
}

static void check_same(const struct config *planned, const struct config *made)
{
    struct buf one = {0};
    struct buf other = {0};
    config_encode(planned, &one);
    config_encode(made, &other);
    assert_true(bytes_equal(buf_view(&one), buf_view(&other)));
    buf_deinit(&one);
    buf_deinit(&other);
}

/* Plans it, does it, and compares. */
static void check_done_as_planned(struct fixture *fixture, enum msg_change change,
                                  struct buf *request)
{
    struct config *made = NULL;
    uint64_t before = config_machine_latest_number(fixture->machine);
    struct msg_query_response planned = plan(fixture, change, buf_view(request));
    assert_int_equal(planned.header.error, 0);
    assert_non_null(planned.config);
    assert_int_equal(config_machine_latest_number(fixture->machine), before);
    struct msg_change_response done = change_really(fixture, change, buf_view(request));
    assert_int_equal(done.header.error, 0);
    assert_int_equal(done.config_number, before + 1);
    assert_int_equal(config_machine_latest(fixture->machine, &made), 0);
    check_same(planned.config, made);
    config_free(made);
    msg_query_response_deinit(&planned);
    buf_deinit(request);
}

/* Both say no, with the same code and the same words. */
static void check_refused_alike(struct fixture *fixture, enum msg_change change,
                                struct buf *request, int error)
{
    uint64_t before = config_machine_latest_number(fixture->machine);
    struct msg_query_response planned = plan(fixture, change, buf_view(request));
    struct msg_change_response done = change_really(fixture, change, buf_view(request));
    assert_int_equal(planned.header.error, error);
    assert_int_equal(done.header.error, error);
    assert_string_equal(planned.header.message, done.header.message);
    assert_null(planned.config);
    assert_int_equal(config_machine_latest_number(fixture->machine), before);
    buf_deinit(request);
}

/* ---- requests ---- */

static struct buf join(uint64_t first, uint32_t count)
{
    struct config_group groups[4];
    struct buf out = {0};
    for (uint32_t i = 0; i < count; i++) {
        groups[i] = test_group(first + i);
        groups[i].foundation = 0xf00d + first + i;
    }
    msg_join_request_encode(&(struct msg_join_request){.group_count = count, .groups = groups},
                            &out);
    return out;
}

static struct buf leave(uint64_t first, uint32_t count, bool force)
{
    struct msg_leave_request *request = mem_calloc(1, sizeof(*request));
    struct buf out = {0};
    request->force = force;
    request->group_count = count;
    for (uint32_t i = 0; i < count; i++) {
        request->group_ids[i] = first + i;
    }
    msg_leave_request_encode(request, &out);
    free(request);
    return out;
}

static struct buf move(uint32_t shard, uint64_t group)
{
    struct buf out = {0};
    msg_move_request_encode(&(struct msg_move_request){.shard = shard, .group_id = group}, &out);
    return out;
}

/* ---- tests ---- */

#define DO(change, request)                                                                        \
    do {                                                                                           \
        struct buf bytes = request;                                                                \
        check_done_as_planned(fixture, MSG_CHANGE_##change, &bytes);                               \
    } while (0)
#define REFUSE(change, request, error)                                                             \
    do {                                                                                           \
        struct buf bytes = request;                                                                \
        check_refused_alike(fixture, MSG_CHANGE_##change, &bytes, error);                          \
    } while (0)

/* One shard more for group 3 than the others have, and all leave and return: the rules of the two
 * levels give that shard to different groups. */
static void change_everything(struct fixture *fixture)
{
    struct config *config = NULL;
    uint32_t shard = 0;
    assert_int_equal(config_machine_latest(fixture->machine, &config), 0);
    while (config->owners[shard] != 1) {
        shard++;
    }
    config_free(config);
    DO(MOVE, move(shard, 3));
    DO(LEAVE, leave(1, 3, true));
    DO(JOIN, join(1, 3));
    DO(LEAVE, leave(2, 1, false));
    DO(JOIN, join(2, 1));
}

static void test_plan_is_what_the_change_then_does(void **state)
{
    struct fixture *fixture = *state;
    create(fixture);
    /* The first change raises the log: its plan must know that, and not do it. */
    struct buf request = join(1, 3);
    struct msg_query_response planned = plan(fixture, MSG_CHANGE_JOIN, buf_view(&request));
    assert_int_equal(config_machine_level(fixture->machine), CONFIG_LEVEL_V0_1);
    assert_int_equal(config_find_group(planned.config, 3)->foundation, 0xf00d + 3);
    msg_query_response_deinit(&planned);
    check_done_as_planned(fixture, MSG_CHANGE_JOIN, &request);
    assert_int_equal(config_machine_level(fixture->machine), CONFIG_LEVEL_V0_2);
    change_everything(fixture);
}

static void test_plan_is_refused_as_the_change_is(void **state)
{
    struct fixture *fixture = *state;
    REFUSE(JOIN, join(1, 1), ERR_BUSY); /* not created yet */
    create(fixture);
    DO(JOIN, join(1, 2));
    REFUSE(JOIN, join(2, 1), ERR_GROUP_EXISTS);
    REFUSE(JOIN, join(3, 0), ERR_INVALID);
    REFUSE(LEAVE, leave(7, 1, false), ERR_GROUP_UNKNOWN);
    REFUSE(LEAVE, leave(1, 2, false), ERR_LAST_GROUP);
    REFUSE(MOVE, move(SHARDS, 1), ERR_SHARD_RANGE);
    REFUSE(MOVE, move(1, 7), ERR_GROUP_UNKNOWN);
    struct buf garbage = {0};
    buf_append(&garbage, "\xff\xff\xff", 3);
    check_refused_alike(fixture, MSG_CHANGE_JOIN, &garbage, ERR_PROTOCOL);
}

static void test_plan_of_another_cluster_or_of_no_change_is_refused(void **state)
{
    struct fixture *fixture = *state;
    create(fixture);
    struct msg_plan_request message = {.header.cluster_id = CLUSTER + 1, .change = MSG_CHANGE_JOIN};
    struct msg_query_response response = {0};
    struct buf bytes = {0};
    msg_plan_request_encode(&message, &bytes);
    struct bytes answer = call(fixture, METHOD_CONTROLLER_PLAN, buf_view(&bytes));
    assert_int_equal(msg_query_response_decode(answer, &response), 0);
    assert_int_equal(response.header.error, ERR_WRONG_CLUSTER);
    answer = call(fixture, METHOD_CONTROLLER_PLAN, BYTES_EMPTY);
    assert_int_equal(msg_query_response_decode(answer, &response), 0);
    assert_int_equal(response.header.error, ERR_PROTOCOL);
    buf_deinit(&bytes);
}

static void test_restore_of_an_old_client_is_refused(void **state)
{
    struct fixture *fixture = *state;
    struct config *saved = config_create(9, SHARDS);
    struct buf config = {0};
    create(fixture);
    config_encode(saved, &config);
    struct bytes view = buf_view(&config);
    for (int is_current = 0; is_current <= 1; is_current++) {
        const struct msg_restore_request request = {
            .config_count = 1, .configs = &view, .keeps_ranges = is_current};
        struct msg_change_response response = {0};
        struct buf bytes = {0};
        msg_restore_request_encode(&request, &bytes);
        struct bytes answer = call(fixture, METHOD_CONTROLLER_RESTORE, buf_view(&bytes));
        assert_int_equal(msg_change_response_decode(answer, &response), 0);
        assert_int_equal(response.header.error, is_current ? 0 : ERR_UNSUPPORTED);
        assert_int_equal(strstr(response.header.message, "0.4.0 or later") == NULL, is_current);
        assert_int_equal(config_machine_latest_number(fixture->machine), is_current ? 9 : 0);
        buf_deinit(&bytes);
    }
    buf_deinit(&config);
    config_free(saved);
}

static void test_roles_query_of_an_old_client_is_refused(void **state)
{
    struct fixture *fixture = *state;
    create(fixture);
    for (int is_current = 0; is_current <= 1; is_current++) {
        const struct msg_query_roles_request request = {
            .with_quotas = true, .with_credentials = true, .with_rotations = is_current};
        struct msg_query_roles_response response = {0};
        struct buf bytes = {0};
        msg_query_roles_request_encode(&request, &bytes);
        struct bytes answer = call(fixture, METHOD_CONTROLLER_QUERY_ROLES, buf_view(&bytes));
        assert_int_equal(msg_query_roles_response_decode(answer, &response), 0);
        assert_int_equal(response.header.error, is_current ? 0 : ERR_UNSUPPORTED);
        assert_int_equal(strstr(response.header.message, "0.4.0 or later") == NULL, is_current);
        assert_int_equal(response.roles.size > 0, is_current);
        buf_deinit(&bytes);
    }
}

static void test_roles_watch_of_an_old_server_is_refused(void **state)
{
    struct fixture *fixture = *state;
    uint32_t method = 0;
    create(fixture);
    while (strcmp(fixture->server.methods[method].name, METHOD_CONTROLLER_WATCH) != 0) {
        method++;
    }
    for (int is_current = 0; is_current <= 1; is_current++) {
        const struct msg_watch_request request = {.with_roles = true,
                                                  .with_quotas = true,
                                                  .with_credentials = true,
                                                  .with_rotations = is_current};
        struct msg_watch_response response = {0};
        struct buf bytes = {0};
        struct rpc_stream *stream = service_host_open(&fixture->server, method, keep_answer);
        msg_watch_request_encode(&request, &bytes);
        (void)service_host_message(stream, buf_view(&bytes));
        assert_int_equal(msg_watch_response_decode(buf_view(&last_answer), &response), 0);
        assert_int_equal(response.header.error, is_current ? 0 : ERR_UNSUPPORTED);
        assert_int_equal(strstr(response.header.message, "0.4.0 or later") == NULL, is_current);
        assert_int_equal(response.config != NULL, is_current);
        msg_watch_response_deinit(&response);
        service_host_close(stream);
        buf_deinit(&bytes);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_plan_is_what_the_change_then_does, setup, teardown),
        cmocka_unit_test_setup_teardown(test_restore_of_an_old_client_is_refused, setup, teardown),
        cmocka_unit_test_setup_teardown(test_roles_query_of_an_old_client_is_refused, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_roles_watch_of_an_old_server_is_refused, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_plan_is_refused_as_the_change_is, setup, teardown),
        cmocka_unit_test_setup_teardown(test_plan_of_another_cluster_or_of_no_change_is_refused,
                                        setup, teardown),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    buf_deinit(&last_answer);
    return failed;
}
