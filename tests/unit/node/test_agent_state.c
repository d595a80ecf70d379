/* A node's state file, key and certificate, with conflicting flags and a disk that refuses writes. */
#include "support/base_test.h"

#include "base/vfs/vfs.h"
#include "node/agent_internal.h"

#include <sys/stat.h>

enum { FILE_BYTES_MAX = 64 * 1024, CLUSTER_UID = 7 };

static char data[VFS_PATH_BYTES_MAX];
static struct agent agent;
static struct vfs unlocked_vfs;

static int skip_lock(void *context, const char *path)
{
    (void)context, (void)path;
    return 0;
}

/* The linker chooses these names. */
/* NOLINTBEGIN(bugprone-reserved-identifier) */
const struct vfs *__real_vfs_system(void);
const struct vfs *__wrap_vfs_system(void);

/* A lock lasts until the process exits, and these tests restart the node within one process. */
const struct vfs *__wrap_vfs_system(void)
{
    unlocked_vfs = *__real_vfs_system();
    unlocked_vfs.lock = skip_lock;
    return &unlocked_vfs;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static const char *path_of(const char *name)
{
    static char path[VFS_PATH_BYTES_MAX];
    assert_int_equal(vfs_path(path, data, name), 0);
    return path;
}

static bool exists(const char *name)
{
    return access(path_of(name), F_OK) == 0;
}

/* A directory in place of the temporary file makes the write fail, also for root. */
static void block(const char *temporary)
{
    assert_int_equal(vfs_make_dirs(vfs_system(), path_of(temporary)), 0);
}

static void write_file(const char *name, const char *text)
{
    assert_int_equal(vfs_write_atomic(vfs_system(), data, name, bytes_of_string(text)), 0);
}

/* The result is valid until the next call. */
static const char *read_file(const char *name)
{
    static char text[FILE_BYTES_MAX + 1];
    struct buf bytes = {0};
    assert_int_equal(vfs_read_all(vfs_system(), path_of(name), FILE_BYTES_MAX, &bytes), 0);
    memcpy(text, bytes.data, bytes.size);
    text[bytes.size] = '\0';
    buf_deinit(&bytes);
    return text;
}

static void stop(void)
{
    json_decref(agent.state);
    json_decref(agent.saved_state);
    memset(&agent, 0, sizeof(agent));
}

static bool restart(const struct agent_settings *settings)
{
    stop();
    assert_int_equal(pthread_mutex_init(&agent.mutex, NULL), 0);
    agent.settings = *settings;
    agent.settings.data = data;
    return agent__open_state(&agent);
}

static const struct agent_settings plaintext = {0};
static const struct agent_settings insecure = {.insecure = true};
static const struct agent_settings with_token = {.has_token = true};
static const struct agent_settings own_ca = {.tls = {"ca.pem", "own.pem", "own.key"}};

static void start_member(const struct agent_settings *settings)
{
    assert_true(restart(settings));
    assert_int_equal(json_object_set_new(agent.state, "cluster_uid", json_integer(CLUSTER_UID)), 0);
    assert_true(agent__save_state(&agent));
}

static void assert_refused(const struct agent_settings *settings, enum server_exit code)
{
    static char before[FILE_BYTES_MAX + 1];
    (void)snprintf(before, sizeof(before), "%s", read_file("node.json"));
    assert_false(restart(settings));
    assert_int_equal(agent.exit_code, code);
    assert_string_equal(read_file("node.json"), before);
}

static int setup(void **state)
{
    (void)state;
    const char *parent = getenv("TMPDIR");
    (void)snprintf(data, sizeof(data), "%s/agent-state-XXXXXX", parent != NULL ? parent : "/tmp");
    return mkdtemp(data) == NULL;
}

static int teardown(void **state)
{
    (void)state;
    const struct vfs *vfs = vfs_system();
    stop();
    return vfs->remove_tree(vfs->context, data);
}

static void test_new_node_does_not_start_with_an_unsaved_id(void **state)
{
    (void)state;
    block("node.json.tmp");
    assert_false(restart(&plaintext));
    assert_int_equal(agent.exit_code, SERVER_EXIT_DISK);
    assert_false(exists("node.json"));
    /* With this directory, the next start would report a lost state file. */
    assert_false(exists("replicas"));
    assert_int_equal(rmdir(path_of("node.json.tmp")), 0);
    assert_true(restart(&plaintext));
}

static void test_member_keeps_running_and_saves_later(void **state)
{
    (void)state;
    start_member(&plaintext);
    block("node.json.tmp");
    assert_int_equal(json_object_set_new(agent.state, "cluster", json_string("renamed")), 0);
    assert_true(agent__save_state(&agent));
    assert_false(agent.is_stopping);
    assert_non_null(strstr(agent.problem, "cannot write node.json"));
    assert_null(strstr(read_file("node.json"), "renamed"));

    assert_int_equal(rmdir(path_of("node.json.tmp")), 0);
    assert_true(agent__save_state(&agent));
    assert_true(restart(&plaintext));
    assert_string_equal(json_text(agent.state, "cluster"), "renamed");
}

static void test_member_starts_without_writing(void **state)
{
    (void)state;
    start_member(&with_token);
    block("node.json.tmp");
    assert_true(restart(&plaintext));
    assert_int_equal(agent.security, AGENT_BUILTIN_CA);
}

/* Otherwise the next start would serve in plaintext again, or create a second CA. */
static void test_switch_to_tls_must_be_saved(void **state)
{
    (void)state;
    start_member(&plaintext);
    block("node.json.tmp");
    assert_refused(&with_token, SERVER_EXIT_DISK);
    assert_refused(&own_ca, SERVER_EXIT_DISK);
}

static void test_state_of_a_newer_version_is_kept(void **state)
{
    (void)state;
    write_file("node.json", "{\"format\": 2}");
    assert_refused(&plaintext, SERVER_EXIT_FAILURE);
}

static void test_own_ca_is_not_dropped(void **state)
{
    (void)state;
    start_member(&own_ca);
    assert_refused(&plaintext, SERVER_EXIT_USAGE);
    assert_refused(&insecure, SERVER_EXIT_USAGE);
    assert_refused(&with_token, SERVER_EXIT_USAGE);
    assert_true(restart(&own_ca));
}

static void test_one_of_several_insecure_nodes_creates_no_ca(void **state)
{
    (void)state;
    start_member(&insecure);
    assert_int_equal(
        json_object_set_new(agent.state, "neighbors", json_pack("[s]", "127.0.0.2:7000")), 0);
    assert_true(agent__save_state(&agent));
    assert_refused(&with_token, SERVER_EXIT_USAGE);
}

static void test_metrics_tls_does_not_fall_back_to_plaintext(void **state)
{
    (void)state;
    static const struct agent_settings settings = {.metrics = "127.0.0.1:9000",
                                                   .metrics_tls = true};
    start_member(&plaintext);
    assert_refused(&settings, SERVER_EXIT_USAGE);
}

static void test_corrupt_key_is_not_replaced(void **state)
{
    (void)state;
    start_member(&with_token);
    assert_int_equal(mkdir(path_of("tls"), S_IRWXU), 0);
    write_file("key", "not a key");
    assert_int_equal(rename(path_of("key"), agent.tls.key), 0);
    assert_null(agent__public_key(&agent));
    assert_int_equal(agent.exit_code, SERVER_EXIT_DISK);
    assert_string_equal(read_file("tls/node.key"), "not a key");
}

static void test_unsaved_key_is_not_used(void **state)
{
    (void)state;
    start_member(&with_token);
    block("tls/node.key.tmp");
    assert_null(agent__public_key(&agent));
    assert_int_equal(agent.exit_code, SERVER_EXIT_DISK);
    assert_false(exists("tls/node.key"));
}

static void test_certificate_is_not_saved_without_its_ca(void **state)
{
    (void)state;
    start_member(&with_token);
    json_t *bootstrap = json_object();
    agent__create_ca(&agent, bootstrap);
    block("tls/ca.pem.tmp");
    assert_false(agent__certify_self(&agent, bootstrap));
    assert_int_equal(agent.exit_code, SERVER_EXIT_DISK);
    assert_false(exists("tls/node.pem"));

    assert_int_equal(rmdir(path_of("tls/ca.pem.tmp")), 0);
    assert_true(agent__certify_self(&agent, bootstrap));
    assert_true(agent__read_certificate(&agent).expires_ms > 0);
    json_decref(bootstrap);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_new_node_does_not_start_with_an_unsaved_id),
        TEST(test_member_keeps_running_and_saves_later),
        TEST(test_member_starts_without_writing),
        TEST(test_switch_to_tls_must_be_saved),
        TEST(test_state_of_a_newer_version_is_kept),
        TEST(test_own_ca_is_not_dropped),
        TEST(test_one_of_several_insecure_nodes_creates_no_ca),
        TEST(test_metrics_tls_does_not_fall_back_to_plaintext),
        TEST(test_corrupt_key_is_not_replaced),
        TEST(test_unsaved_key_is_not_used),
        TEST(test_certificate_is_not_saved_without_its_ca),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
