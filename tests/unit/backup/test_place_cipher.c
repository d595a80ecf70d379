/* Encrypted files: a reader gets only what was written, and an error for any change. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/storage/file_cipher.h"
#include "backup/storage/place.h"
#include "base/assert.h"
#include "base/codec.h"
#include "base/crc32c.h"
#include "base/text/text_file.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CONTENT_BYTES = 2 * CIPHER_CHUNK_BYTES + 1, SYNC_BYTES = 10, SYNC_COUNT = 3 };
enum { STORED_CHUNK_BYTES = CIPHER_PREFIX_BYTES + SYNC_BYTES + CIPHER_TAG_BYTES };

static char directory[256];
static struct place *place;
static uint8_t content[CONTENT_BYTES];

static void store(const char *name, struct bytes bytes)
{
    (void)unlink(name);
    FILE *file = fopen(name, "we");
    ASSERT(file != NULL);
    assert_int_equal(fwrite(bytes.data, 1, bytes.size, file), bytes.size);
    assert_int_equal(fclose(file), 0);
}

static int set_up(void **state)
{
    (void)state;
    const char *base = getenv("TMPDIR");
    char why[BACKUP_WHY_BYTES];
    (void)snprintf(directory, sizeof(directory), "%s/shardkv-cipher-XXXXXX",
                   base != NULL ? base : "/tmp");
    assert_non_null(mkdtemp(directory));
    assert_int_equal(chdir(directory), 0);
    for (size_t i = 0; i < sizeof(content); i++) {
        content[i] = (uint8_t)(i % 251);
    }
    store("key", bytes_of(content, BACKUP_KEY_BYTES));
    place = place_open(&(struct place_address){.path = ".", .key_file = "key"}, false, why,
                       sizeof(why));
    return place == NULL;
}

static int tear_down(void **state)
{
    (void)state;
    place_close(place);
    return unlink("key") != 0 || unlink("file") != 0 || rmdir(directory) != 0;
}

static void assert_content(size_t size)
{
    struct buf read = {0};
    assert_true(place_read_all(place, "file", CONTENT_BYTES, &read));
    assert_true(bytes_equal(buf_view(&read), bytes_of(content, size)));
    buf_deinit(&read);
    struct place_source *source = place->ops->read_open(place, "file");
    assert_int_equal(source->size, size);
    place->ops->read_close(source);
}

static void test_cipher_sizes_around_chunks_round_trip(void **state)
{
    (void)state;
    static const size_t sizes[] = {0,
                                   1,
                                   CIPHER_CHUNK_BYTES - 1,
                                   CIPHER_CHUNK_BYTES,
                                   CIPHER_CHUNK_BYTES + 1,
                                   CONTENT_BYTES - 1,
                                   CONTENT_BYTES};
    for (size_t i = 0; i < sizeof(sizes) / sizeof(sizes[0]); i++) {
        size_t part = sizes[i] / 3;
        struct place_sink *sink = place->ops->write_open(place, "file");
        assert_true(place->ops->write(sink, bytes_of(content, part)));
        assert_true(place->ops->write(sink, bytes_of(content + part, sizes[i] - part)));
        assert_true(place->ops->write_close(sink, true));
        assert_content(sizes[i]);
        assert_true(place->ops->seal(place, "file", bytes_of(content, sizes[i])));
        assert_content(sizes[i]);
    }
}

/* gives the stored bytes of a file with SYNC_COUNT short chunks. */
static struct buf write_synced(void)
{
    struct buf stored = {0};
    struct place_sink *sink = place->ops->write_open(place, "file");
    for (size_t i = 0; i < SYNC_COUNT; i++) {
        assert_true(place->ops->write(sink, bytes_of(content + i * SYNC_BYTES, SYNC_BYTES)));
        assert_true(place->ops->sync(sink));
    }
    assert_true(place->ops->write_close(sink, true));
    assert_int_equal(text_file_read_bytes("file", CONTENT_BYTES, &stored), 0);
    return stored;
}

/* Reading must return the chunks before `offset`, and then fail. */
static void assert_fails_at(struct bytes stored, size_t offset)
{
    store("file", stored);
    struct place_source *source = place->ops->read_open(place, "file");
    assert_int_equal(source == NULL, offset < CIPHER_HEADER_BYTES);
    if (source != NULL) {
        uint8_t read[SYNC_BYTES * SYNC_COUNT];
        size_t size = (offset - CIPHER_HEADER_BYTES) / STORED_CHUNK_BYTES * SYNC_BYTES;
        assert_int_equal(place->ops->read(source, read, size), size);
        assert_memory_equal(read, content, size);
        assert_true(place->ops->read(source, read, 1) < 0);
        place->ops->read_close(source);
    }
    assert_false(place->absent);
}

static void test_cipher_cut_or_changed_at_every_byte_fails(void **state)
{
    (void)state;
    struct buf stored = write_synced();
    for (size_t i = 0; i < stored.size; i++) {
        assert_fails_at(bytes_of(stored.data, i), i);
        assert_true(place->fault == PLACE_FAULT_TRUNCATED || place->fault == PLACE_FAULT_UNCLOSED);
        stored.data[i] ^= 0x80;
        assert_fails_at(buf_view(&stored), i);
        assert_true(place->fault == PLACE_FAULT_CORRUPT || i < CIPHER_MAGIC_BYTES);
        stored.data[i] ^= 0x80;
    }
    buf_append(&stored, "", 1);
    assert_fails_at(buf_view(&stored), stored.size - 1);
    buf_deinit(&stored);
}

static void test_cipher_moved_chunk_or_renamed_file_fails(void **state)
{
    (void)state;
    struct buf stored = write_synced();
    struct buf other = write_synced();
    uint8_t *first = stored.data + CIPHER_HEADER_BYTES;
    first[3] ^= 0x80; /* marks it as the last chunk */
    first[7] ^= 0x80;
    assert_fails_at(bytes_of(stored.data, CIPHER_HEADER_BYTES + STORED_CHUNK_BYTES),
                    CIPHER_HEADER_BYTES);
    memcpy(first, other.data + CIPHER_HEADER_BYTES, STORED_CHUNK_BYTES);
    assert_fails_at(buf_view(&stored), CIPHER_HEADER_BYTES);
    memcpy(first, first + STORED_CHUNK_BYTES, STORED_CHUNK_BYTES);
    assert_fails_at(buf_view(&stored), CIPHER_HEADER_BYTES);
    assert_true(place->ops->seal(place, "other", bytes_of(content, 1)));
    assert_int_equal(rename("other", "file"), 0);
    assert_false(place_read_all(place, "file", CONTENT_BYTES, &other));
    buf_deinit(&other);
    buf_deinit(&stored);
}

/* The file was made from the description in file_cipher.h with Python's cryptography package. */
static void test_cipher_format_1_is_readable(void **state)
{
    (void)state;
    static const char stored[] =
        "\x73\x68\x6b\x76\x63\x72\x79\x70\x01\x00\x00\x00\x73\x73\x73\x73\x73\x73\x73\x73"
        "\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73\x73"
        "\x73\x73\x73\x73\x55\x50\x2b\x53\x34\xf8\x8f\x56\x6a\xa1\x02\x4a\x0d\x08\x9a\x22"
        "\x1d\x71\xe8\x07\x05\x00\x00\x80\xfa\xff\xff\x7f\xf6\xed\xf4\xb8\x66\x0e\x26\x42"
        "\x0c\xd4\x6f\x33\x6a\xc8\xc5\x4b\x88\xa1\x9d\x79\xf0";
    store("file", bytes_of(stored, sizeof(stored) - 1));
    assert_content(5);
}

static void test_cipher_newer_format_is_not_reported_as_corruption(void **state)
{
    (void)state;
    enum { CRC_OFFSET = CIPHER_HEADER_BYTES - sizeof(uint32_t) };
    uint8_t header[CIPHER_HEADER_BYTES] = CIPHER_MAGIC;
    store_u32(header + CIPHER_MAGIC_BYTES, 2);
    store_u32(header + CRC_OFFSET, crc32c_extend(0, header, CRC_OFFSET));
    store("file", bytes_of(header, sizeof(header)));
    assert_null(place->ops->read_open(place, "file"));
    assert_int_equal(place->fault, PLACE_FAULT_OTHER);
    assert_non_null(strstr(place->why, "newer format"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cipher_sizes_around_chunks_round_trip),
        cmocka_unit_test(test_cipher_cut_or_changed_at_every_byte_fails),
        cmocka_unit_test(test_cipher_moved_chunk_or_renamed_file_fails),
        cmocka_unit_test(test_cipher_format_1_is_readable),
        cmocka_unit_test(test_cipher_newer_format_is_not_reported_as_corruption),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
