/* The payload of a command entry; its format is in log_entry.h. */
#include "raft/replica/storage/log_entry.h"

#include "base/assert.h"
#include "proto/node_level.h"

enum {
    VERSION_1 = 1,
    VERSION_3 = 3,
    VERSION_4 = 4
}; /* a first byte of 2 marks a stub (attachment.h) */

static void put_count(struct buf *out, uint32_t count)
{
    ASSERT_CMP(count, >, 0);
    ASSERT_CMP(count, <=, LOG_ENTRY_COMMANDS_MAX);
    put_varint(out, count);
}

void log_entry_put_header(struct buf *out, uint64_t time_ms, uint32_t count)
{
    put_u8(out, VERSION_1);
    put_u64(out, time_ms);
    put_count(out, count);
}

void log_entry_put_precise_header(struct buf *out, uint32_t level, struct log_entry_time time,
                                  uint32_t count)
{
    put_u8(out, level >= NODE_LEVEL_V0_5 ? VERSION_4 : VERSION_3);
    put_u64(out, time.log_us);
    put_varint(out, time.unix_ms);
    put_count(out, count);
}

void log_entry_put_command(struct buf *out, struct bytes command)
{
    put_sized(out, command);
}

int log_entry_open(struct bytes entry, struct log_entry_reader *out)
{
    struct reader reader = reader_of(entry);
    uint8_t version = get_u8(&reader);
    uint64_t time_ms = get_u64(&reader);
    struct log_entry_time precise = {0};
    uint32_t level = version == VERSION_4   ? NODE_LEVEL_V0_5
                     : version == VERSION_3 ? NODE_LEVEL_V0_4
                                            : 0;
    if (level != 0) {
        precise = (struct log_entry_time){.log_us = time_ms, .unix_ms = get_varint(&reader)};
        time_ms /= 1000;
    }
    uint64_t count = get_varint(&reader);
    if (reader.failed) {
        return ERR_CORRUPT;
    }
    if (version != VERSION_1 && level == 0) {
        return ERR_UNSUPPORTED;
    }
    if (count == 0 || count > LOG_ENTRY_COMMANDS_MAX) {
        return ERR_CORRUPT;
    }
    *out = (struct log_entry_reader){.reader = reader,
                                     .time_ms = time_ms,
                                     .precise = precise,
                                     .level = level,
                                     .count = (uint32_t)count};
    return 0;
}

int log_entry_next(struct log_entry_reader *entry, struct bytes *command)
{
    if (entry->read_count == entry->count) {
        return reader_done(&entry->reader) ? ERR_NOT_FOUND : ERR_CORRUPT;
    }
    *command = get_sized(&entry->reader, reader_left(&entry->reader));
    if (entry->reader.failed) {
        return ERR_CORRUPT;
    }
    entry->read_count++;
    return 0;
}
