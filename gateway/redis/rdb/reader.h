/* Reads and validates an RDB file of Redis up to 8.8 or Valkey up to 9.1, in one pass. It needs no
 * transaction or event loop, and any one thread may use a reader.
 *
 * Its memory depends on the largest string and on the largest group's pending entries, but not on the
 * size of the file or of a collection. It therefore finds a duplicate member only if the first
 * occurrence is among the collection's first million. The checksum is verified at RDB_END. */
#ifndef REDIS_RDB_READER_H
#define REDIS_RDB_READER_H

#include "gateway/redis/rdb/element.h"

#include <sys/types.h>

struct rdb_source {
    /* As read(2), including errno. It is called only when the reader needs another byte. */
    ssize_t (*read)(void *context, uint8_t *data, size_t size);
    void *context;
    /* Other data may follow the file, as in replication. Otherwise such data is an error. */
    bool continues;
};

enum rdb_record_kind {
    RDB_KEY,
    RDB_FOREIGN_KEY, /* an array or a module's type, which `text` names; the value is skipped */
    RDB_MODULE_DATA, /* the same for a module's data outside of keys */
    RDB_FUNCTION,    /* `text` is a library's code */
    RDB_AUX,         /* `key` and `text`, such as repl-stream-db or lua */
    RDB_END,
};

/* The views are valid until the next rdb_reader_next. */
struct rdb_record {
    enum rdb_record_kind kind;
    uint64_t offset;
    uint32_t db;
    struct bytes key;
    struct bytes text;
    enum object_type type;
    int64_t expire_at_ms; /* 0: no TTL. It may have passed. */
};

struct rdb_reader;

struct rdb_reader *rdb_reader_create(struct rdb_source source); /* gives */
void rdb_reader_destroy(struct rdb_reader *reader);

/* After any of the next three has returned false, this names the fault, its offset and a remedy. */
const char *rdb_reader_error(const struct rdb_reader *reader);
/* First validates and skips the previous key's value, if that has not been read. */
bool rdb_reader_next(struct rdb_reader *reader, struct rdb_record *record);
/* After RDB_KEY, reads the value as a payload for RESTORE, which is valid as long as the record. If the
 * value exceeds about `size_max`, encoded or decoded, `payload` is empty and the value remains unread.
 * The same holds for a collection without elements, which stands for no key. */
bool rdb_reader_payload(struct rdb_reader *reader, size_t size_max, struct bytes *payload);
/* After RDB_KEY, reads the value element by element. It may fail after some visits. */
bool rdb_reader_elements(struct rdb_reader *reader, rdb_visit_fn visit, void *context);
/* After that: whether the visits ended at a string above 512 MiB. Such a value has no payload. */
bool rdb_reader_has_skipped(const struct rdb_reader *reader);
/* After a key's value has been read: a static description of what its elements lack, or NULL. */
const char *rdb_reader_omission(const struct rdb_reader *reader);

uint64_t rdb_reader_offset(const struct rdb_reader *reader);
/* After RDB_END: what the reader has taken from the source beyond the file. */
struct bytes rdb_reader_rest(const struct rdb_reader *reader);

#endif
