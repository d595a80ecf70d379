/* RDB files and the payloads of RESTORE. A file gives the same result in any pieces, and as payloads or
 * elements. A valid value can be stored, and then dumped with the same elements. */
#include "fuzz/fuzz.h"

#include "fuzz/rdb_digest.h"
#include "gateway/redis/rdb/loader.h"
#include "gateway/redis/rdb/reader.h"
#include "gateway/redis/rdb/writer.h"

#include <string.h>

const size_t fuzz_input_bytes_max = 8 * 1024;

/* The transactions have no cluster, and no deadline has passed. */
/* NOLINTBEGIN(bugprone-reserved-identifier): the linker defines these names. */
bool __wrap_cluster_time_is_synchronized(void);
int64_t __wrap_cluster_time_ms(void);
bool __wrap_store_was_limited(const struct store *store);
/* NOLINTEND(bugprone-reserved-identifier) */

bool __wrap_cluster_time_is_synchronized(void)
{
    return true;
}

int64_t __wrap_cluster_time_ms(void)
{
    return 0;
}

bool __wrap_store_was_limited(const struct store *store)
{
    return store != NULL;
}

static uint64_t digest_of(struct rdb_payload payload)
{
    struct rdb_digest digest = {.type = rdb_payload_type(payload)};
    bool valid = rdb_payload_elements(NULL, payload, rdb_digest_add, &digest);
    ASSERT(valid);
    return digest.contents + digest.counters;
}

static void restore_and_dump(struct tx *tx, void *context)
{
    struct rdb_payload payload = *(struct rdb_payload *)context;
    struct rdb_value value;
    bool valid = rdb_value_decode(tx, payload, &value);
    bool is_valid_unsorted = rdb_payload_elements(NULL, payload, NULL, NULL);
    ASSERT(valid == is_valid_unsorted);
    if (valid) {
        struct object *object = tx_replace(tx, 0, bytes_of_string("k"), rdb_payload_type(payload));
        rdb_value_store(tx, &value, object);
        struct buf body = {0};
        struct rdb_cursor cursor = {.dialect =
                                        payload.body.size % 2 ? RDB_REDIS_7_4 : RDB_VALKEY_9};
        while (!rdb_put_object(&body, tx, object, &cursor)) {
        }
        uint64_t dumped = digest_of((struct rdb_payload){buf_view(&body), cursor.version, false});
        ASSERT_CMP(dumped, ==, digest_of(payload));
        buf_deinit(&body);
    }
    struct bytes code;
    while (payload.body.size > 0 && rdb_payload_next_function(tx, &payload, &code) == NULL) {
    }
    tx_abort(tx, "done");
}

static void fuzz_payload(struct rdb_payload payload)
{
    struct tx_result result;
    tx_run(NULL, restore_and_dump, &payload, &result);
    ASSERT(strcmp(result.error, "done") == 0 || strncmp(result.error, "OOM", 3) == 0);
}

static uint64_t digest_value(struct rdb_reader *reader, enum object_type type, size_t size_max)
{
    struct bytes sealed;
    if (rdb_reader_payload(reader, size_max, &sealed) && sealed.size > 0) {
        struct rdb_payload payload;
        bool valid = rdb_payload_open(NULL, sealed, &payload);
        ASSERT(valid);
        fuzz_payload(payload);
        return digest_of(payload);
    }
    struct rdb_digest digest = {.type = type};
    return rdb_reader_elements(reader, rdb_digest_add, &digest) ? digest.contents + digest.counters
                                                                : 0;
}

static uint64_t digest_file(struct rdb_pieces file, size_t payload_bytes_max)
{
    struct rdb_reader *reader =
        rdb_reader_create((struct rdb_source){rdb_read_piece, &file, false});
    struct rdb_record record;
    uint64_t digest = 0;
    bool valid = false;
    while ((valid = rdb_reader_next(reader, &record)) && record.kind != RDB_END) {
        if (record.kind == RDB_KEY) {
            digest += digest_value(reader, record.type, payload_bytes_max);
        }
        digest = rdb_checksum(rdb_checksum(digest + record.offset, record.key), record.text);
    }
    ASSERT(valid == (*rdb_reader_error(reader) == '\0'));
    rdb_reader_destroy(reader);
    return digest + valid;
}

void fuzz_one(struct bytes input)
{
    uint64_t whole = digest_file((struct rdb_pieces){input, SIZE_MAX}, SIZE_MAX);
    uint64_t split = digest_file((struct rdb_pieces){input, 1 + input.size % 23}, input.size % 32);
    ASSERT_CMP(whole, ==, split);
    if (input.size > 0) {
        fuzz_payload((struct rdb_payload){input, RDB_VERSION_REDIS_7_4, false});
        fuzz_payload((struct rdb_payload){input, RDB_VERSION_VALKEY_9, false});
    }
}

/* The corpus has files and payloads of real servers. These are what those servers do not write. */
bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const char modules[] =
        "REDIS0004\367\1\2\2\3abcd\4abcdefgh\0\364\1\1\1\375abcd\7\1k\1\5\1v\0\377";
    static const char *const bodies[] = {"\1\2\1a\300\5", "\3\2\1a\0031.5\1b\376",
                                         "\365\1a\365\1b"};
    if (index > sizeof(bodies) / sizeof(*bodies)) {
        return false;
    }
    buf_append_bytes(out, index == 0 ? bytes_of(modules, sizeof(modules) - 1)
                                     : bytes_of_string(bodies[index - 1]));
    return true;
}
