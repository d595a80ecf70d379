/* Replica 1 issues vouchers and is reverted. Replica 2 keeps them; the rules do not know its host. */
#include "support/base_test.h"

#include "proto/methods.h"
#include "server/auth/auth.h"
#include <stdio.h>
#include <stdlib.h>

enum { ISSUER = 1 };

static char issuer_dir[64], peer_dir[64], path[VFS_PATH_BYTES_MAX];
static struct auth *issuer;
static struct vouchers *peer;
static const char *secret;
static bool is_committed;
static struct buf snapshot; /* of the issuer's file, while it was alone */

static void set_voters(uint64_t index, uint32_t count, uint32_t voter_count)
{
    struct buf voucher = {0};
    const struct vouchers_membership membership = {index, count, voter_count, is_committed,
                                                   bytes_of_string(secret)};
    vouchers_save(auth_vouchers(issuer), membership);
    vouchers_save(auth_vouchers(issuer), membership); /* signs the index that is now stored */
    vouchers_issue(auth_vouchers(issuer), &voucher);
    vouchers_keep(peer, ISSUER, buf_view(&voucher));
    vouchers_save(peer, membership);
    buf_deinit(&voucher);
}

static void set_members(uint64_t index, uint32_t count)
{
    set_voters(index, count, count);
}

/* Restarts both, with the issuer as the only member. */
static void restart_at(uint64_t index)
{
    const struct auth_options options = {.vfs = vfs_system(), .dir = issuer_dir};
    char why[256];
    struct buf roles = {0};
    auth_destroy(issuer);
    vouchers_destroy(peer);
    assert_int_equal(auth_create(&options, &issuer, why, sizeof(why)), 0);
    roles_encode(&(struct roles){.version = 1, .foundation = 1, .enabled = true}, &roles);
    auth_take_roles(issuer, buf_view(&roles));
    buf_deinit(&roles);
    peer = vouchers_load(vfs_system(), peer_dir, clock_system());
    set_members(index, 1);
}

static void restart(void)
{
    restart_at(1);
}

static void take_snapshot(void)
{
    buf_clear(&snapshot);
    assert_int_equal(vfs_read_all(vfs_system(), path, 4096, &snapshot), 0);
}

static void revert(void)
{
    assert_int_equal(vfs_write_synced(vfs_system(), path, buf_view(&snapshot)), 0);
    restart();
}

/* `flipped`: the offset of a byte to corrupt, or SIZE_MAX. */
static int call(const char *method, size_t flipped)
{
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct buf vouchers = {0};
    vouchers_present(peer, ISSUER, &vouchers);
    if (flipped < vouchers.size) {
        vouchers.data[flipped] ^= 0x40;
    }
    const struct rpc_caller caller = {.peer = "",
                                      .is_certified = true,
                                      .common_name = "b",
                                      .token = "",
                                      .vouchers = buf_view(&vouchers)};
    int error = auth_guard(issuer)->admit(issuer, method, &caller, BYTES_EMPTY, NULL, text);
    buf_deinit(&vouchers);
    return error;
}

static int connect_as_peer(void)
{
    return call(METHOD_PEER_MESSAGES, SIZE_MAX);
}

static int set_up(void **state)
{
    (void)state;
    (void)snprintf(issuer_dir, sizeof(issuer_dir), "/tmp/shardkv-vouchers-XXXXXX");
    assert_non_null(mkdtemp(issuer_dir));
    (void)snprintf(peer_dir, sizeof(peer_dir), "/tmp/shardkv-vouchers-XXXXXX");
    assert_non_null(mkdtemp(peer_dir));
    assert_int_equal(vfs_path(path, issuer_dir, "vouchers"), 0);
    issuer = NULL;
    peer = NULL;
    secret = "";
    is_committed = true;
    restart();
    take_snapshot();
    set_members(10, 2);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    auth_destroy(issuer);
    vouchers_destroy(peer);
    buf_deinit(&snapshot);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, issuer_dir), 0);
    return vfs_system()->remove_tree(vfs_system()->context, peer_dir);
}

static void test_reverted_replica_accepts_only_raft_traffic(void **state)
{
    (void)state;
    revert();
    assert_int_equal(connect_as_peer(), 0);
    assert_int_equal(call(METHOD_SHARD_MOVE_READ, SIZE_MAX), ERR_DENIED);
    assert_int_equal(call(METHOD_ADMIN_STATUS, SIZE_MAX), ERR_DENIED);
    for (size_t offset = 0; offset < 32; offset++) {
        assert_int_equal(call(METHOD_PEER_MESSAGES, offset), ERR_DENIED);
    }
}

static void test_removed_peer_gains_nothing(void **state)
{
    (void)state;
    set_members(20, 1);
    assert_int_equal(connect_as_peer(), ERR_DENIED);
    restart();
    assert_int_equal(connect_as_peer(), ERR_DENIED);
}

static void test_recovery_ends_the_access_of_former_peers(void **state)
{
    (void)state;
    revert();
    assert_int_equal(vouchers_remove_file(vfs_system(), issuer_dir), 0);
    restart();
    assert_int_equal(connect_as_peer(), ERR_DENIED);
}

static void test_group_with_several_voters_ignores_vouchers(void **state)
{
    (void)state;
    take_snapshot();
    set_members(20, 3);
    revert();
    set_members(10, 2);
    assert_int_equal(connect_as_peer(), ERR_DENIED);
}

static void test_voucher_of_a_reverted_replica_replaces_no_newer_one(void **state)
{
    (void)state;
    set_members(20, 1);
    take_snapshot();
    set_members(30, 2);
    revert();
    assert_int_equal(connect_as_peer(), 0);
}

static void test_corrupt_file_gives_a_new_key_and_peers_keep_both(void **state)
{
    (void)state;
    snapshot.data[snapshot.size - 1] ^= 1;
    revert();
    assert_int_equal(connect_as_peer(), ERR_DENIED);
    set_members(10, 2);
    snapshot.data[snapshot.size - 1] ^= 1;
    revert();
    assert_int_equal(connect_as_peer(), 0);
}

static void test_unsaved_generation_is_not_issued(void **state)
{
    (void)state;
    char temporary[VFS_PATH_BYTES_MAX];
    assert_int_equal(vfs_path(temporary, issuer_dir, "vouchers.tmp"), 0);
    assert_int_equal(vfs_make_dirs(vfs_system(), temporary), 0); /* makes saving fail */
    set_members(20, 3);
    restart();
    assert_int_equal(connect_as_peer(), ERR_DENIED);
}

static void grow_and_lose_the_file(void)
{
    secret = "TLS key";
    set_members(20, 3);
    assert_int_equal(vouchers_remove_file(vfs_system(), issuer_dir), 0);
    restart();
}

static void test_snapshot_without_the_file_accepts_later_peers(void **state)
{
    (void)state;
    grow_and_lose_the_file();
    assert_int_equal(connect_as_peer(), 0);
    assert_int_equal(call(METHOD_SHARD_MOVE_READ, SIZE_MAX), ERR_DENIED);
    for (size_t offset = 32; offset < 64; offset++) {
        assert_int_equal(call(METHOD_PEER_MESSAGES, offset), ERR_DENIED);
    }
    restart_at(30); /* it has raised its feature level alone */
    assert_int_equal(connect_as_peer(), 0);
}

static void test_intact_log_admits_no_removed_peer(void **state)
{
    (void)state;
    secret = "TLS key";
    set_members(20, 2);
    set_members(30, 1);
    assert_int_equal(connect_as_peer(), ERR_DENIED);
    assert_int_equal(vouchers_remove_file(vfs_system(), issuer_dir), 0);
    restart_at(30);
    assert_int_equal(connect_as_peer(), ERR_DENIED);
}

static void test_replaced_secret_grants_nothing(void **state)
{
    (void)state;
    grow_and_lose_the_file();
    secret = "";
    set_members(1, 1);
    assert_int_equal(connect_as_peer(), ERR_DENIED);
    secret = "another TLS key";
    set_members(1, 1);
    assert_int_equal(connect_as_peer(), ERR_DENIED);
}

static void test_uncommitted_membership_proves_no_revert(void **state)
{
    (void)state;
    is_committed = false;
    grow_and_lose_the_file();
    assert_int_equal(connect_as_peer(), ERR_DENIED);
}

static void assert_learners_hide_no_revert(void)
{
    for (uint64_t index = 100; index < 110; index++) {
        set_voters(index, 2, 1);
    }
    assert_int_equal(connect_as_peer(), 0);
}

static void test_fork_with_learners_does_not_overtake_its_vouchers(void **state)
{
    (void)state;
    revert();
    assert_learners_hide_no_revert();
}

static void test_fork_without_the_file_does_not_overtake_its_vouchers(void **state)
{
    (void)state;
    grow_and_lose_the_file();
    assert_learners_hide_no_revert();
}

static void test_learner_proves_a_revert(void **state)
{
    (void)state;
    take_snapshot();
    set_voters(20, 2, 1);
    assert_int_equal(connect_as_peer(), ERR_DENIED);
    revert();
    assert_int_equal(connect_as_peer(), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_reverted_replica_accepts_only_raft_traffic),
        TEST(test_removed_peer_gains_nothing),
        TEST(test_recovery_ends_the_access_of_former_peers),
        TEST(test_group_with_several_voters_ignores_vouchers),
        TEST(test_voucher_of_a_reverted_replica_replaces_no_newer_one),
        TEST(test_corrupt_file_gives_a_new_key_and_peers_keep_both),
        TEST(test_unsaved_generation_is_not_issued),
        TEST(test_snapshot_without_the_file_accepts_later_peers),
        TEST(test_intact_log_admits_no_removed_peer),
        TEST(test_replaced_secret_grants_nothing),
        TEST(test_uncommitted_membership_proves_no_revert),
        TEST(test_fork_with_learners_does_not_overtake_its_vouchers),
        TEST(test_fork_without_the_file_does_not_overtake_its_vouchers),
        TEST(test_learner_proves_a_revert),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
