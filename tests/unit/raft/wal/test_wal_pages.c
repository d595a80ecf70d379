/* No write to the log has the system read from the disk first: wal_write.c. That happens when a write covers a part of a
 * page which is not in memory, as the pages of a segment that is used again are not for long. */
#include "unit/raft/wal/wal_test.h"

#include <stdlib.h>
#include <string.h>

enum { PAGE = 4096, PAGES = 2048, FILES = 64 };

static struct {
    const struct vfs *below;
    struct vfs_file *files[FILES]; /* those that are open */
    bool is_log[FILES];
    bool written[FILES][PAGES]; /* in the life of the segment that the file is now */
    uint64_t parts;             /* writes that covered a part of a page, which was written before */
    uint64_t reads;             /* and those for which the system would have to read */
} disk;

static int note_open(void *context, const char *path, unsigned flags, struct vfs_file **out)
{
    int error = disk.below->open(context, path, flags, out);
    if (error != 0) {
        return error;
    }
    uint32_t i = 0;
    while (disk.files[i] != NULL) {
        i++;
        assert_true(i < FILES);
    }
    disk.files[i] = *out;
    disk.is_log[i] = strstr(path, "base") == NULL;
    memset(disk.written[i], 0, sizeof(disk.written[i]));
    return error;
}

static int note_close(void *context, struct vfs_file *file)
{
    for (uint32_t i = 0; i < FILES; i++) {
        disk.files[i] = disk.files[i] == file ? NULL : disk.files[i];
    }
    return disk.below->close(context, file);
}

static void note_part(bool written)
{
    disk.parts += written;
    disk.reads += !written;
}

static int note_write(void *context, struct vfs_file *file, uint64_t offset, struct bytes bytes)
{
    for (uint32_t i = 0; i < FILES; i++) {
        if (disk.files[i] != file || !disk.is_log[i]) {
            continue;
        }
        uint64_t end = offset + bytes.size;
        assert_true(end <= PAGES * PAGE);
        if (offset == 0) { /* a header: another segment begins */
            memset(disk.written[i], 0, sizeof(disk.written[i]));
        }
        if (offset % PAGE != 0) {
            note_part(disk.written[i][offset / PAGE]);
        }
        if (end % PAGE != 0 && (end / PAGE != offset / PAGE || offset % PAGE == 0)) {
            note_part(disk.written[i][end / PAGE]);
        }
        for (uint64_t page = offset / PAGE; page * PAGE < end; page++) {
            disk.written[i][page] = true;
        }
    }
    return disk.below->write_at(context, file, offset, bytes);
}

static void append(struct wal *wal, uint64_t index, size_t size)
{
    uint8_t *data;
    struct blob *owner = blob_alloc(size, &data);
    memset(data, 'x', size);
    struct raft_entry entry = {.position = {index, 1},
                               .kind = RAFT_ENTRY_COMMAND,
                               .data = blob_view(owner),
                               .owner = owner};
    assert_int_equal(wal_write(wal, &(struct wal_append){.entries = &entry, .entry_count = 1}), 0);
    assert_int_equal(wal_sync(wal), 0);
    blob_unref(owner);
}

static void test_writes_cover_whole_pages_or_ones_just_written(void **state)
{
    (void)state;
    struct fake_vfs *fake = wal_test_disk(1);
    struct vfs vfs = *fake_vfs_vfs(fake);
    disk.below = fake_vfs_vfs(fake);
    vfs.open = note_open;
    vfs.close = note_close;
    vfs.write_at = note_write;
    struct wal_options options = wal_test_options(1);
    options.entry_bytes_max = 4 * 1024 * 1024;
    struct wal *wal;
    struct wal_recovery recovery;
    char why[WAL_TEST_WHY_BYTES];
    struct raft_membership membership = wal_test_membership(7);
    assert_int_equal(
        wal_open(&vfs, WAL_TEST_DIR, &options, &membership, 0, &wal, &recovery, why, sizeof(why)),
        0);
    struct rng rng;
    rng_init(&rng, 5);
    for (uint64_t index = 1; index <= 3000; index++) {
        size_t size_max = index % 500 == 0 ? 3 * 1024 * 1024 : index % 10 == 0 ? 40000 : 600;
        append(wal, index, (size_t)rng_below(&rng, size_max));
        if (index % 100 == 0) { /* and its segments are used again */
            assert_int_equal(wal_compact(wal, (struct raft_position){index, 1}, &membership), 0);
        }
    }
    struct wal_stats stats;
    wal_stats(wal, &stats);
    assert_true(stats.spare_count > 0);
    assert_true(disk.parts > 3000); /* groups follow each other within pages */
    assert_int_equal(disk.reads, 0);
    wal_recovery_free(&recovery);
    wal_close(wal);
    fake_vfs_destroy(fake);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_writes_cover_whole_pages_or_ones_just_written),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
