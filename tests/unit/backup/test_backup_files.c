/* The files of a backup: what was written is read, and whatever was changed, cut or exchanged since is found. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/rng.h"
#include "backup/files/folder_check.h"
#include "backup/files/journal_file.h"
#include "backup/write/rate.h"
#include "support/keywords.h"
#include "proto/limits.h"
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { BACKUP = 0x1234, SHARD = 3 };

static const struct shard_file_id id = {BACKUP, SHARD, false};

struct folder {
    char path[128];
    int fd;
    struct place *place; /* the same */
};

static int set_up(void **state)
{
    struct folder *folder = mem_calloc(1, sizeof(*folder));
    const char *base = getenv("TMPDIR");
    (void)snprintf(folder->path, sizeof(folder->path), "%s/shardkv-backup-XXXXXX",
                   base == NULL ? "/tmp" : base);
    assert_non_null(mkdtemp(folder->path));
    folder->fd = open(folder->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    assert_true(folder->fd >= 0);
    char why[BACKUP_WHY_BYTES];
    folder->place =
        place_open(&(struct place_address){.path = folder->path}, false, why, sizeof(why));
    assert_non_null(folder->place);
    *state = folder;
    return 0;
}

static int tear_down(void **state)
{
    struct folder *folder = *state;
    for (uint32_t i = 0; i < 8; i++) {
        char name[BACKUP_NAME_BYTES_MAX];
        shard_file_name(i, name);
        (void)unlinkat(folder->fd, name, 0);
    }
    (void)unlinkat(folder->fd, BACKUP_MANIFEST_NAME, 0);
    (void)unlinkat(folder->fd, "stray", 0);
    (void)close(folder->fd);
    place_close(folder->place);
    int error = rmdir(folder->path);
    free(folder);
    return error;
}

/* ---- words for files ---- */

static void read_file(const struct folder *folder, const char *name, struct buf *out)
{
    struct stat status;
    int fd = openat(folder->fd, name, O_RDONLY | O_CLOEXEC);
    assert_true(fd >= 0 && fstat(fd, &status) == 0);
    buf_clear(out);
    size_t size = (size_t)status.st_size;
    assert_int_equal(read(fd, buf_reserve(out, size), size), size);
    out->size = size;
    (void)close(fd);
}

static void write_file(const struct folder *folder, const char *name, struct bytes bytes)
{
    int fd = openat(folder->fd, name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, bytes.data, bytes.size), bytes.size);
    assert_int_equal(close(fd), 0);
}

/* `count` rows; each value is its key `repeats` times. */
static struct backup_sums write_rows(const struct folder *folder, struct shard_file_id of,
                                     uint32_t count, uint32_t repeats)
{
    struct shard_writer writer;
    struct buf value = {0};
    shard_writer_open(&writer, folder->place, "", of);
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        int size = snprintf(key, sizeof(key), "key%06u", (unsigned)i);
        buf_clear(&value);
        for (uint32_t j = 0; j < repeats; j++) {
            buf_append(&value, key, (size_t)size);
        }
        shard_writer_put(&writer, &(struct shard_row){bytes_of(key, (size_t)size), i + 1, i % 2,
                                                      buf_view(&value)});
    }
    buf_deinit(&value);
    assert_true(shard_writer_close(&writer, true));
    return writer.sums;
}

/* Reads to the end, or to what is broken. Rows that are given are always those that were written. */
static enum shard_step read_rows(const struct folder *folder, struct shard_reader *reader,
                                 uint32_t repeats)
{
    struct shard_row row;
    enum shard_step step = SHARD_FILE_BROKEN;
    uint32_t count = 0;
    if (!shard_reader_open(reader, folder->place, "", id)) {
        assert_int_not_equal(reader->why[0], '\0');
        return SHARD_FILE_BROKEN;
    }
    while ((step = shard_reader_next(reader, &row)) == SHARD_FILE_ROW) {
        char key[16];
        int size = snprintf(key, sizeof(key), "key%06u", (unsigned)count++);
        assert_true(bytes_equal(row.key, bytes_of(key, (size_t)size)));
        assert_int_equal(row.version, count);
        assert_int_equal(row.value.size, (size_t)size * repeats);
    }
    assert_int_equal(reader->why[0] != '\0', step == SHARD_FILE_BROKEN);
    return step;
}

/* ---- a shard's file ---- */

static void test_shard_file_gives_what_was_written(void **state)
{
    const struct folder *folder = *state;
    struct shard_writer writer;
    struct shard_reader reader;
    struct shard_row row;
    struct rng rng;
    rng_init(&rng, 1);
    const size_t sizes[][2] = {{1, 0}, {KEY_BYTES_MAX, VALUE_BYTES_MAX}, {5, 1}, {9, 1024 * 1024}};
    const size_t count = sizeof(sizes) / sizeof(sizes[0]);
    uint8_t *bytes = mem_alloc(VALUE_BYTES_MAX);
    for (size_t i = 0; i < VALUE_BYTES_MAX; i++) {
        bytes[i] = (uint8_t)rng_next(&rng);
    }
    shard_writer_open(&writer, folder->place, "", id);
    for (size_t i = 0; i < count; i++) {
        shard_writer_put(&writer,
                         &(struct shard_row){bytes_of(bytes + i, sizes[i][0]), UINT64_MAX - i, i,
                                             bytes_of(bytes, sizes[i][1])});
    }
    assert_true(shard_writer_close(&writer, true));
    assert_true(shard_reader_open(&reader, folder->place, "", id));
    for (size_t i = 0; i < count; i++) {
        assert_int_equal(shard_reader_next(&reader, &row), SHARD_FILE_ROW);
        assert_true(bytes_equal(row.key, bytes_of(bytes + i, sizes[i][0])));
        assert_true(bytes_equal(row.value, bytes_of(bytes, sizes[i][1])));
        assert_true(row.version == UINT64_MAX - i);
        assert_int_equal(row.ttl_ms, i);
    }
    assert_int_equal(shard_reader_next(&reader, &row), SHARD_FILE_END);
    assert_int_equal(shard_reader_next(&reader, &row), SHARD_FILE_END);
    assert_true(backup_sums_equal(&reader.sums, &writer.sums));
    assert_int_equal(reader.offset, writer.offset);
    free(bytes);
}

static void test_shard_file_each_changed_byte_and_each_cut_is_found(void **state)
{
    const struct folder *folder = *state;
    struct shard_reader reader;
    struct buf whole = {0};
    char name[BACKUP_NAME_BYTES_MAX];
    shard_file_name(SHARD, name);
    (void)write_rows(folder, id, 10, 3);
    assert_int_equal(read_rows(folder, &reader, 3), SHARD_FILE_END);
    read_file(folder, name, &whole);
    assert_true(whole.size > 300);
    for (size_t i = 0; i < whole.size; i++) {
        uint8_t was = whole.data[i];
        whole.data[i] ^= (uint8_t)(1u << (i % 8));
        write_file(folder, name, buf_view(&whole));
        assert_int_equal(read_rows(folder, &reader, 3), SHARD_FILE_BROKEN);
        whole.data[i] = was;
        write_file(folder, name, bytes_of(whole.data, i));
        assert_int_equal(read_rows(folder, &reader, 3), SHARD_FILE_BROKEN);
    }
    buf_append(&whole, "", 1);
    write_file(folder, name, buf_view(&whole));
    assert_int_equal(read_rows(folder, &reader, 3), SHARD_FILE_BROKEN);
    assert_non_null(strstr(reader.why, "after the end marker"));
    buf_deinit(&whole);
}

/* Each is whole by itself, and so its checksum would be right. */
static void test_shard_file_blocks_are_found_out_of_their_place(void **state)
{
    enum { HEADER = 28, ROWS = 4, REPEATS = 100 * 1000 };
    const struct folder *folder = *state;
    struct shard_reader reader;
    struct buf whole = {0};
    struct buf other = {0};
    char name[BACKUP_NAME_BYTES_MAX];
    shard_file_name(SHARD, name);
    (void)write_rows(folder, id, ROWS, REPEATS); /* of 900 KB, a block each */
    read_file(folder, name, &whole);
    size_t block = (whole.size - HEADER) / ROWS; /* without the end's few bytes */
    const uint8_t *blocks = whole.data + HEADER;
    while (memcmp(blocks + block + 13, "key000001", 9) != 0) {
        block--; /* to where the second one begins: 12 bytes of its header, and the key's size */
        assert_true(block > 0);
    }
    buf_append(&other, whole.data, HEADER); /* the second and the first */
    buf_append(&other, blocks + block, block);
    buf_append(&other, blocks, block);
    buf_append(&other, blocks + 2 * block, whole.size - HEADER - 2 * block);
    write_file(folder, name, buf_view(&other));
    assert_int_equal(read_rows(folder, &reader, REPEATS), SHARD_FILE_BROKEN);
    buf_clear(&other); /* without the last one */
    buf_append(&other, whole.data, HEADER + (ROWS - 1) * block);
    buf_append(&other, blocks + ROWS * block, whole.size - HEADER - ROWS * block);
    write_file(folder, name, buf_view(&other));
    assert_int_equal(read_rows(folder, &reader, REPEATS), SHARD_FILE_BROKEN);
    buf_deinit(&whole);
    buf_deinit(&other);
}

static void test_shard_file_of_another_is_told_apart(void **state)
{
    const struct folder *folder = *state;
    struct shard_reader reader;
    (void)write_rows(folder, (struct shard_file_id){BACKUP + 1, SHARD, false}, 2, 1);
    assert_int_equal(read_rows(folder, &reader, 1), SHARD_FILE_BROKEN);
    assert_non_null(strstr(reader.why, "another backup"));
    struct buf bytes = {0};
    char name[BACKUP_NAME_BYTES_MAX];
    shard_file_name(SHARD + 1, name);
    (void)write_rows(folder, (struct shard_file_id){BACKUP, SHARD + 1, false}, 2, 1);
    read_file(folder, name, &bytes);
    shard_file_name(SHARD, name);
    write_file(folder, name, buf_view(&bytes));
    assert_int_equal(read_rows(folder, &reader, 1), SHARD_FILE_BROKEN);
    assert_non_null(strstr(reader.why, "shard 4"));
    write_file(folder, name, bytes_of_string("something else, and longer than a header"));
    assert_int_equal(read_rows(folder, &reader, 1), SHARD_FILE_BROKEN);
    assert_non_null(strstr(reader.why, "not a backup shard file"));
    buf_deinit(&bytes);
}

/* Whoever has a second name for the old file, as a copy by hard links has, keeps what it was. */
static void test_shard_file_leaves_the_one_before_as_it_was(void **state)
{
    const struct folder *folder = *state;
    struct buf before = {0};
    struct buf after = {0};
    char name[BACKUP_NAME_BYTES_MAX];
    shard_file_name(SHARD, name);
    (void)write_rows(folder, id, 5, 1);
    read_file(folder, name, &before);
    assert_int_equal(linkat(folder->fd, name, folder->fd, "stray", 0), 0);
    (void)write_rows(folder, id, 7, 1);
    read_file(folder, "stray", &after);
    assert_true(bytes_equal(buf_view(&before), buf_view(&after)));
    buf_deinit(&before);
    buf_deinit(&after);
}

/* ---- the manifest ---- */

static struct manifest some_manifest(struct manifest_shard shards[2])
{
    shards[0] = (struct manifest_shard){
        .file_bytes = 99, .sums = {7, 8, UINT64_MAX}, .group = 1, .moment = 12, .change = 5};
    shards[0].stored = shards[0].sums;
    shards[1] = (struct manifest_shard){.file_bytes = 50};
    return (struct manifest){.id = BACKUP,
                             .begun_ms = 1000,
                             .ended_ms = 2000,
                             .total = {.rows = 7, .bytes = 8},
                             .shard_count = 2,
                             .shards = shards};
}

static void test_manifest_gives_what_was_written_and_finds_each_change(void **state)
{
    (void)state;
    char cluster[] = "prod";
    struct manifest_shard shards[2];
    struct manifest written = some_manifest(shards);
    struct manifest read;
    struct buf text = {0};
    char why[BACKUP_WHY_BYTES];
    written.cluster = cluster;
    manifest_encode(&written, &text);
    assert_int_equal(manifest_decode(buf_view(&text), &read, why, sizeof(why)), 0);
    assert_string_equal(read.cluster, "prod");
    assert_int_equal(read.id, BACKUP);
    assert_int_equal(read.total.rows, 7);
    assert_int_equal(read.ended_ms, 2000);
    assert_int_equal(read.shard_count, 2);
    assert_memory_equal(read.shards, shards, sizeof(shards));
    manifest_deinit(&read);
    for (size_t i = 0; i < text.size; i++) {
        text.data[i] ^= (uint8_t)(1u << (i % 8));
        assert_int_equal(manifest_decode(buf_view(&text), &read, why, sizeof(why)), ERR_INVALID);
        text.data[i] ^= (uint8_t)(1u << (i % 8));
        assert_int_equal(manifest_decode(bytes_of(text.data, i), &read, why, sizeof(why)),
                         ERR_INVALID);
    }
    buf_append(&text, "\n", 1);
    assert_int_equal(manifest_decode(buf_view(&text), &read, why, sizeof(why)), ERR_INVALID);
    buf_deinit(&text);
}

static void test_manifest_with_a_parent_tells_what_its_files_have(void **state)
{
    (void)state;
    struct manifest_shard shards[2];
    struct manifest written = some_manifest(shards);
    struct manifest read;
    struct buf text = {0};
    char why[BACKUP_WHY_BYTES];
    written.parent = BACKUP + 1;
    shards[0].changes = true;
    shards[0].stored = (struct backup_sums){1, 2, 3};
    manifest_encode(&written, &text);
    assert_int_equal(manifest_decode(buf_view(&text), &read, why, sizeof(why)), 0);
    assert_int_equal(read.parent, BACKUP + 1);
    assert_memory_equal(read.shards, shards, sizeof(shards));
    manifest_deinit(&read);
    /* Programs that know no changes must not take it for a backup, and do take one without a parent. */
    assert_true(bytes_has_prefix(buf_view(&text), bytes_of_string("{\"shardkv_backup\":2,")));
    buf_clear(&text);
    written.parent = 0;
    manifest_encode(&written, &text);
    assert_true(bytes_has_prefix(buf_view(&text), bytes_of_string("{\"shardkv_backup\":1,")));
    buf_deinit(&text);
}

/* ---- the folder ---- */

struct faults {
    uint32_t count;
    char text[BACKUP_WHY_BYTES];
};

static void note_fault(void *context, const char *file, const char *what)
{
    struct faults *faults = context;
    faults->count++;
    (void)snprintf(faults->text, sizeof(faults->text), "%s: %s", file, what);
}

static void test_folder_with_other_files_than_the_manifest_names_is_not_whole(void **state)
{
    const struct folder *folder = *state;
    struct faults faults = {0};
    const struct backup_watcher watcher = {.fault = note_fault, .context = &faults};
    struct manifest_shard shards[2];
    struct manifest manifest = some_manifest(shards);
    char why[BACKUP_WHY_BYTES];
    struct stat status;
    char name[BACKUP_NAME_BYTES_MAX];
    assert_int_equal(manifest_read(folder->place, "", &(struct manifest){0}, why, sizeof(why)),
                     ERR_NOT_FOUND);
    for (uint32_t i = 0; i < 2; i++) {
        shard_file_name(i, name);
        shards[i].stored = shards[i].sums =
            write_rows(folder, (struct shard_file_id){BACKUP, i, false}, 3 + i, 1);
        assert_int_equal(fstatat(folder->fd, name, &status, 0), 0);
        shards[i].file_bytes = (uint64_t)status.st_size;
    }
    assert_true(manifest_write(&manifest, folder->place, ""));
    assert_true(backup_check_foreign(folder->place, "", &manifest, &watcher));
    for (uint32_t i = 0; i < 2; i++) {
        assert_true(backup_look_at_shard(folder->place, "", &manifest, i, &watcher));
        assert_true(backup_check_shard(folder->place, "", &manifest, i, &watcher));
    }
    assert_int_equal(faults.count, 0);
    /* Whole, and of this very backup, but an earlier try of the shard. */
    (void)write_rows(folder, (struct shard_file_id){BACKUP, 1, false}, 3, 1);
    assert_false(backup_look_at_shard(folder->place, "", &manifest, 1, &watcher));
    assert_false(backup_check_shard(folder->place, "", &manifest, 1, &watcher));
    assert_int_equal(faults.count, 2);
    (void)write_rows(folder, (struct shard_file_id){BACKUP, 2, false}, 3, 1);
    assert_false(backup_check_foreign(folder->place, "", &manifest, &watcher));
    assert_keywords(faults.text, "shard-00002.rows & not part");
}

/* ---- --rate ---- */

static void test_rate_is_what_it_says_and_is_kept(void **state)
{
    (void)state;
    const struct {
        const char *text;
        uint64_t bytes; /* 0: refused */
    } cases[] = {{"50MB/s", 50000000},
                 {"50MB", 50000000},
                 {"3kB/s", 3000},
                 {"1GB/s", 1000000000},
                 {"64MiB/s", 64 * 1024 * 1024},
                 {"4096", 4096},
                 {"", 0},
                 {"/s", 0},
                 {"0", 0},
                 {"MB/s", 0},
                 {"-1MB/s", 0},
                 {"5MB/h", 0},
                 {"99999999999999GB/s", 0},
                 {"fast", 0}};
    struct rate rate;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(rate_parse(cases[i].text, &rate), cases[i].bytes == 0 ? ERR_INVALID : 0);
        assert_int_equal(rate.bytes_a_second, cases[i].bytes);
    }
    assert_int_equal(rate_parse("1000", &rate), 0);
    assert_int_equal(rate_next_ns(&rate, 500, 0), NS_PER_S / 2);
    assert_int_equal(rate_next_ns(&rate, 500, 0), NS_PER_S);
    assert_int_equal(rate_next_ns(&rate, 1000, 9 * NS_PER_S), 10 * NS_PER_S); /* no burst */
    assert_int_equal(rate_parse("none", &rate), 0);
    assert_int_equal(rate_next_ns(&rate, 1 << 30, 5), 5);
}

/* Reads for so long from a group whose programs wait from `left` bytes a second on, and that gives 400 MB at most.
 * Gives the bytes a second. */
static uint64_t read_beside(struct rate *rate, uint64_t left, uint64_t seconds, uint64_t *now_ns)
{
    uint64_t until_ns = *now_ns + seconds * NS_PER_S;
    uint64_t all = 0;
    bool strained = left == 0;
    while (*now_ns < until_ns) {
        uint64_t bytes = rate_piece_bytes(rate) != 0 ? rate_piece_bytes(rate) : SCAN_BYTES_MAX;
        rate_give_way(rate, bytes, strained, *now_ns);
        uint64_t took_ns = rate_next_ns(rate, bytes, *now_ns) - *now_ns;
        took_ns = took_ns > bytes * 5 / 2 ? took_ns : bytes * 5 / 2;
        strained = bytes * NS_PER_S / took_ns >= left;
        *now_ns += took_ns;
        all += bytes;
    }
    return all / seconds;
}

static void test_rate_gives_way_to_programs_unless_it_is_none(void **state)
{
    (void)state;
    const uint64_t mb = 1000 * 1000;
    uint64_t now_ns = NS_PER_S;
    struct rate rate;
    assert_int_equal(rate_parse("50MB/s", &rate), 0);
    assert_in_range(read_beside(&rate, UINT64_MAX, 10, &now_ns), 49 * mb, 51 * mb);
    assert_in_range(read_beside(&rate, 20 * mb, 60, &now_ns), 10 * mb, 20 * mb);
    (void)read_beside(&rate, 0, 5, &now_ns);
    assert_in_range(read_beside(&rate, 0, 10, &now_ns), 5 * mb - mb / 10, 5 * mb + mb / 10);
    assert_int_equal(rate_piece_bytes(&rate), 5 * mb / 64);
    (void)read_beside(&rate, UINT64_MAX, 10, &now_ns); /* the programs have ended */
    assert_in_range(read_beside(&rate, UINT64_MAX, 10, &now_ns), 49 * mb, 51 * mb);

    assert_int_equal(rate_parse("none", &rate), 0);
    assert_true(read_beside(&rate, 0, 10, &now_ns) >= 399 * mb);
    assert_int_equal(rate_piece_bytes(&rate), 0);
}

/* ---- a disk that fails once ---- */

enum { DISK_CALLS_MAX = 100 };

static atomic_int calls_until_failure; /* the call that brings it to 0 fails */

static bool disk_fails(void)
{
    if (atomic_load(&calls_until_failure) <= 0 || atomic_fetch_sub(&calls_until_failure, 1) != 1) {
        return false;
    }
    errno = ENOSPC;
    return true;
}

ssize_t __real_write(int fd, const void *data, size_t size);
ssize_t __wrap_write(int fd, const void *data, size_t size);
int __real_renameat(int from_fd, const char *from, int to_fd, const char *to);
int __wrap_renameat(int from_fd, const char *from, int to_fd, const char *to);
int __wrap_fsync(int fd);
int __wrap_fdatasync(int fd);

ssize_t __wrap_write(int fd, const void *data, size_t size)
{
    return disk_fails() ? -1 : __real_write(fd, data, size);
}

int __wrap_renameat(int from_fd, const char *from, int to_fd, const char *to)
{
    return disk_fails() ? -1 : __real_renameat(from_fd, from, to_fd, to);
}

/* No test here needs a real sync. */
int __wrap_fsync(int fd)
{
    (void)fd;
    return disk_fails() ? -1 : 0;
}

int __wrap_fdatasync(int fd)
{
    return __wrap_fsync(fd);
}

/* Runs `attempt` with a failure of its first call to the disk, then of its second, and so on; on
 * plain and on encrypted files. It must report exactly the attempts that had a failure. */
static void fail_each_call(const struct folder *folder, bool (*attempt)(struct place *, char *why))
{
    char key_file[160];
    (void)snprintf(key_file, sizeof(key_file), "%s/stray", folder->path);
    write_file(folder, "stray",
               bytes_of_string("00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"));
    for (int encrypted = 0; encrypted <= 1; encrypted++) {
        const struct place_address address = {.path = folder->path,
                                              .key_file = encrypted ? key_file : NULL};
        int call = 0;
        for (bool failed = true; failed;) {
            char why[BACKUP_WHY_BYTES] = "";
            struct place *place = place_open(&address, false, why, sizeof(why));
            assert_non_null(place);
            assert_true(++call < DISK_CALLS_MAX);
            atomic_store(&calls_until_failure, call);
            bool reported = !attempt(place, why);
            place_close(place);
            failed = atomic_exchange(&calls_until_failure, 0) <= 0;
            if (reported != failed || (failed && strstr(why, strerror(ENOSPC)) == NULL)) {
                fail_msg("call %d, encrypted %d: '%s'", call, encrypted, why);
            }
        }
        assert_true(call > 5);
    }
}

static bool attempt_backup(struct place *place, char *why)
{
    static const uint8_t value[70 * 1024]; /* more than an encrypted chunk */
    struct manifest_shard shard = {0};
    const struct manifest manifest = {.id = BACKUP, .shard_count = 1, .shards = &shard};
    struct shard_writer writer;
    shard_writer_open(&writer, place, "", (struct shard_file_id){BACKUP, 0, false});
    shard_writer_put(&writer, &(struct shard_row){bytes_of_string("key"), 1, 0,
                                                  bytes_of(value, sizeof(value))});
    bool closed = shard_writer_close(&writer, true);
    bool done = closed && manifest_write(&manifest, place, "");
    memcpy(why, closed ? place->why : writer.why, BACKUP_WHY_BYTES);

    struct place_names names = {0};
    assert_true(place->ops->list(place, "", &names));
    assert_int_equal(place_names_contain(&names, BACKUP_MANIFEST_NAME), done);
    assert_true(backup_remove(place, ""));
    assert_true(place->ops->list(place, "", &names));
    assert_int_equal(names.count, 1); /* the key */
    place_names_deinit(&names);
    return done;
}

static void test_backup_on_a_failing_disk_has_no_manifest(void **state)
{
    fail_each_call(*state, attempt_backup);
}

static bool attempt_journal(struct place *place, char *why)
{
    enum { CHANGES = 3 };
    struct watch_place start = {0};
    const struct journal_head head = {.chain = 1, .shard_count = 1, .places = &start};
    struct journal_writer writer;
    uint64_t synced = 0;
    journal_writer_open(&writer, place, "log", &head);
    for (uint64_t number = 1; number <= CHANGES; number++) {
        journal_writer_put(&writer, &(struct journal_item){.kind = JOURNAL_PUT,
                                                           .number = number,
                                                           .time_ms = number,
                                                           .key = bytes_of_string("key")});
        synced = journal_writer_sync(&writer) ? number : synced;
    }
    bool done = journal_writer_close(&writer);
    memcpy(why, writer.why, BACKUP_WHY_BYTES);

    struct journal_reader reader;
    struct journal_item item;
    uint64_t count = 0;
    bool open = journal_reader_open(&reader, place, "log");
    while (open && journal_reader_next(&reader, &item) == JOURNAL_ITEM) {
        assert_int_equal(item.number, ++count);
    }
    journal_reader_close(&reader);
    assert_in_range(count, done ? CHANGES : synced, CHANGES);
    assert_true(place->ops->remove(place, "log"));
    return done;
}

static void test_journal_on_a_failing_disk_keeps_what_was_synced(void **state)
{
    fail_each_call(*state, attempt_journal);
}

static void test_file_that_cannot_be_created_or_read_is_an_error(void **state)
{
    const struct folder *folder = *state;
    struct shard_writer writer;
    struct manifest manifest = {0};
    struct buf text = {0};
    char why[BACKUP_WHY_BYTES];
    shard_writer_open(&writer, folder->place, "missing", id);
    shard_writer_put(&writer, &(struct shard_row){.key = bytes_of_string("key"), .version = 1});
    assert_false(shard_writer_close(&writer, true));
    /* ERR_NOT_FOUND would let the next backup delete this one as abandoned. */
    assert_int_equal(mkfifoat(folder->fd, BACKUP_MANIFEST_NAME, 0600), 0);
    assert_int_equal(manifest_read(folder->place, "", &manifest, why, sizeof(why)), ERR_IO);
    assert_keywords(why, "not a regular file");
    write_file(folder, "stray", bytes_of_string("12345"));
    assert_false(place_read_all(folder->place, "stray", 4, &text));
    assert_keywords(folder->place->why, "larger than 4");
    buf_deinit(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define FOLDER_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
        FOLDER_TEST(test_shard_file_gives_what_was_written),
        FOLDER_TEST(test_shard_file_each_changed_byte_and_each_cut_is_found),
        FOLDER_TEST(test_shard_file_blocks_are_found_out_of_their_place),
        FOLDER_TEST(test_shard_file_of_another_is_told_apart),
        FOLDER_TEST(test_shard_file_leaves_the_one_before_as_it_was),
        cmocka_unit_test(test_manifest_gives_what_was_written_and_finds_each_change),
        cmocka_unit_test(test_manifest_with_a_parent_tells_what_its_files_have),
        FOLDER_TEST(test_folder_with_other_files_than_the_manifest_names_is_not_whole),
        cmocka_unit_test(test_rate_is_what_it_says_and_is_kept),
        cmocka_unit_test(test_rate_gives_way_to_programs_unless_it_is_none),
        FOLDER_TEST(test_backup_on_a_failing_disk_has_no_manifest),
        FOLDER_TEST(test_journal_on_a_failing_disk_keeps_what_was_synced),
        FOLDER_TEST(test_file_that_cannot_be_created_or_read_is_an_error),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
