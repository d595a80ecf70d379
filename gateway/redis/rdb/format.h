/* The numbers of the RDB format.
 *
 *   length  00xxxxxx, or 01xxxxxx and a low byte, or a marker and a big-endian u32 or u64
 *   string  a length and the bytes, or a marker and an integer, or a marker, two lengths and LZF data
 *   time    a little-endian i64, in Unix milliseconds */
#ifndef REDIS_RDB_FORMAT_H
#define REDIS_RDB_FORMAT_H

enum {
    RDB_LENGTH_14 = 0x40,
    RDB_LENGTH_32 = 0x80,
    RDB_LENGTH_64 = 0x81,
    RDB_STRING_INT_8 = 0xc0,
    RDB_STRING_INT_32 = 0xc2,
    RDB_STRING_LZF = 0xc3,
};

/* The first byte of a key's record, or of a payload. */
enum {
    RDB_STRING = 0,
    RDB_LIST = 1,
    RDB_SET = 2,
    RDB_ZSET_TEXT_SCORES = 3,
    RDB_HASH = 4,
    RDB_ZSET = 5,
    RDB_MODULE = 7,
    RDB_HASH_ZIPMAP = 9,
    RDB_LIST_ZIPLIST = 10,
    RDB_SET_INTSET = 11,
    RDB_ZSET_ZIPLIST = 12,
    RDB_HASH_ZIPLIST = 13,
    RDB_LIST_OF_ZIPLISTS = 14,
    RDB_STREAM_5_0 = 15,
    RDB_HASH_LISTPACK = 16,
    RDB_ZSET_LISTPACK = 17,
    RDB_LIST_OF_LISTPACKS = 18,
    RDB_STREAM_7_0 = 19,
    RDB_SET_LISTPACK = 20,
    RDB_STREAM_7_2 = 21,
    RDB_HASH_VALKEY_TTLS = 22,
    RDB_HASH_TTLS = 24,
    RDB_HASH_LISTPACK_TTLS = 25,
    RDB_STREAM_8_6 = 26,
    RDB_STREAM_8_8 = 27,
    RDB_ARRAY = 28,
};

/* The first byte of any other record. */
enum {
    RDB_OP_SLOT_IMPORT = 243,  /* only in Valkey */
    RDB_OP_KEY_METADATA = 243, /* since Redis 8.6 */
    RDB_OP_SLOT_SIZES = 244,
    RDB_OP_FUNCTION = 245,
    RDB_OP_MODULE_DATA = 247,
    RDB_OP_IDLE_TIME = 248,
    RDB_OP_FREQUENCY = 249,
    RDB_OP_AUX = 250,
    RDB_OP_DATABASE_SIZES = 251,
    RDB_OP_DEADLINE_MS = 252,
    RDB_OP_DEADLINE_S = 253,
    RDB_OP_DATABASE = 254,
    RDB_OP_END = 255,
};

/* A stream's entries are stored in nodes. A node is a base ID and a listpack:
 *
 *   header  live count, deleted count, field count, the shared fields, 0
 *   entry   flags, both parts of the ID minus the base, the words, the number of those items
 *   words   a value for each shared field, or a field count and the fields with their values */
enum { RDB_ENTRY_DELETED = 1, RDB_ENTRY_SHARES_FIELDS = 2 };

#endif
