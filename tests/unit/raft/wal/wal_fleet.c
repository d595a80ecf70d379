#include "unit/raft/wal/wal_fleet.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SEGMENT_BYTES = 64 * 1024 };

void fleet_init(struct fleet *fleet)
{
    static const size_t entry_bytes[FLEET_LOG_COUNT] = {25000, 5000, 300};
    *fleet = (struct fleet){.fake = fake_vfs_create(1), .seed = 1};
    fleet->vfs = fake_vfs_vfs(fleet->fake);
    for (size_t i = 0; i < FLEET_LOG_COUNT; i++) {
        struct fleet_log *log = &fleet->logs[i];
        (void)snprintf(log->dir, sizeof(log->dir), "/node/replicas/%zu/wal", i);
        log->entry_bytes = entry_bytes[i];
        log->term = 1;
        assert_int_equal(vfs_make_dirs(fleet->vfs, log->dir), 0);
    }
}

void fleet_deinit(struct fleet *fleet)
{
    fleet_close(fleet);
    fake_vfs_destroy(fleet->fake);
}

static void count_fatal(void *context, const char *what)
{
    struct fleet *fleet = context;
    assert_non_null(strstr(what, "syncing"));
    fleet->fatal_count++;
}

void fleet_open_shared(struct fleet *fleet)
{
    const struct shared_log_options options = {.vfs = fleet->vfs,
                                               .dir = FLEET_SHARED_DIR,
                                               .segment_bytes = SEGMENT_BYTES,
                                               .fatal = count_fatal,
                                               .context = fleet,
                                               .seed = ++fleet->seed,
                                               .has_no_thread = true};
    assert_int_equal(shared_log_open(&options, &fleet->shared, fleet->why, sizeof(fleet->why)), 0);
}

static struct raft_entry make_entry(const struct fleet_log *log, uint64_t index)
{
    uint8_t *data;
    struct blob *blob = blob_alloc(log->entry_bytes, &data);
    memset(data, (int)(1 + ((index + (100 * log->term)) % 255)), log->entry_bytes);
    return (struct raft_entry){.position = {.index = index, .term = log->term},
                               .kind = RAFT_ENTRY_COMMAND,
                               .data = blob_view(blob),
                               .owner = blob};
}

int fleet_open_log(struct fleet *fleet, size_t log)
{
    struct fleet_log *opened = &fleet->logs[log];
    struct wal_options options = wal_test_options(++fleet->seed);
    struct wal_recovery found;
    int error = wal_open(fleet->vfs, opened->dir, &options, NULL, UINT64_MAX, &opened->wal, &found,
                         fleet->why, sizeof(fleet->why));
    if (error != 0) {
        return error;
    }
    assert_in_range(found.last.index, opened->acknowledged, opened->written);
    assert_int_equal(found.tail_count, found.last.index - found.base.index);
    for (size_t i = 0; i < found.tail_count; i++) {
        struct raft_entry expected = make_entry(opened, found.base.index + 1 + i);
        assert_true(bytes_equal(found.tail[i].data, expected.data));
        blob_unref(expected.owner);
    }
    opened->written = found.last.index;
    opened->acknowledged = found.last.index; /* a replica trusts all that it recovers */
    wal_recovery_free(&found);
    return 0;
}

void fleet_open_logs(struct fleet *fleet)
{
    for (size_t i = 0; i < FLEET_LOG_COUNT; i++) {
        if (fleet_open_log(fleet, i) != 0) {
            fail_msg("%s", fleet->why);
        }
    }
}

void fleet_close_log(struct fleet *fleet, size_t log)
{
    wal_close(fleet->logs[log].wal);
    fleet->logs[log].wal = NULL;
}

void fleet_close(struct fleet *fleet)
{
    for (size_t i = 0; i < FLEET_LOG_COUNT; i++) {
        fleet_close_log(fleet, i);
    }
    shared_log_close(fleet->shared);
    fleet->shared = NULL;
}

void fleet_crash(struct fleet *fleet, enum fake_crash how)
{
    struct rng rng;
    rng_init(&rng, fake_vfs_step_count(fleet->fake));
    fake_vfs_halt(fleet->fake);
    fleet_close(fleet);
    fake_vfs_crash_as(fleet->fake, how, &rng);
}

int fleet_write(struct fleet *fleet, size_t log)
{
    struct fleet_log *target = &fleet->logs[log];
    struct raft_entry entry = make_entry(target, ++target->written);
    int error = wal_write(target->wal, &(struct wal_append){.entries = &entry, .entry_count = 1});
    blob_unref(entry.owner);
    return error;
}

uint64_t fleet_round(struct fleet *fleet, unsigned mask)
{
    uint64_t syncs_before = fake_vfs_count(fleet->fake, FAKE_SYNC);
    bool is_written[FLEET_LOG_COUNT] = {};
    for (size_t i = 0; i < FLEET_LOG_COUNT; i++) {
        struct wal *wal = (mask & (1U << i)) != 0 ? fleet->logs[i].wal : NULL;
        is_written[i] = wal != NULL && fleet_write(fleet, i) == 0;
        if (is_written[i]) {
            (void)shared_log_add(fleet->shared, wal);
        }
    }
    shared_log_commit(fleet->shared);
    for (size_t i = 0; i < FLEET_LOG_COUNT; i++) {
        if (is_written[i] && wal_make_durable(fleet->logs[i].wal) == 0) {
            fleet->logs[i].acknowledged = fleet->logs[i].written;
        }
    }
    shared_log_mark(fleet->shared);
    return fake_vfs_count(fleet->fake, FAKE_SYNC) - syncs_before;
}

bool fleet_exists(const struct fleet *fleet, const char *path)
{
    bool exists = false;
    assert_int_equal(fleet->vfs->exists(fleet->vfs->context, path, &exists), 0);
    return exists;
}

bool fleet_has_marker(const struct fleet *fleet, size_t log)
{
    char path[VFS_PATH_BYTES_MAX];
    assert_int_equal(vfs_path(path, fleet->logs[log].dir, "shared"), 0);
    return fleet_exists(fleet, path);
}
