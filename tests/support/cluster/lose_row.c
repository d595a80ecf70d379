/* lose_row STATE_DIR [COUNT]: takes the first row, or COUNT rows, out of a stopped replica's store. All checksums stay right. */
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>

static void check(const char *error)
{
    if (error != NULL) {
        fprintf(stderr, "lose_row: %s\n", error);
        exit(1);
    }
}

int main(int argc, char **argv)
{
    char *error = NULL;
    size_t size = 0;
    check(argc == 2 || argc == 3 ? NULL : "name the folder of the store");
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_readoptions_t *reading = rocksdb_readoptions_create();
    rocksdb_writeoptions_t *writing = rocksdb_writeoptions_create();
    rocksdb_t *db = rocksdb_open(options, argv[1], &error);
    check(error);
    rocksdb_iterator_t *rows = rocksdb_create_iterator(db, reading);
    rocksdb_iter_seek(rows, "d", 1); /* shardkv/machine/keys.h */
    for (long left = argc == 3 ? strtol(argv[2], NULL, 10) : 1; left > 0; left--) {
        const char *key = rocksdb_iter_valid(rows) ? rocksdb_iter_key(rows, &size) : "";
        check(key[0] == 'd' ? NULL : "there is no row");
        rocksdb_delete(db, writing, key, size, &error);
        check(error);
        rocksdb_iter_next(rows);
    }
    rocksdb_iter_destroy(rows);
    rocksdb_close(db);
    rocksdb_writeoptions_destroy(writing);
    rocksdb_readoptions_destroy(reading);
    rocksdb_options_destroy(options);
    return 0;
}
