/* Access rules between replicas, and between the two groups of a migration. */
#include "support/base_test.h"

#include "base/codec.h"
#include "cluster/policy/roles/delta.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "server/auth/rules_exchange.h"
#include "server/auth/rules_file.h"
#include <stdio.h>
#include <stdlib.h>

enum { CLUSTER = 7, GROUP = 1, INSTANCE = 99, REPLICAS = 2 };

struct replica {
    uint64_t id;
    char dir[64];
    struct auth *auth;
    struct rules_exchange *exchange;
    size_t received_bytes; /* of the last frame */
};

static const struct roles ENABLED = {.version = 100, .foundation = 1, .enabled = true, .secret = 5};

static void give(struct replica *replica, struct roles roles)
{
    struct buf bytes = {0};
    hosts_add_address(&roles.hosts, "db:1", GROUP);
    roles_encode(&roles, &bytes);
    auth_take_roles(replica->auth, buf_view(&bytes));
    auth_confirm(replica->auth, AUTH_OWN_CONTROLLERS);
    buf_deinit(&bytes);
    roles_deinit(&roles);
}

/* The first replica has the rules ENABLED, the second none. */
static int setup(void **state)
{
    struct replica *replicas = mem_calloc(REPLICAS, sizeof(*replicas));
    for (size_t i = 0; i < REPLICAS; i++) {
        struct replica *replica = &replicas[i];
        char why[256];
        replica->id = i + 1;
        (void)snprintf(replica->dir, sizeof(replica->dir), "/tmp/shardkv-rules-XXXXXX");
        assert_non_null(mkdtemp(replica->dir));
        const struct auth_options options = {
            .vfs = vfs_system(), .dir = replica->dir, .uses_tls = true, .group_id = GROUP};
        assert_int_equal(auth_create(&options, &replica->auth, why, sizeof(why)), 0);
        replica->exchange = rules_exchange_create(replica->auth, CLUSTER);
    }
    give(replicas, ENABLED);
    *state = replicas;
    return 0;
}

static int teardown(void **state)
{
    struct replica *replicas = *state;
    for (size_t i = 0; i < REPLICAS; i++) {
        rules_exchange_destroy(replicas[i].exchange);
        auth_destroy(replicas[i].auth);
        assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, replicas[i].dir), 0);
    }
    free(replicas);
    return 0;
}

/* Returns whether the frame is accepted. */
static bool deliver(struct replica *from, struct replica *to, uint64_t instance_id)
{
    struct msg_frame message = {
        .cluster_id = CLUSTER, .group_id = GROUP, .from = from->id, .foundation = instance_id};
    struct buf frame = {0};
    msg_frame_encode(&message, &frame);
    rules_exchange_send(from->exchange, to->id, &frame);
    assert_int_equal(msg_frame_decode(buf_view(&frame), &message), 0);
    bool accepted = rules_exchange_receive(to->exchange, INSTANCE, &message);
    auth_save(to->auth);
    to->received_bytes = frame.size;
    buf_deinit(&frame);
    return accepted;
}

static int pull(struct replica *source, struct replica *destination)
{
    const struct rpc_caller server = {
        .peer = "", .is_certified = true, .common_name = "db", .token = ""};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct buf request = {0};
    rules_exchange_stamp(destination->auth, &request);
    int error =
        auth_guard(source->auth)
            ->admit(source->auth, METHOD_SHARD_MOVE_READ, &server, buf_view(&request), NULL, text);
    buf_deinit(&request);
    return error;
}

static void test_frame_without_needed_rules_is_dropped(void **state)
{
    struct replica *leader = *state;
    struct replica *emptied = leader + 1;
    struct replica before = *leader; /* the second replica, before it lost its rules */
    before.id = emptied->id;
    assert_true(deliver(&before, leader, INSTANCE));
    assert_false(deliver(leader, emptied, INSTANCE));
    assert_true(deliver(emptied, leader, INSTANCE));
    assert_true(deliver(leader, emptied, INSTANCE));
    assert_int_equal(auth_roles_version(emptied->auth), ENABLED.version);
}

static int call_as_stranger(struct replica *replica, const char *method)
{
    const struct rpc_caller caller = {
        .peer = "", .is_certified = true, .common_name = "ann", .token = ""};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    return auth_guard(replica->auth)
        ->admit(replica->auth, method, &caller, BYTES_EMPTY, NULL, text);
}

static void test_restarted_replica_denies_only_after_a_frame_or_its_deadline(void **state)
{
    struct replica *restarted = *state;
    give(restarted + 1, ENABLED);
    auth_defer_denials(restarted->auth, 1);
    assert_int_equal(call_as_stranger(restarted, METHOD_ADMIN_STATUS), ERR_DENIED);
    auth_defer_denials(restarted->auth, UINT64_MAX);
    assert_true(deliver(restarted + 1, restarted, INSTANCE + 1));
    assert_int_equal(call_as_stranger(restarted, METHOD_ADMIN_STATUS), ERR_SHUTDOWN);
    assert_int_equal(call_as_stranger(restarted, METHOD_KV_BATCH), ERR_SHUTDOWN);
    assert_true(deliver(restarted + 1, restarted, INSTANCE));
    assert_int_equal(call_as_stranger(restarted, METHOD_ADMIN_STATUS), ERR_DENIED);
    assert_int_equal(call_as_stranger(restarted, METHOD_KV_BATCH), 0);
}

static void test_rules_of_another_group_are_ignored(void **state)
{
    struct replica *replicas = *state;
    assert_true(deliver(&replicas[0], &replicas[1], INSTANCE + 1));
    assert_false(auth_is_confirmed(replicas[1].auth));
}

static void test_migration_waits_for_the_rules_of_the_source(void **state)
{
    struct replica *source = *state;
    struct replica *destination = source + 1;
    assert_int_equal(pull(source, destination), ERR_SHUTDOWN);
    give(destination, (struct roles){.version = 99, .foundation = 1});
    assert_int_equal(pull(source, destination), ERR_SHUTDOWN);
    give(destination, ENABLED);
    assert_int_equal(pull(source, destination), 0);
}

static void test_new_controllers_without_the_secret_are_overruled(void **state)
{
    struct replica *member = *state;
    struct replica *emptied = member + 1;
    struct roles restored = {
        .version = 200, .foundation = 2, .inherited_version = 150, .secret = 6};
    give(member, restored);
    give(emptied, restored);
    assert_int_equal(pull(member, emptied), ERR_SHUTDOWN);
    assert_true(deliver(emptied, member, INSTANCE));
    assert_true(deliver(member, emptied, INSTANCE));
    assert_int_equal(auth_roles_version(member->auth), ENABLED.version);
    assert_int_equal(auth_roles_version(emptied->auth), ENABLED.version);
    restored.secret = ENABLED.secret;
    give(member, restored);
    assert_int_equal(auth_roles_version(member->auth), restored.version);
}

static void test_frame_with_unreadable_rules_is_dropped(void **state)
{
    enum { RULES_TAG = 71 << 3 | 2 };
    struct replica *leader = *state;
    struct replica *emptied = leader + 1;
    struct msg_frame message = {
        .cluster_id = CLUSTER, .group_id = GROUP, .from = leader->id, .foundation = INSTANCE};
    struct buf frame = {0};
    msg_frame_encode(&message, &frame);
    rules_exchange_stamp(leader->auth, &frame);
    put_varint(&frame, RULES_TAG);
    put_sized(&frame, bytes_of_string("rules in an unknown format"));
    assert_int_equal(msg_frame_decode(buf_view(&frame), &message), 0);
    assert_false(rules_exchange_receive(emptied->exchange, INSTANCE, &message));
    assert_false(auth_is_confirmed(emptied->auth));
    assert_true(deliver(leader, emptied, INSTANCE));
    assert_true(auth_is_confirmed(emptied->auth));
    buf_deinit(&frame);
}

/* Otherwise such a field could hide the stamp after it. */
static void test_frame_with_unknown_wire_type_is_refused_by_the_decoder(void **)
{
    static const uint64_t wire_types[] = {3, 4, 6, 7};
    for (size_t i = 0; i < sizeof(wire_types) / sizeof(wire_types[0]); i++) {
        struct msg_frame message = {
            .cluster_id = CLUSTER, .group_id = GROUP, .from = 1, .foundation = INSTANCE};
        struct buf frame = {0};
        msg_frame_encode(&message, &frame);
        put_varint(&frame, 72 << 3 | wire_types[i]);
        put_u64(&frame, 0);
        assert_int_not_equal(msg_frame_decode(buf_view(&frame), &message), 0);
        buf_deinit(&frame);
    }
}

struct controllers {
    struct roles roles;
    struct roles_history history;
};

/* Returns the delta. */
static struct bytes add_user(struct controllers *controllers, uint64_t at_ms)
{
    struct roles_change change = {.kind = ROLES_USER_ADD, .at_ms = at_ms};
    uint64_t version = controllers->roles.version;
    char why[256];
    (void)snprintf(change.user, sizeof(change.user), "user-%u", controllers->roles.user_count);
    assert_int_equal(roles_change(&controllers->roles, &change, why, sizeof(why)), 0);
    roles_history_record(&controllers->history, version, &controllers->roles, &change);
    return roles_history_find(&controllers->history,
                              (struct roles_span){version, controllers->roles.version});
}

static void send_all(const struct controllers *controllers, struct replica *replica)
{
    struct buf bytes = {0};
    roles_encode(&controllers->roles, &bytes);
    auth_take_roles(replica->auth, buf_view(&bytes));
    auth_confirm(replica->auth, AUTH_OWN_CONTROLLERS);
    auth_save(replica->auth);
    buf_deinit(&bytes);
}

/* Both replicas get 500 users. */
static struct controllers start_controllers(struct replica *replicas)
{
    struct controllers controllers = {.roles = {.version = 200, .foundation = 1, .secret = 5}};
    hosts_add_address(&controllers.roles.hosts, "db:1", GROUP);
    for (int i = 0; i < 500; i++) {
        (void)add_user(&controllers, 0);
    }
    send_all(&controllers, &replicas[0]);
    send_all(&controllers, &replicas[1]);
    return controllers;
}

static void stop_controllers(struct controllers *controllers)
{
    roles_deinit(&controllers->roles);
    roles_history_clear(&controllers->history);
}

static void read_user_count(void *count, const struct roles *roles)
{
    *(uint32_t *)count = roles->user_count;
}

static void assert_has_users(struct replica *replica, const struct controllers *controllers)
{
    struct roles stored = {0};
    uint32_t count = 0;
    auth_read_roles(replica->auth, read_user_count, &count);
    assert_int_equal(count, controllers->roles.user_count);
    assert_int_equal(rules_file_load(vfs_system(), replica->dir, &stored), RULES_FILE_VALID);
    assert_int_equal(stored.version, controllers->roles.version);
    assert_int_equal(stored.user_count, count);
    roles_deinit(&stored);
}

static void test_new_user_travels_and_is_stored_as_a_delta(void **state)
{
    struct replica *leader = *state;
    struct replica *follower = leader + 1;
    struct controllers controllers = start_controllers(leader);
    for (int i = 0; i < 30; i++) { /* more than a journal holds */
        assert_true(deliver(follower, leader, INSTANCE));
        struct bytes delta = add_user(&controllers, 0);
        auth_take_roles(leader->auth, delta);
        assert_true(deliver(leader, follower, INSTANCE));
        assert_in_range(follower->received_bytes, 1, 300);
        assert_has_users(follower, &controllers);
        auth_take_roles(follower->auth, delta);
        assert_has_users(follower, &controllers);
        assert_has_users(leader, &controllers);
    }
    stop_controllers(&controllers);
}

static void test_rules_without_their_journal_are_not_trusted(void **state)
{
    struct replica *replica = *state;
    struct controllers controllers = start_controllers(replica);
    struct roles stored = {0};
    char path[VFS_PATH_BYTES_MAX];
    auth_take_roles(replica->auth, add_user(&controllers, 0));
    assert_int_equal(vfs_path(path, replica->dir, "roles.deltas"), 0);
    assert_int_equal(remove(path), 0);
    assert_int_equal(rules_file_load(vfs_system(), replica->dir, &stored), RULES_FILE_MISMATCH);
    roles_deinit(&stored);
    stop_controllers(&controllers);
}

static void test_delta_to_rules_that_were_not_adopted_counts_once_they_follow(void **state)
{
    struct replica *replica = *state;
    struct controllers controllers = start_controllers(replica);
    controllers.roles.version -= 100;
    send_all(&controllers, replica);
    auth_take_roles(replica->auth, add_user(&controllers, 0));
    assert_int_equal(auth_roles_version(replica->auth), 700);
    auth_take_roles(replica->auth, add_user(&controllers, 1000));
    assert_has_users(replica, &controllers);
    stop_controllers(&controllers);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_frame_without_needed_rules_is_dropped),
        TEST(test_restarted_replica_denies_only_after_a_frame_or_its_deadline),
        TEST(test_rules_of_another_group_are_ignored),
        TEST(test_migration_waits_for_the_rules_of_the_source),
        TEST(test_new_controllers_without_the_secret_are_overruled),
        TEST(test_new_user_travels_and_is_stored_as_a_delta),
        TEST(test_rules_without_their_journal_are_not_trusted),
        TEST(test_delta_to_rules_that_were_not_adopted_counts_once_they_follow),
        TEST(test_frame_with_unreadable_rules_is_dropped),
        TEST(test_frame_with_unknown_wire_type_is_refused_by_the_decoder),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
