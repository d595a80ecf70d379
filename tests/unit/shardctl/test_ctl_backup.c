/* shardctl backup as a process, against a cluster inside this one whose disks lie and whose replicas forget.
 *   test_ctl_backup PATH_OF_SHARDCTL */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/files/catalog.h"
#include "support/keywords.h"
#include "proto/shard_hash.h"
#include "unit/shardctl/ctl_run.h"
#include "support/fake_cluster.h"
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

enum { ROWS = 100 };

struct scene {
    struct fake_cluster *cluster;
    char parent[128];
    char path[160]; /* of the backup */
};

static int set_up(void **state)
{
    struct scene *scene = mem_calloc(1, sizeof(*scene));
    const char *base = getenv("TMPDIR");
    (void)snprintf(scene->parent, sizeof(scene->parent), "%s/shardkv-backup-XXXXXX",
                   base == NULL ? "/tmp" : base);
    assert_non_null(mkdtemp(scene->parent));
    (void)snprintf(scene->path, sizeof(scene->path), "%s/backup", scene->parent);
    scene->cluster = fake_cluster_create(cluster_id_of_name("test"));
    scene->cluster->takes_snapshots = true;
    ctl_run_servers_mutex = &scene->cluster->mutex;
    struct fake_server *server = fake_server_start(scene->cluster, FAKE_LEADER);
    fake_config_push(scene->cluster, server, NULL);
    for (uint32_t i = 0; i < ROWS; i++) {
        struct fake_row *row = &scene->cluster->rows[scene->cluster->row_count++];
        buf_printf(&row->key, "key%u", i);
        buf_printf(&row->value, "value%u", i);
        row->version = i + 1;
    }
    assert_int_equal(setenv("SHARDKV_CONTROLLERS", server->address, 1), 0);
    assert_int_equal(setenv("SHARDKV_CLUSTER", "test", 1), 0);
    *state = scene;
    return 0;
}

static int tear_down(void **state)
{
    struct scene *scene = *state;
    struct catalog catalog;
    char why[BACKUP_WHY_BYTES];
    struct place *place =
        place_open(&(struct place_address){.path = scene->path}, false, why, sizeof(why));
    assert_non_null(place);
    assert_true(catalog_read(place, &catalog));
    for (size_t i = 0; i < catalog.count; i++) {
        assert_true(backup_remove(place, catalog.entries[i].folder));
    }
    catalog_deinit(&catalog);
    place_close(place);
    (void)rmdir(scene->path);
    int error = rmdir(scene->parent);
    ctl_run_servers_mutex = NULL;
    fake_cluster_destroy(scene->cluster);
    (void)unsetenv("SHARDKV_CONTROLLERS");
    (void)unsetenv("SHARDKV_CLUSTER");
    free(scene);
    return error;
}

static void expect_whole(const struct scene *scene)
{
    struct run run = RUN("backup", scene->path);
    if (run.code != 0) {
        fail_msg("%s", error_of(&run));
    }
    run_deinit(&run);
    run = RUN("backup", "verify", scene->path);
    assert_int_equal(run.code, 0);
    assert_keywords(out_of(&run), "100 rows & 16 shards");
    run_deinit(&run);
}

static void set(struct scene *scene, uint32_t forgets, uint32_t hides)
{
    pthread_mutex_lock(&scene->cluster->mutex);
    scene->cluster->forgets = forgets;
    scene->cluster->hides = hides;
    pthread_mutex_unlock(&scene->cluster->mutex);
}

/* A disk that lost a row reads and counts well, and has another number of them than the others. */
static void test_backup_with_a_hole_is_none(void **state)
{
    struct scene *scene = *state;
    set(scene, 0, UINT32_MAX);
    struct run run = RUN("backup", scene->path); /* may say in between how far it is */
    assert_int_equal(run.code, 1);
    assert_non_null(strstr(error_of(&run), "fail the checksum"));
    run_deinit(&run);
    expect_error(RUN("backup", "verify", scene->path), 1, "no file & 'manifest'");
    expect_error(RUN("restore", scene->path), 1, "no file & 'manifest'");
    set(scene, 0, 0);
    expect_whole(scene); /* the same command, into the same folder */
}

static void test_backup_reads_a_shard_again_when_its_leader_was_wrong(void **state)
{
    struct scene *scene = *state;
    set(scene, 0, 3);
    expect_whole(scene);
}

static void test_backup_reads_a_shard_again_when_its_moment_is_lost(void **state)
{
    struct scene *scene = *state;
    set(scene, 3, 0);
    expect_whole(scene);
}

static void test_backup_waits_longer_for_the_count_of_a_large_shard(void **state)
{
    enum { LARGE_ROWS = 64, LARGE_BYTES = 1024 * 1024 };
    struct scene *scene = *state;
    struct fake_cluster *cluster = scene->cluster;
    pthread_mutex_lock(&cluster->mutex);
    for (uint32_t i = 0; i < LARGE_ROWS; i++) {
        struct fake_row *row = &cluster->rows[cluster->row_count++];
        buf_printf(&row->key, "{large}%u", i);
        memset(buf_reserve(&row->value, LARGE_BYTES), 'v', LARGE_BYTES);
        row->value.size = LARGE_BYTES;
        row->version = cluster->row_count;
    }
    cluster->slow_shard = shard_of_key(bytes_of_string("{large}"), FAKE_SHARDS);
    cluster->count_ns = 4 * NS_PER_S;
    pthread_mutex_unlock(&cluster->mutex);
    struct run run = RUN("backup", scene->path, "--timeout=3s", "--rate=none");
    if (run.code != 0) {
        fail_msg("%s", error_of(&run));
    }
    run_deinit(&run);
}

static void test_backup_of_servers_that_do_not_answer_says_what_is_missing(void **state)
{
    struct scene *scene = *state;
    fake_server_mode(&scene->cluster->servers[0], FAKE_SILENT, "");
    expect_error(RUN("backup", scene->path, "--timeout=500ms"), 6, "no answer");
    assert_int_not_equal(access(scene->path, F_OK), 0);
    fake_server_mode(&scene->cluster->servers[0], FAKE_LEADER, "");
    expect_whole(scene);
}

static void test_backup_without_a_cluster_snapshot_is_refused(void **state)
{
    struct scene *scene = *state;
    scene->cluster->takes_snapshots = false;
    expect_error(RUN("backup", scene->path), 1, "cannot take a snapshot & upgrade & no backup");
    expect_error(RUN("backup", "verify", scene->path), 1, "no file & 'manifest'");
}

/* These servers are older, and send values that are known as well. */
static void test_backup_of_changes_leaves_out_what_is_there(void **state)
{
    struct scene *scene = *state;
    expect_whole(scene);
    pthread_mutex_lock(&scene->cluster->mutex);
    struct fake_row *row = &scene->cluster->rows[7];
    buf_append(&row->value, "more", 4);
    row->version = 1000;
    scene->cluster->rows[8].version = 0; /* deleted */
    pthread_mutex_unlock(&scene->cluster->mutex);
    expect_out_keywords(RUN("backup", scene->path), "incremental since");
    expect_out_keywords(RUN("backup", "verify", scene->path), "99 rows & 16 shards");
    expect_out_keywords(RUN("restore", scene->path, "--dry-run"),
                        "99 rows & has 99 & 0 are absent");
}

/* A row that a leader's disk has lost looks like one that was deleted. */
static void test_backup_of_changes_that_do_not_add_up_is_taken_whole(void **state)
{
    struct scene *scene = *state;
    expect_whole(scene);
    set(scene, 0, 1);
    expect_out_keywords(RUN("backup", scene->path), "full backup & did not match");
    expect_out_keywords(RUN("backup", "verify", scene->path), "100 rows & 16 shards");
    set(scene, 0, UINT32_MAX);
    struct run run = RUN("backup", scene->path);
    assert_int_equal(run.code, 1);
    assert_keywords(error_of(&run), "no new backup");
    run_deinit(&run);
    expect_out_keywords(RUN("backup", "verify", scene->path), "1 earlier backup");
}

/* Takes the run, which may have printed warnings before its error. */
static void expect_failure(struct run run, int code, const char *keywords)
{
    assert_keywords(error_of(&run), keywords);
    assert_int_equal(run.code, code);
    run_deinit(&run);
}

static void remove_file(const struct scene *scene, const char *name)
{
    char path[256];
    (void)snprintf(path, sizeof(path), "%s/%s", scene->path, name);
    assert_int_equal(unlink(path), 0);
}

static void test_backup_that_cannot_write_leaves_only_the_previous_one(void **state)
{
    enum { FILE_BYTES_MAX = 64 * 1024 };
    struct scene *scene = *state;
    expect_whole(scene);
    struct fake_row *row = &scene->cluster->rows[0];
    memset(buf_reserve(&row->value, FILE_BYTES_MAX), 'v', FILE_BYTES_MAX);
    row->value.size += FILE_BYTES_MAX;
    row->version = 1000;
    struct rlimit limit;
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &limit), 0);
    assert_true(signal(SIGXFSZ, SIG_IGN) != SIG_ERR);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &(struct rlimit){FILE_BYTES_MAX, limit.rlim_max}), 0);
    struct run run = RUN("backup", scene->path);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &limit), 0);
    expect_failure(run, 1, "cannot write & .rows & File too large");
    run = RUN("backup", "ls", scene->path, "--json");
    assert_keywords(out_of(&run), "\"complete\":true");
    assert_null(strstr(out_of(&run), "\"complete\":false"));
    run_deinit(&run);
}

static void test_backup_after_a_lost_parent_file_saves_that_shard_in_full(void **state)
{
    struct scene *scene = *state;
    expect_whole(scene);
    remove_file(scene, "shard-00003.rows");
    expect_out_keywords(RUN("backup", scene->path), "shard 3 needed a full backup");
    expect_out_keywords(RUN("restore", scene->path, "--dry-run"), "100 rows & 0 are absent");
}

static void test_backup_replaces_an_interrupted_one(void **state)
{
    struct scene *scene = *state;
    expect_whole(scene);
    remove_file(scene, BACKUP_MANIFEST_NAME);
    expect_whole(scene);
}

static void test_rollback_from_a_broken_backup_deletes_nothing(void **state)
{
    struct scene *scene = *state;
    expect_whole(scene);
    remove_file(scene, "shard-00003.rows");
    expect_failure(RUN("restore", scene->path, "--rollback", "--yes"), 1, "shard-00003.rows");
    for (uint32_t i = 0; i < ROWS; i++) {
        assert_int_equal(scene->cluster->rows[i].version, i + 1);
    }
}

static void refuse_writes(const struct op *op, struct op_result *result)
{
    *result = (struct op_result){.error = op_reads(op->kind) ? ERR_NOT_FOUND : ERR_DENIED};
}

static void test_restore_whose_writes_are_refused_says_how_to_resume(void **state)
{
    struct scene *scene = *state;
    expect_whole(scene);
    scene->cluster->rows[8].version = 0; /* deleted */
    scene->cluster->execute = refuse_writes;
    expect_failure(RUN("restore", scene->path), 1, "key key & incomplete & 0 rows were written");
}

static void test_rollback_whose_delete_is_refused_fails(void **state)
{
    struct scene *scene = *state;
    expect_whole(scene);
    struct fake_row *row = &scene->cluster->rows[scene->cluster->row_count++];
    buf_printf(&row->key, "later");
    row->version = 1000;
    scene->cluster->execute = refuse_writes;
    expect_failure(RUN("restore", scene->path, "--rollback", "--yes"), 1,
                   "cannot delete & incomplete & 0 deleted");
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
#define SCENE_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
        SCENE_TEST(test_backup_with_a_hole_is_none),
        SCENE_TEST(test_backup_reads_a_shard_again_when_its_leader_was_wrong),
        SCENE_TEST(test_backup_reads_a_shard_again_when_its_moment_is_lost),
        SCENE_TEST(test_backup_waits_longer_for_the_count_of_a_large_shard),
        SCENE_TEST(test_backup_of_servers_that_do_not_answer_says_what_is_missing),
        SCENE_TEST(test_backup_without_a_cluster_snapshot_is_refused),
        SCENE_TEST(test_backup_of_changes_leaves_out_what_is_there),
        SCENE_TEST(test_backup_of_changes_that_do_not_add_up_is_taken_whole),
        SCENE_TEST(test_backup_that_cannot_write_leaves_only_the_previous_one),
        SCENE_TEST(test_backup_after_a_lost_parent_file_saves_that_shard_in_full),
        SCENE_TEST(test_backup_replaces_an_interrupted_one),
        SCENE_TEST(test_rollback_from_a_broken_backup_deletes_nothing),
        SCENE_TEST(test_restore_whose_writes_are_refused_says_how_to_resume),
        SCENE_TEST(test_rollback_whose_delete_is_refused_fails),
    };
    assert_int_equal(argc, 2);
    ctl_run_program = argv[1];
    ctl_run_long_timeout = true;
    return cmocka_run_group_tests(tests, NULL, NULL);
}
