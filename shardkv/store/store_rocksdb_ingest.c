/* Many rows get into RocksDB as tables that are made beside it, synced whole, and taken in by one edit of the manifest.
 *
 * RocksDB puts such a table into the lowest level above all that it overlaps. What a shard's copy or a restore brings
 * overlaps nothing and could stay where it is for good; but a few rows come with every write, such as the position in the
 * log, and one table of them all would be merged with all others, level by level. So new ground gets a table of its own:
 *
 *     rows     a1 a7 | d4000 d4001 ... d8999 | h3 m s12
 *     store    a1 a5   d0000 ... d3999         h3 m
 *     tables   before  new ground              behind
 *
 * The writer's thread; store__next_key, by which gets learn of new ground, on any. */
#include "shardkv/store/store_rocksdb_internal.h"

#include "base/mutant.h"
#include <fcntl.h>
#include <unistd.h>

enum {
    /* of a table that is made: RocksDB would leave all of it to the end, and the syncs of the logs, for which
     * clients wait, would be behind all of that */
    WRITE_BYTES = 1024 * 1024,
    DELETED_ROWS_MAX =
        1024, /* that are passed in search of a neighbour; among more, no ground is new */
};

struct row_span {
    size_t from, to; /* [from, to) */
};

/* ---- new ground ---- */

/* How many of the rows have keys before `key`; `or_equal`: or that one. */
static size_t count_before(const struct store_row *const *rows, size_t count, struct bytes key,
                           bool or_equal)
{
    size_t low = 0;
    size_t high = count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = bytes_compare(rows[middle]->key, key);
        if (order < 0 || (order == 0 && or_equal)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Narrows `span` to the rows that lie on the side of `key` where `middle` is. */
static void keep_off(struct row_span *span, const struct store_row *const *rows, size_t count,
                     size_t middle, struct bytes key)
{
    if (bytes_compare(key, rows[middle]->key) < 0) {
        size_t from = count_before(rows, count, key, true);
        span->from = from > span->from ? from : span->from;
    } else {
        size_t to = count_before(rows, count, key, false);
        span->to = to < span->to ? to : span->to;
    }
}

/* The rows around `middle` whose keys begin with the same byte: those of another kind are written again soon, also if
 * this is their first time. */
static struct row_span same_kind(const struct store_row *const *rows, size_t count, size_t middle)
{
    uint8_t first = rows[middle]->key.data[0];
    uint8_t next = (uint8_t)(first + 1);
    return (struct row_span){
        .from = count_before(rows, count, bytes_of(&first, 1), false),
        .to = next == 0 ? count : count_before(rows, count, bytes_of(&next, 1), false)};
}

/* At least half of the rows, with none of the store's between them; empty: there are no such. A hint only, so errors
 * count as 'none': a damaged table is met again by whoever needs its rows. */
static struct row_span find_new_ground(const struct store_rocksdb *db,
                                       const struct store_row *const *rows, size_t count)
{
    size_t middle = count / 2; /* is among any half of them */
    struct bytes key = rows[middle]->key;
    if (key.size == 0) {
        return (struct row_span){0};
    }
    struct row_span span = same_kind(rows, count, middle);
    rocksdb_readoptions_t *read = store__scan_options();
    rocksdb_readoptions_set_max_skippable_internal_keys(read, DELETED_ROWS_MAX);
    rocksdb_iterator_t *iterator = rocksdb_create_iterator(db->db, read);
    char *message = NULL;
    for (int side = 0; side < 2 && message == NULL; side++) {
        (side == 0 ? rocksdb_iter_seek
                   : rocksdb_iter_seek_for_prev)(iterator, (const char *)key.data, key.size);
        if (rocksdb_iter_valid(iterator) != 0) {
            size_t size = 0;
            const char *neighbour = rocksdb_iter_key(iterator, &size);
            keep_off(&span, rows, count, middle, bytes_of(neighbour, size));
        }
        rocksdb_iter_get_error(iterator, &message);
    }
    bool found = message == NULL && span.to > middle && span.to - span.from > count / 2;
    rocksdb_free(message);
    rocksdb_iter_destroy(iterator);
    rocksdb_readoptions_destroy(read);
    return found ? span : (struct row_span){0};
}

/* A damaged table is met again by the get that follows. */
bool store__next_key(void *store, struct bytes key, struct buf *out)
{
    const struct store_rocksdb *db = store;
    rocksdb_readoptions_t *read = store__scan_options();
    rocksdb_readoptions_set_max_skippable_internal_keys(read, DELETED_ROWS_MAX);
    rocksdb_iterator_t *iterator = rocksdb_create_iterator(db->db, read);
    rocksdb_iter_seek(iterator, (const char *)key.data, key.size);
    buf_clear(out);
    if (rocksdb_iter_valid(iterator) != 0) {
        size_t size = 0;
        const char *found = rocksdb_iter_key(iterator, &size);
        buf_append(out, found, size);
    }
    char *message = NULL;
    rocksdb_iter_get_error(iterator, &message);
    bool known = message == NULL;
    rocksdb_free(message);
    rocksdb_iter_destroy(iterator);
    rocksdb_readoptions_destroy(read);
    return known;
}

/* ---- tables ---- */

/* Has the kernel begin to write what RocksDB has written of the table until now, once it is done with the part before.
 * No error can get lost here: it is told to each descriptor, so to the table's own sync as well. */
static void write_some(int descriptor, uint64_t *unwritten, const struct store_row *row)
{
    *unwritten += row->key.size + row->value.size;
    if (*unwritten >= WRITE_BYTES && descriptor >= 0) {
        (void)sync_file_range(descriptor, 0, 0,
                              SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE);
        *unwritten = 0;
    }
}

/* gives RocksDB's message; NULL: it is made */
static char *make_table(const struct store_rocksdb *db, const char *path,
                        const struct store_row *const *rows, size_t count)
{
    char *message = NULL;
    rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(db->ingest_env, db->options);
    rocksdb_sstfilewriter_open(writer, path, &message);
    int descriptor = open(path, O_RDONLY | O_CLOEXEC);
    uint64_t unwritten = 0;
    for (size_t i = 0; message == NULL && i < count; i++) {
        store_rows_expect(rows, count, i);
        const struct store_row *row = rows[i];
        const char *key = (const char *)row->key.data;
        if (row->deleted) {
            rocksdb_sstfilewriter_delete(writer, key, row->key.size, &message);
        } else {
            rocksdb_sstfilewriter_put(writer, key, row->key.size, (const char *)row->value.data,
                                      row->value.size, &message);
        }
        write_some(descriptor, &unwritten, row);
    }
    if (descriptor >= 0) {
        close(descriptor);
    }
    if (message == NULL) {
        rocksdb_sstfilewriter_finish(writer, &message);
    }
    rocksdb_sstfilewriter_destroy(writer);
    return message;
}

/* What is in the memtable is older, so it has to be on the disk first; RocksDB sees to that only if it overlaps. */
static char *take_in(const struct store_rocksdb *db, const char *const *paths, size_t count)
{
    char *message = NULL;
    if (!MUTANT(bulk_write_overtakes_memtable)) {
        rocksdb_flush(db->db, db->flush, &message);
    }
    if (message == NULL) {
        rocksdb_ingest_external_file(db->db, paths, count, db->ingest, &message);
    }
    return message;
}

int store__ingest(struct store_rocksdb *db, const struct store_row *const *rows, size_t count)
{
    const struct row_span ground = find_new_ground(db, rows, count);
    const size_t cuts[STORE__INGEST_TABLES + 1] = {0, ground.from, ground.to, count};
    const char *paths[STORE__INGEST_TABLES];
    size_t made = 0;
    char *message = NULL;
    for (size_t i = 0; i < STORE__INGEST_TABLES && message == NULL; i++) {
        if (cuts[i] < cuts[i + 1]) {
            paths[made] = db->ingest_paths[made];
            message = make_table(db, paths[made], rows + cuts[i], cuts[i + 1] - cuts[i]);
            made++;
        }
    }
    return store__failed(db, "ingest", message != NULL ? message : take_in(db, paths, made));
}
