/* The fixtures come from tests/integration/redis/migration/rdb_samples.py. */
#include "support/base_test.h"

#include "base/assert.h"
#include "fuzz/rdb_digest.h"
#include "gateway/redis/rdb/reader.h"

#include <stdio.h>

#define LITERAL(text) bytes_of(text, sizeof(text) - 1)
#define START         "REDIS0012"
#define END           "\377\0\0\0\0\0\0\0\0"

struct summary {
    size_t counts[RDB_END];
    uint64_t digests[2]; /* of database 0, and of the others */
    char error[512];
};

static struct summary summarize(struct bytes bytes)
{
    struct summary summary = {0};
    struct rdb_pieces file = {bytes, 300};
    struct rdb_reader *reader =
        rdb_reader_create((struct rdb_source){rdb_read_piece, &file, false});
    for (struct rdb_record record; rdb_reader_next(reader, &record) && record.kind != RDB_END;) {
        struct rdb_digest digest = {record.type, (uint64_t)record.expire_at_ms, 0};
        summary.counts[record.kind]++;
        if (record.kind == RDB_KEY && rdb_reader_elements(reader, rdb_digest_add, &digest)) {
            summary.digests[record.db != 0] += rdb_checksum(digest.contents, record.key);
        }
    }
    (void)snprintf(summary.error, sizeof(summary.error), "%s", rdb_reader_error(reader));
    rdb_reader_destroy(reader);
    return summary;
}

static void assert_refused(struct bytes bytes, const char *reason)
{
    struct summary summary = summarize(bytes);
    if (strstr(summary.error, reason) == NULL) {
        fail_msg("expected '%s', but got '%s'", reason, summary.error);
    }
}

static uint8_t fixture_bytes[8192];

static struct bytes fixture(const char *name)
{
    char path[4096];
    (void)snprintf(path, sizeof(path), "%s/%s.rdb", RDB_FIXTURES, name);
    FILE *file = fopen(path, "rb");
    ASSERT(file != NULL);
    size_t size = fread(fixture_bytes, 1, sizeof(fixture_bytes), file);
    assert_int_equal(fclose(file), 0);
    return bytes_of(fixture_bytes, size);
}

static void test_files_of_all_servers_have_the_same_values(void **state)
{
    (void)state;
    static const char *const names[] = {"redis-6.2", "redis-7.0", "redis-7.2", "redis-7.4",
                                        "valkey-9"};
    struct summary expected = summarize(fixture("redis-7.4"));
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        struct summary summary = summarize(fixture(names[i]));
        bool has_field_ttls = i >= 3;
        assert_string_equal(summary.error, "");
        assert_int_equal(summary.counts[RDB_KEY], has_field_ttls ? 21 : 19);
        assert_int_equal(summary.counts[RDB_FUNCTION], i > 0);
        assert_int_equal(summary.digests[0], expected.digests[0]);
        assert_int_equal(summary.digests[1], has_field_ttls ? expected.digests[1] : 0);
    }
}

static void test_every_truncation_and_changed_byte_is_refused(void **state)
{
    (void)state;
    struct bytes file = fixture("redis-7.4");
    for (size_t at = strlen(START); at < file.size; at++) {
        assert_refused(bytes_of(file.data, at), "truncated");
        fixture_bytes[at] ^= 4;
        assert_refused(file, "offset");
        fixture_bytes[at] ^= 4;
    }
}

static void test_errors_name_the_cause(void **state)
{
    (void)state;
    assert_refused(BYTES_EMPTY, "empty");
    assert_refused(LITERAL("\x1f\x8b\x08"), "gzip");
    assert_refused(LITERAL("\xff\xfeR\0E\0"), "binary mode");
    assert_refused(LITERAL("REDIS0015" END), "version 15");
    assert_refused(LITERAL("VALKEY081" END), "--scan");
    assert_refused(LITERAL("REDIS0003\11"), "Redis 2.4");
    assert_refused(LITERAL("*2\r\n$6\r\nSELECT\r\n"), "append-only");
    assert_refused(LITERAL(START "\372\10aof-base\300\1" END), "append-only");
    assert_refused(LITERAL(START "\372\14aof-preamble\300\1" END), "append-only");
    assert_refused(LITERAL(START END "*1\r\n"), "append-only");
    assert_refused(LITERAL(START END START END), "follows the end of the RDB file at offset 18");
    assert_refused(LITERAL("VALKEY080\363"), "slot migration");
    assert_refused(LITERAL(START "\376\3\2\2k\n\2\1a\1a" END),
                   "offset 20, in the key 'k?' of database 3: a member or field occurs twice");
}

static void test_modules_slots_and_an_end_mark_are_skipped(void **state)
{
    (void)state;
    struct summary summary = summarize(
        LITERAL(START "\367\1\2\2\3abcd\4abcdefgh\0\364\1\1\1\7\1m\1\1\1\5\1v\0\0\1k\1v" END
                      "0123456789abcdef0123456789abcdef01234567"));
    assert_string_equal(summary.error, "");
    assert_int_equal(summary.counts[RDB_MODULE_DATA], 1);
    assert_int_equal(summary.counts[RDB_FOREIGN_KEY], 1);
    assert_int_equal(summary.counts[RDB_KEY], 1);
}

static void test_arrays_and_key_metadata_of_redis_8_are_skipped(void **state)
{
    (void)state;
    struct rdb_pieces file = {LITERAL("REDIS0014\34\1r\3\1\0\0\3\1x\1\00112345678\5\0\2ab"
                                      "\363\1kmet\2\5\0\0\1k\1v\0\1l\1v" END),
                              7};
    struct rdb_reader *reader =
        rdb_reader_create((struct rdb_source){rdb_read_piece, &file, false});
    struct rdb_record record;
    assert_true(rdb_reader_next(reader, &record));
    assert_int_equal(record.kind, RDB_FOREIGN_KEY);
    assert_true(rdb_reader_next(reader, &record));
    assert_true(bytes_equal(record.key, LITERAL("k")));
    assert_non_null(rdb_reader_omission(reader));
    assert_true(rdb_reader_next(reader, &record));
    assert_null(rdb_reader_omission(reader));
    assert_true(rdb_reader_next(reader, &record));
    assert_int_equal(record.kind, RDB_END);
    rdb_reader_destroy(reader);
    assert_refused(LITERAL(START "\34\1r\0\0" END), "unknown type");
    assert_refused(LITERAL(START "\363\0" END), "unknown type");
}

static void test_a_continuing_source_keeps_its_later_bytes(void **state)
{
    (void)state;
    struct rdb_pieces file = {
        LITERAL(START "\7\1m\201\x45\xe2\x52\x38\xdf\x91\x2c\3\0" END "*1\r\n"), 11};
    struct rdb_reader *reader = rdb_reader_create((struct rdb_source){rdb_read_piece, &file, true});
    struct rdb_record record;
    assert_true(rdb_reader_next(reader, &record));
    assert_true(bytes_equal(record.text, LITERAL("ReJSON-RL")));
    assert_true(rdb_reader_next(reader, &record));
    assert_int_equal(record.kind, RDB_END);
    assert_true(bytes_equal(rdb_reader_rest(reader), LITERAL("*1")));
    rdb_reader_destroy(reader);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_files_of_all_servers_have_the_same_values),
        cmocka_unit_test(test_every_truncation_and_changed_byte_is_refused),
        cmocka_unit_test(test_errors_name_the_cause),
        cmocka_unit_test(test_modules_slots_and_an_end_mark_are_skipped),
        cmocka_unit_test(test_arrays_and_key_metadata_of_redis_8_are_skipped),
        cmocka_unit_test(test_a_continuing_source_keeps_its_later_bytes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
