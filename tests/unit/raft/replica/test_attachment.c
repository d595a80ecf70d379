/* Entries whose ends lie in files beside the log: they come back whole, or the log says that it is damaged. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "support/fake_vfs.h"
#include "raft/replica/storage/attachment.h"
#include "raft/replica/storage/log_entry.h"

#include <stdlib.h>
#include <string.h>

enum { HEAD_BYTES = 3, ATTACHED_BYTES = 20000, ENTRIES = 12 };
#define DIR "wal"

static size_t attached_bytes(struct bytes payload)
{
    return payload.data[0] == 'A' ? payload.size - HEAD_BYTES : 0;
}

static const struct state_machine_ops ops = {.attached_bytes = attached_bytes};
static const struct state_machine machine = {.ops = &ops};

struct fixture {
    struct fake_vfs *disk;
    struct attached_log log;
    struct wal_recovery found;
    uint64_t opened;
    _Atomic uint64_t file_bytes;
};

/* Of three entries two have an attachment. */
static bool has_attachment(uint64_t index)
{
    return index % 3 != 0;
}

/* gives its owner; the position says what it holds */
static struct raft_entry entry_at(struct raft_position position)
{
    static uint8_t command[HEAD_BYTES + ATTACHED_BYTES];
    struct rng rng;
    struct buf data = {0};
    rng_init(&rng, position.index * 100 + position.term);
    for (size_t i = 0; i < sizeof(command); i++) {
        command[i] = (uint8_t)rng_next(&rng);
    }
    command[0] = has_attachment(position.index) ? 'A' : 'p';
    log_entry_put_header(&data, position.index, 1);
    log_entry_put_command(&data,
                          bytes_of(command, has_attachment(position.index) ? sizeof(command) : 9));
    struct blob *owner = blob_take_buf(&data);
    return (struct raft_entry){position, RAFT_ENTRY_COMMAND, blob_view(owner), owner};
}

static void open_log(struct fixture *fixture)
{
    struct wal_options options = wal_options_default();
    char why[256] = "";
    options.segment_bytes = 64 * 1024;
    options.prewrite = false;
    options.seed = ++fixture->opened;
    options.entry_checksum = attached_log_checksum;
    fixture->log = (struct attached_log){.vfs = fake_vfs_vfs(fixture->disk),
                                         .dir = DIR,
                                         .sm = &machine,
                                         .file_bytes = &fixture->file_bytes};
    assert_int_equal(vfs_make_dirs(fixture->log.vfs, DIR), 0);
    assert_int_equal(wal_open(fixture->log.vfs, DIR, &options, NULL, 1 << 20, &fixture->log.wal,
                              &fixture->found, why, sizeof(why)),
                     0);
    attached_log_cut_tail(&fixture->found);
    assert_int_equal(attached_log_sweep(&fixture->log), 0);
}

static void close_log(struct fixture *fixture)
{
    wal_recovery_free(&fixture->found);
    wal_close(fixture->log.wal);
}

static void begin(struct fixture *fixture, uint64_t seed)
{
    *fixture = (struct fixture){.disk = fake_vfs_create(seed)};
    open_log(fixture);
}

static void end(struct fixture *fixture)
{
    close_log(fixture);
    fake_vfs_destroy(fixture->disk);
}

/* In one write, in place of what stands there. */
static int write_entries(struct fixture *fixture, struct raft_position first, size_t count)
{
    struct raft_entry entries[ENTRIES];
    struct wal_stats stats;
    wal_stats(fixture->log.wal, &stats);
    for (size_t i = 0; i < count; i++) {
        entries[i] = entry_at((struct raft_position){first.index + i, first.term});
    }
    int error = attached_log_write(
        &fixture->log,
        &(struct wal_append){.truncate_from = first.index <= stats.last.index ? first.index : 0,
                             .entries = entries,
                             .entry_count = count,
                             .hard_state = &(struct raft_hard_state){.term = first.term}});
    for (size_t i = 0; i < count; i++) {
        blob_unref(entries[i].owner);
    }
    return error != 0 ? error : wal_sync(fixture->log.wal);
}

static int compact(struct fixture *fixture, struct raft_position base)
{
    int error = wal_compact(fixture->log.wal, base, &(struct raft_membership){0});
    return error != 0 ? error : attached_log_sweep(&fixture->log);
}

/* The first error; what is read must be right. */
static int read_entries(struct fixture *fixture, uint64_t from, uint64_t to)
{
    while (from <= to) {
        struct raft_entry *entries;
        size_t count;
        size_t bytes = 0;
        int error = attached_log_read(&fixture->log, from, to, ATTACHED_BYTES, &entries, &count);
        if (error != 0) {
            return error;
        }
        for (size_t i = 0; i < count; i++) {
            struct raft_entry wanted =
                entry_at((struct raft_position){from++, entries[i].position.term});
            assert_true(bytes_equal(entries[i].data, wanted.data));
            bytes += wanted.data.size;
            blob_unref(wanted.owner);
        }
        assert_true(count == 1 || bytes <= ATTACHED_BYTES);
        wal_entries_free(entries, count);
    }
    return 0;
}

static void count_file(void *context, const char *name)
{
    *(uint32_t *)context += strstr(name, ".attached") != NULL;
}

static uint32_t file_count(const struct fixture *fixture)
{
    uint32_t count = 0;
    assert_int_equal(fixture->log.vfs->list(fixture->log.vfs->context, DIR, count_file, &count), 0);
    return count;
}

/* gives */
static char *path_at(const struct fixture *fixture, uint64_t index)
{
    struct raft_entry entry = entry_at((struct raft_position){index, 1});
    char *path = attached_log_path(&fixture->log, &entry);
    blob_unref(entry.owner);
    return path;
}

static void test_attached_bytes_are_on_the_disk_once_and_come_back(void **state)
{
    (void)state;
    struct fixture fixture;
    struct buf file = {0};
    begin(&fixture, 1);
    assert_int_equal(write_entries(&fixture, (struct raft_position){1, 1}, ENTRIES), 0);
    assert_int_equal(file_count(&fixture), 8);
    assert_int_equal(fixture.file_bytes, 8 * ATTACHED_BYTES);
    assert_in_range(fake_vfs_space_used(fixture.disk), 8 * ATTACHED_BYTES, 12 * ATTACHED_BYTES);
    assert_int_equal(read_entries(&fixture, 1, ENTRIES), 0);
    assert_null(path_at(&fixture, 3));
    char *path = path_at(&fixture, 2);
    struct raft_entry entry = entry_at((struct raft_position){2, 1});
    assert_true(fake_vfs_file_bytes(fixture.disk, path, &file));
    assert_int_equal(file.size, ATTACHED_BYTES);
    assert_memory_equal(file.data, entry.data.data + entry.data.size - file.size, file.size);
    blob_unref(entry.owner);
    buf_deinit(&file);
    free(path);
    close_log(&fixture);
    open_log(&fixture);
    assert_int_equal(fixture.found.tail_count, 1); /* the core must never see a stub */
    assert_int_equal(fixture.found.tail[0].position.index, ENTRIES);
    end(&fixture);
}

static void test_time_of_an_entry_is_known_without_its_file(void **state)
{
    (void)state;
    struct fixture fixture;
    struct raft_entry *entries;
    size_t count;
    begin(&fixture, 1);
    assert_int_equal(write_entries(&fixture, (struct raft_position){1, 1}, 3), 0);
    assert_int_equal(wal_read(fixture.log.wal, 1, 3, UINT64_MAX, &entries, &count), 0);
    assert_int_equal(count, 3);
    for (size_t i = 0; i < count; i++) {
        struct log_entry_reader reader;
        assert_int_equal(log_entry_open(attached_log_head(&entries[i]), &reader), 0);
        assert_int_equal(reader.time_ms, i + 1);
    }
    wal_entries_free(entries, count);
    end(&fixture);
}

/* The head of these attached entries is too short, and a wrong checksum would look like a fork. */
static void test_recovered_checksums_are_those_of_the_whole_entries_or_unknown(void **state)
{
    (void)state;
    struct fixture fixture;
    begin(&fixture, 1);
    assert_int_equal(write_entries(&fixture, (struct raft_position){1, 1}, 9), 0);
    assert_int_equal(write_entries(&fixture, (struct raft_position){5, 2}, 3), 0);
    close_log(&fixture);
    open_log(&fixture);
    assert_int_equal(fixture.found.checksum_count, 7);
    for (uint64_t index = 1; index <= 7; index++) {
        struct raft_entry entry = entry_at((struct raft_position){index, index < 5 ? 1 : 2});
        assert_int_equal(fixture.found.checksums[index - 1],
                         has_attachment(index) ? 0 : raft_entry_checksum(&entry));
        blob_unref(entry.owner);
    }
    end(&fixture);
}

static void test_files_go_with_the_beginning_of_the_log(void **state)
{
    (void)state;
    struct fixture fixture;
    begin(&fixture, 1);
    assert_int_equal(write_entries(&fixture, (struct raft_position){1, 1}, 5), 0);
    assert_int_equal(write_entries(&fixture, (struct raft_position){4, 2}, 4), 0);
    assert_int_equal(file_count(&fixture), 7); /* two of them are of entries that were cut off */
    assert_int_equal(compact(&fixture, (struct raft_position){4, 2}), 0);
    assert_int_equal(file_count(&fixture), 3);
    assert_int_equal(fixture.file_bytes, 3 * ATTACHED_BYTES);
    assert_int_equal(read_entries(&fixture, 4, 7), ERR_NOT_FOUND);
    assert_int_equal(read_entries(&fixture, 5, 7), 0);
    assert_int_equal(compact(&fixture, (struct raft_position){7, 2}), 0);
    assert_int_equal(file_count(&fixture), 0);
    end(&fixture);
}

static void test_file_that_is_changed_cut_or_gone_is_damage(void **state)
{
    (void)state;
    struct fixture fixture;
    begin(&fixture, 1);
    assert_int_equal(write_entries(&fixture, (struct raft_position){1, 1}, 7), 0);
    const uint64_t damaged[] = {1, 2, 4, 5};
    char *paths[4];
    for (size_t i = 0; i < 4; i++) {
        paths[i] = path_at(&fixture, damaged[i]);
    }
    assert_true(fake_vfs_flip_bit(fixture.disk, paths[0], 12345));
    assert_true(fake_vfs_cut(fixture.disk, paths[1], ATTACHED_BYTES - 1));
    assert_int_equal(fixture.log.vfs->remove(fixture.log.vfs->context, paths[2]), 0);
    static const uint8_t longer[ATTACHED_BYTES + 1];
    assert_int_equal(vfs_write_synced(fixture.log.vfs, paths[3], bytes_of(longer, sizeof(longer))),
                     0);
    for (size_t i = 0; i < 4; i++) {
        assert_int_equal(read_entries(&fixture, damaged[i], damaged[i]), ERR_CORRUPT);
        free(paths[i]);
    }
    assert_int_equal(read_entries(&fixture, 6, 7), 0);
    end(&fixture);
}

/* Until the disk halts. Gives the last entry that is sure to be there. The same entry comes twice, as when a leader's
 * entry was replaced, and he leads again. */
static uint64_t work(struct fixture *fixture)
{
    if (write_entries(fixture, (struct raft_position){1, 1}, 5) != 0) {
        return 0;
    }
    if (write_entries(fixture, (struct raft_position){4, 1}, 2) != 0 ||
        write_entries(fixture, (struct raft_position){5, 2}, 4) != 0) {
        return 5;
    }
    (void)compact(fixture, (struct raft_position){4, 1});
    return 8;
}

static void test_power_loss_at_any_step_leaves_a_whole_log(void **state)
{
    (void)state;
    bool halted = true;
    for (uint64_t step = 1; halted; step++) {
        for (enum fake_crash how = FAKE_CRASH_KEEP; how <= FAKE_CRASH_PREFIX; how++) {
            struct fixture fixture;
            begin(&fixture, step);
            fake_vfs_halt_at(fixture.disk, step);
            uint64_t sure = work(&fixture);
            halted = fake_vfs_is_halted(fixture.disk);
            fake_vfs_halt(fixture.disk);
            close_log(&fixture);
            fake_vfs_crash_as(fixture.disk, how, NULL);
            open_log(&fixture);
            assert_true(fixture.found.last.index >= sure);
            assert_int_equal(
                read_entries(&fixture, fixture.found.base.index + 1, fixture.found.last.index), 0);
            assert_int_equal(wal_reset(fixture.log.wal, (struct raft_position){9, 3},
                                       &(struct raft_membership){0}),
                             0);
            assert_int_equal(attached_log_sweep(&fixture.log), 0);
            assert_int_equal(file_count(&fixture), 0);
            end(&fixture);
        }
        assert_true(halted || step > 40);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_attached_bytes_are_on_the_disk_once_and_come_back),
        cmocka_unit_test(test_time_of_an_entry_is_known_without_its_file),
        cmocka_unit_test(test_recovered_checksums_are_those_of_the_whole_entries_or_unknown),
        cmocka_unit_test(test_files_go_with_the_beginning_of_the_log),
        cmocka_unit_test(test_file_that_is_changed_cut_or_gone_is_damage),
        cmocka_unit_test(test_power_loss_at_any_step_leaves_a_whole_log),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
