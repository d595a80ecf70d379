#include "gateway/redis/rdb/signature.h"

#include <ctype.h>

#define CONVERTED "it was converted to text; copy the original in binary mode"

static const struct {
    size_t offset;
    const char *bytes;
    const char *advice;
} other_formats[] = {
    {257, "ustar", "it is a tar archive; extract the RDB file"},
    {0, "PK\x03\x04", "it is a zip archive; extract the RDB file"},
    {0, "\x1f\x8b", "it is compressed with gzip; decompress it"},
    {0, "BZh", "it is compressed with bzip2; decompress it"},
    {1, "7zXZ", "it is compressed with xz; decompress it"},
    {0, "\x28\xb5\x2f\xfd", "it is compressed with zstd; decompress it"},
    {0, "\x04\x22\x4d\x18", "it is compressed with lz4; decompress it"},
    {0, "UkVESV", "it is encoded with base64; decode it"},
    {0, "VkFMS0VZ", "it is encoded with base64; decode it"},
    {0, "\xef\xbb\xbf", CONVERTED},
    {0, "\xff\xfe", CONVERTED},
    {0, "\xfe\xff", CONVERTED},
    {0, "*", "it is an append-only file; " RDB_ADVICE_FOR_AOF},
    {0, "#TS:", "it is an append-only file; " RDB_ADVICE_FOR_AOF},
    {0, "file ", "it is the manifest of an append-only file; " RDB_ADVICE_FOR_AOF},
};

uint16_t rdb__signature_version(struct bytes start)
{
    if (start.size < RDB_SIGNATURE_BYTES) {
        return 0;
    }
    struct bytes name = bytes_of_string(start.data[0] == 'V' ? "VALKEY" : "REDIS");
    int version = 0;
    for (size_t i = name.size; i < RDB_SIGNATURE_BYTES; i++) {
        if (!isdigit(start.data[i])) {
            return 0;
        }
        version = 10 * version + (start.data[i] - '0');
    }
    return bytes_has_prefix(start, name) ? (uint16_t)version : 0;
}

const char *rdb__signature_advice(struct bytes start)
{
    for (size_t i = 0; i < sizeof(other_formats) / sizeof(*other_formats); i++) {
        size_t offset = other_formats[i].offset;
        if (start.size > offset &&
            bytes_has_prefix(bytes_of(start.data + offset, start.size - offset),
                             bytes_of_string(other_formats[i].bytes))) {
            return other_formats[i].advice;
        }
    }
    return start.size == 0 ? "it is empty; copy it again after the save has finished"
                           : "it does not start with REDIS or VALKEY and a version; create one "
                             "with SAVE or 'redis-cli --rdb'";
}
