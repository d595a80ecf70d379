/* Who is let in, by the guard that stands before every handler: tokens, names of certificates,
 * servers, and what a restart goes by. Each method of the tables with each right:
 * tests/integration/cluster/auth_probe.c. */
#include "proto/request/reservation.h"
#include "proto/transaction.h"
#include "support/base_test.h"
#include "support/keywords.h"

#include "base/limits/budget.h"
#include "base/node/link.h"
#include "proto/command.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/ranges/scan/scan_parts.h"
#include "server/auth/audit.h"
#include "server/auth/auth.h"
#include "server/auth/request.h"
#include "server/auth/rules_file.h"
#include "server/auth/token.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct fixture {
    struct auth *auth;
    struct roles roles;
    char dir[64];
    char token[TOKEN_TEXT_BYTES_MAX];
};

static void tell(struct fixture *fixture, enum roles_change_kind kind, const char *user,
                 const char *role)
{
    struct roles_change change = {.kind = kind, .rights = RIGHT_READ, .by = "root"};
    uint8_t stored[ROLES_TOKEN_BYTES];
    struct buf bytes = {0};
    char why[256] = "";
    snprintf(change.user, sizeof(change.user), "%s", user);
    snprintf(change.role, sizeof(change.role), "%s", role);
    if (kind == ROLES_USER_TOKEN) {
        token_make(user, fixture->token, stored);
        change.token = bytes_of(stored, sizeof(stored));
    } else if (kind == ROLES_ROLE_GRANT) {
        change.prefix = bytes_of_string("k/");
    }
    if (roles_change(&fixture->roles, &change, why, sizeof(why)) != 0) {
        fail_msg("%s", why);
    }
    roles_encode(&fixture->roles, &bytes);
    auth_take_roles(fixture->auth, buf_view(&bytes));
    buf_deinit(&bytes);
}

static void open_auth(struct fixture *fixture)
{
    char why[256] = "";
    const struct auth_options options = {.vfs = vfs_system(), .dir = fixture->dir};
    if (auth_create(&options, &fixture->auth, why, sizeof(why)) != 0) {
        fail_msg("%s", why);
    }
}

static int setup(void **state)
{
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    snprintf(fixture->dir, sizeof(fixture->dir), "/tmp/shardkv-auth-XXXXXX");
    assert_non_null(mkdtemp(fixture->dir));
    roles_init(&fixture->roles);
    open_auth(fixture);
    assert_false(auth_is_on(auth_guard(fixture->auth)));
    tell(fixture, ROLES_USER_ADD, "root", "");
    tell(fixture, ROLES_USER_GRANT, "root", ROLES_ADMIN);
    tell(fixture, ROLES_ROLE_ADD, "", "r");
    tell(fixture, ROLES_ROLE_GRANT, "", "r");
    tell(fixture, ROLES_USER_ADD, "bob", "");
    tell(fixture, ROLES_USER_GRANT, "bob", "r");
    assert_false(auth_is_on(auth_guard(fixture->auth)));
    tell(fixture, ROLES_ENABLE, "", "");
    assert_true(auth_is_on(auth_guard(fixture->auth)));
    *state = fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    auth_destroy(fixture->auth);
    roles_deinit(&fixture->roles);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, fixture->dir), 0);
    free(fixture);
    return 0;
}

static struct rpc_caller named(const char *name, const char *token)
{
    return (struct rpc_caller){
        .peer = "ipv4:127.0.0.1:1", .is_certified = true, .common_name = name, .token = token};
}

static int ask(struct fixture *fixture, const char *method, struct rpc_caller caller,
               const char *key, char *text)
{
    struct rpc_guard *guard = auth_guard(fixture->auth);
    char unused[RPC_ERROR_TEXT_BYTES_MAX];
    struct buf request = {0};
    void *note = NULL;
    if (key != NULL) {
        msg_get_request_encode(&(struct msg_get_request){.key = bytes_of_string(key)}, &request);
    }
    int error = guard->admit(guard->context, method, &caller, buf_view(&request), &note,
                             text != NULL ? text : unused);
    if (note != NULL) {
        guard->answered(guard->context, note, 0);
    }
    buf_deinit(&request);
    return error;
}

static void test_refusals_name_user_right_and_key(void **state)
{
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    assert_int_equal(ask(*state, METHOD_KV_GET, named("bob", ""), "k/1", NULL), 0);
    assert_int_equal(ask(*state, METHOD_KV_PUT, named("bob", ""), "k/1", text), ERR_DENIED);
    assert_keywords(text, "'bob' & write & 'k/1'");
    assert_int_equal(ask(*state, METHOD_CONTROLLER_LEAVE, named("bob", ""), NULL, text),
                     ERR_DENIED);
    assert_keywords(text, "'bob' & admin & /shardkv.v1.Controller/Leave");
    assert_int_equal(ask(*state, METHOD_KV_GET, named("eve", ""), "k/1", text), ERR_DENIED);
    assert_keywords(text, "no user & 'eve' & read & 'k/1'");
}

static void test_a_token_says_who_comes_whatever_the_certificate(void **state)
{
    struct fixture *fixture = *state;
    tell(fixture, ROLES_USER_TOKEN, "bob", "");
    char former[TOKEN_TEXT_BYTES_MAX];
    memcpy(former, fixture->token, sizeof(former));
    assert_int_equal(ask(fixture, METHOD_KV_GET, named("eve", former), "k/1", NULL), 0);
    assert_int_equal(ask(fixture, METHOD_CONTROLLER_LEAVE, named("root", former), NULL, NULL),
                     ERR_DENIED);
    /* One that is not right is nobody's, however good the certificate. */
    assert_int_equal(ask(fixture, METHOD_CONTROLLER_LEAVE, named("root", "x"), NULL, NULL),
                     ERR_DENIED);
    for (size_t i = 0; former[i] != '\0'; i++) {
        char wrong[TOKEN_TEXT_BYTES_MAX];
        memcpy(wrong, former, sizeof(wrong));
        wrong[i] = wrong[i] == '0' ? '1' : '0';
        assert_int_equal(ask(fixture, METHOD_KV_GET, named("bob", wrong), "k/1", NULL), ERR_DENIED);
    }
    tell(fixture, ROLES_USER_TOKEN, "bob", "");
    assert_int_equal(ask(fixture, METHOD_KV_GET, named("bob", former), "k/1", NULL), ERR_DENIED);
    assert_int_equal(ask(fixture, METHOD_KV_GET, named("bob", fixture->token), "k/1", NULL), 0);
    struct rpc_caller plain = named("", fixture->token);
    plain.is_certified = false; /* in the clear */
    assert_int_equal(ask(fixture, METHOD_KV_GET, plain, "k/1", NULL), ERR_DENIED);
}

static void test_servers_are_known_by_the_hosts_of_their_certificates(void **state)
{
    struct fixture *fixture = *state;
    static const char *const members[] = {"db1.example:7000", "[::1]:7000", "10.0.0.3:7000"};
    auth_know_servers(fixture->auth, AUTH_FROM_MEMBERS, members, 3);
    const struct {
        const char *common_name, *name;
        bool is_server;
    } cases[] = {
        {"x", "db1.example", true},     {"x", "DB1.example", true},  {"x", "db2.example", false},
        {"x", "*.example", true},       {"x", "*.xample", false},    {"x", "*", false},
        {"x", "0:0:0:0:0:0:0:1", true}, {"x", "10.0.0.3", true},     {"x", "10.0.0.30", false},
        {"db1.example", "x", false},    {"db1.example", NULL, true}, {"", "example", false},
        {"x", "db1.example.", true},    {"x", ".", false},           {"x", "", false},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct rpc_caller caller = named(cases[i].common_name, "");
        caller.names = &cases[i].name;
        caller.name_count = cases[i].name != NULL ? 1 : 0;
        int error = ask(fixture, METHOD_PEER_MESSAGES, caller, NULL, NULL);
        if ((error == 0) != cases[i].is_server) {
            fail_msg("common name '%s', name '%s'", cases[i].common_name, cases[i].name);
        }
        /* A server is no administrator, and reads no keys. */
        assert_int_equal(ask(fixture, METHOD_CONTROLLER_LEAVE, caller, NULL, NULL), ERR_DENIED);
        assert_int_equal(ask(fixture, METHOD_KV_GET, caller, "k/1", NULL), ERR_DENIED);
    }
}

static void test_rules_survive_a_restart_and_older_ones_change_nothing(void **state)
{
    struct fixture *fixture = *state;
    struct buf old = {0};
    roles_encode(&fixture->roles, &old);
    tell(fixture, ROLES_USER_DELETE, "bob", "");
    auth_take_roles(fixture->auth, buf_view(&old));
    assert_int_equal(ask(fixture, METHOD_KV_GET, named("bob", ""), "k/1", NULL), ERR_DENIED);
    auth_take_roles(fixture->auth, bytes_of("\x01garbage", 8));
    auth_destroy(fixture->auth);
    open_auth(fixture);
    assert_true(auth_is_on(auth_guard(fixture->auth)));
    assert_int_equal(auth_roles_version(fixture->auth), fixture->roles.version);
    assert_int_equal(ask(fixture, METHOD_KV_GET, named("bob", ""), "k/1", NULL), ERR_DENIED);
    assert_int_equal(ask(fixture, METHOD_KV_GET, named("root", ""), "k/1", NULL), 0);
    tell(fixture, ROLES_DISABLE, "", "");
    assert_false(auth_is_on(auth_guard(fixture->auth)));
    buf_deinit(&old);
}

static void test_a_block_is_judged_by_operation(void **state)
{
    struct fixture *fixture = *state;
    static const char *const keys[] = {"k/1", "other", "k/2"};
    struct rpc_caller bob = named("bob", "");
    bool refused[3] = {false};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct buf block = {0};
    block_put_header(&block, &(struct block_header){.count = 3});
    for (size_t i = 0; i < 3; i++) {
        block_put_op(&block, &(struct op){.kind = OP_GET, .key = bytes_of_string(keys[i])});
    }
    assert_int_equal(auth_judge_block(fixture->auth, &bob, buf_view(&block), refused, text), 1);
    assert_true(!refused[0] && refused[1] && !refused[2]);
    assert_keywords(text, "'bob' & read & 'other'");
    assert_int_equal(auth_judge_block(fixture->auth, NULL, buf_view(&block), refused, text), 3);
    buf_deinit(&block);
}

static bool may_delete(struct fixture *fixture, const char *start, const char *end)
{
    struct buf span = {0};
    struct buf block = {0};
    span_put(&span, &(struct lock_span){.mode = SPAN_EXCLUSIVE,
                                        .start = bytes_of_string(start),
                                        .end = bytes_of_string(end)});
    block_put_header(&block, &(struct block_header){.count = 1});
    txn_part_put_op(&block, &(struct op){.kind = OP_TXN_PART, .key = bytes_of_string("k/1")},
                    &(struct txn_part){.verb = TXN_DELETE_RANGE, .spans = buf_view(&span)});
    struct rpc_caller bob = named("bob", "");
    bool refused = false;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    (void)auth_judge_block(fixture->auth, &bob, buf_view(&block), &refused, text);
    buf_deinit(&block);
    buf_deinit(&span);
    return !refused;
}

static void test_range_deletion_needs_write_permission_on_all_keys(void **state)
{
    struct fixture *fixture = *state;
    assert_false(may_delete(fixture, "k/1", "k/2"));
    const struct roles_change grant = {.kind = ROLES_ROLE_GRANT,
                                       .rights = RIGHT_READ | RIGHT_WRITE,
                                       .role = "r",
                                       .prefix = bytes_of_string("k/1"),
                                       .by = "root"};
    char why[256] = "";
    assert_int_equal(roles_change(&fixture->roles, &grant, why, sizeof(why)), 0);
    tell(fixture, ROLES_USER_ADD, "carol", ""); /* publishes the grant */
    assert_true(may_delete(fixture, "k/1", "k/2"));
    assert_false(may_delete(fixture, "k/1", "k/20"));
    assert_false(may_delete(fixture, "k/0", "k/2"));
    assert_false(may_delete(fixture, "k/1", ""));
}

static void test_who_reads_all_keys_is_told_apart(void **state)
{
    struct fixture *fixture = *state;
    struct rpc_caller root = named("root", "");
    struct rpc_caller bob = named("bob", "");
    struct rpc_caller eve = named("eve", "");
    assert_true(auth_reads_all(NULL, &eve));
    assert_true(auth_reads_all(fixture->auth, &root));
    assert_false(auth_reads_all(fixture->auth, &bob)); /* some of them */
    assert_false(auth_reads_all(fixture->auth, &eve));
    tell(fixture, ROLES_DISABLE, "", "");
    assert_true(auth_reads_all(fixture->auth, &eve));
}

static void test_unreadable_certificate_is_denied(void **state)
{
    struct rpc_caller root = named("root", "");
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    root.certificate = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    for (int i = 0; i < 2; i++) { /* the second call would find it in the cache */
        assert_int_equal(ask(*state, METHOD_KV_GET, root, "k/1", text), ERR_DENIED);
        assert_keywords(text, "certificate & unreadable");
    }
}

static void test_each_scan_of_a_bundle_needs_permission(void **state)
{
    const struct fixture *fixture = *state;
    static const char *const starts[] = {"k/", "k/5", "k.", "k/6"};
    struct rpc_guard *guard = auth_guard(fixture->auth);
    const struct rpc_caller bob = named("bob", "");
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct buf bundle = {0};
    for (size_t i = 0; i < 4; i++) {
        struct buf part = {0};
        msg_scan_request_encode(&(struct msg_scan_request){.start_key = bytes_of_string(starts[i]),
                                                           .before_key = bytes_of_string("k0")},
                                &part);
        scan_parts_append(&bundle, buf_view(&part));
        assert_int_equal(
            guard->admit(guard->context, METHOD_KV_SCAN, &bob, buf_view(&part), NULL, text),
            i == 2 ? ERR_DENIED : 0);
        assert_int_equal(
            guard->admit(guard->context, METHOD_KV_SCAN, &bob, buf_view(&bundle), NULL, text),
            i >= 2 ? ERR_DENIED : 0);
        buf_deinit(&part);
    }
    buf_deinit(&bundle);
}

static void test_malformed_request_is_not_admitted(void **state)
{
    const struct fixture *fixture = *state;
    static const char *const methods[] = {METHOD_KV_GET, METHOD_KV_PUT, METHOD_KV_SCAN,
                                          METHOD_KV_FILL, METHOD_KV_SNAPSHOT};
    struct rpc_guard *guard = auth_guard(fixture->auth);
    const struct rpc_caller bob = named("bob", "");
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    for (size_t i = 0; i < sizeof(methods) / sizeof(methods[0]); i++) {
        if (guard->admit(guard->context, methods[i], &bob, bytes_of_string("\x0a\x7f"), NULL,
                         text) == 0) {
            fail_msg("%s", methods[i]);
        }
    }
}

static void test_rules_that_cannot_be_saved_are_not_trusted_after_a_restart(void **state)
{
    struct fixture *fixture = *state;
    const struct vfs *vfs = vfs_system();
    char check[VFS_PATH_BYTES_MAX];
    struct roles loaded;
    roles_init(&loaded);
    /* A directory in its place makes both the save and the usual invalidation fail. */
    assert_int_equal(vfs_path(check, fixture->dir, "roles.check"), 0);
    assert_int_equal(unlink(check), 0);
    assert_int_equal(mkdir(check, 0700), 0);
    tell(fixture, ROLES_USER_DELETE, "bob", "");
    assert_int_equal(ask(fixture, METHOD_KV_GET, named("bob", ""), "k/1", NULL), ERR_DENIED);
    assert_int_equal(rmdir(check), 0);
    assert_int_not_equal(rules_file_load(vfs, fixture->dir, &loaded), RULES_FILE_VALID);
    assert_null(roles_find_user(&loaded, "bob"));
    roles_deinit(&loaded);
}

static void test_audit_log_that_cannot_be_opened_stops_the_start(void **state)
{
    const struct fixture *fixture = *state;
    const struct auth_options options = {
        .vfs = vfs_system(), .dir = fixture->dir, .audit_log = fixture->dir};
    struct auth *auth = NULL;
    char why[256] = "";
    assert_int_equal(auth_create(&options, &auth, why, sizeof(why)), ERR_IO);
    assert_null(auth);
    assert_non_null(strstr(why, fixture->dir));
}

static void test_audit_log_follows_a_rotation_and_escapes_names(void **state)
{
    const struct fixture *fixture = *state;
    char path[VFS_PATH_BYTES_MAX];
    char rotated[VFS_PATH_BYTES_MAX];
    char why[256];
    struct audit *audit = NULL;
    struct buf text = {0};
    assert_int_equal(vfs_path(path, fixture->dir, "audit"), 0);
    assert_int_equal(vfs_path(rotated, fixture->dir, "audit.1"), 0);
    assert_int_equal(audit_open(path, &audit, why, sizeof(why)), 0);
    assert_int_equal(rename(path, rotated), 0);
    audit_write(audit, &(struct audit_event){.event = "refused",
                                             .user = "a\",\"b\\\n",
                                             .peer = "",
                                             .method = "",
                                             .error = ERR_DENIED});
    audit_close(audit);
    assert_int_equal(vfs_read_all(vfs_system(), path, 4096, &text), 0);
    buf_append(&text, "", 1);
    assert_non_null(strstr((const char *)text.data, "\"user\":\"a\\\",\\\"b\\\\\\u000a\","));
    buf_deinit(&text);
}

static void test_audit_description_omits_keys(void **state)
{
    (void)state;
    struct buf request = {0};
    char what[256];
    msg_json_request_encode(&(struct msg_json_request){.json = bytes_of_string(
                                                           "{\"ttl_ms\":5,\"token_key\":\"s3\"}")},
                            &request);
    request_describe(request_method_find(METHOD_CONTROLLER_CHANGE_NODES), buf_view(&request), what,
                     sizeof(what));
    assert_string_equal(what, "{\"ttl_ms\":5,\"token_key\"");
    buf_deinit(&request);
}

static void test_reports_are_limited_while_authorization_is_off(void **state)
{
    struct fixture *fixture = *state;
    tell(fixture, ROLES_DISABLE, "", "");
    const struct rpc_guard *guard = auth_guard(fixture->auth);
    const struct rpc_caller bob = named("bob", "");
    assert_int_not_equal(guard->account(guard->context, METHOD_CONTROLLER_REPORT, &bob),
                         ACCOUNT_CLUSTER);
    assert_int_equal(guard->account(guard->context, METHOD_CONTROLLER_HEARTBEAT, &bob),
                     ACCOUNT_CLUSTER);
}

static void become_empty_controller(struct fixture *fixture)
{
    char why[256] = "";
    const struct auth_options options = {
        .vfs = vfs_system(), .dir = fixture->dir, .uses_tls = true, .is_controller = true};
    auth_destroy(fixture->auth);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, fixture->dir), 0);
    assert_int_equal(mkdir(fixture->dir, S_IRWXU), 0);
    assert_int_equal(auth_create(&options, &fixture->auth, why, sizeof(why)), 0);
}

static bool admits(struct fixture *fixture, const char *method, const char *name)
{
    return ask(fixture, method, named(name, ""), NULL, NULL) == 0;
}

static void test_empty_controller_admits_only_trusted_names(void **state)
{
    struct fixture *fixture = *state;
    become_empty_controller(fixture);
    assert_true(admits(fixture, METHOD_PEER_MESSAGES, "a")); /* as released */
    auth_trust_only(fixture->auth, "a, root");
    assert_true(admits(fixture, METHOD_PEER_MESSAGES, "a"));
    assert_false(admits(fixture, METHOD_PEER_MESSAGES, "bob"));

    auth_know_servers(fixture->auth, AUTH_FROM_MEMBERS, (const char *[]){"b:7000"}, 1);
    auth_confirm(fixture->auth, AUTH_OWN_CONTROLLERS);
    assert_true(admits(fixture, METHOD_PEER_MESSAGES, "b"));
    assert_false(admits(fixture, METHOD_PEER_MESSAGES, "bob"));
    assert_true(admits(fixture, METHOD_CONTROLLER_LEAVE, "root"));
    assert_false(admits(fixture, METHOD_CONTROLLER_LEAVE, "roo"));
    assert_false(admits(fixture, METHOD_CONTROLLER_LEAVE, ""));

    tell(fixture, ROLES_USER_ADD, "ann", ""); /* the rules replace the flag */
    assert_true(admits(fixture, METHOD_CONTROLLER_QUERY, "bob"));
    assert_false(admits(fixture, METHOD_CONTROLLER_LEAVE, "a"));
}

/* Runs last, because the process keeps the link. */
static void test_empty_controller_admits_only_leaders_that_its_node_names(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(node_link_create(), 0);
    become_empty_controller(fixture);
    assert_false(admits(fixture, METHOD_PEER_MESSAGES, "a"));
    auth_know_servers(fixture->auth, AUTH_FROM_JOIN, (const char *[]){"removed:7400"}, 1);
    auth_know_servers(fixture->auth, AUTH_FROM_NODE, (const char *[]){"a:7402"}, 1);
    assert_true(admits(fixture, METHOD_PEER_MESSAGES, "a"));
    assert_false(admits(fixture, METHOD_PEER_MESSAGES, "removed"));
    auth_know_servers(fixture->auth, AUTH_FROM_NODE, (const char *[]){"moved:7402"}, 1);
    assert_true(admits(fixture, METHOD_PEER_MESSAGES, "moved"));
    assert_false(admits(fixture, METHOD_PEER_MESSAGES, "a"));
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_reports_are_limited_while_authorization_is_off),
        TEST(test_refusals_name_user_right_and_key),
        TEST(test_a_token_says_who_comes_whatever_the_certificate),
        TEST(test_servers_are_known_by_the_hosts_of_their_certificates),
        TEST(test_rules_survive_a_restart_and_older_ones_change_nothing),
        TEST(test_a_block_is_judged_by_operation),
        TEST(test_range_deletion_needs_write_permission_on_all_keys),
        TEST(test_who_reads_all_keys_is_told_apart),
        TEST(test_unreadable_certificate_is_denied),
        TEST(test_each_scan_of_a_bundle_needs_permission),
        TEST(test_malformed_request_is_not_admitted),
        TEST(test_rules_that_cannot_be_saved_are_not_trusted_after_a_restart),
        TEST(test_audit_log_that_cannot_be_opened_stops_the_start),
        TEST(test_audit_log_follows_a_rotation_and_escapes_names),
        TEST(test_audit_description_omits_keys),
        TEST(test_empty_controller_admits_only_trusted_names),
        TEST(test_empty_controller_admits_only_leaders_that_its_node_names),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
