/* A file of the journal: every change of every key, as `shardctl backup --follow` writes them down beside the backups
 * (backup.h), so that rows can be had as they were at any moment since.
 *
 *   journal/000000000012-1a2b3c4d.log     by number; and by its chain
 *
 * Files of one chain have all changes of all shards between them, each shard's in its order. Whoever cannot go on
 * without a gap begins a new chain. A file that was cut is read up to there; what came after it was lost, unless the
 * next file goes on at that very place, as after its writer was killed: each file says in its head where it begins.
 *
 * With the signs of backup.h:
 *
 *   head         "shkvjrnl"   8 bytes
 *                u32          JOURNAL_FORMAT
 *                u32          size of what follows, without the crc
 *                             u64 chain, u64 foundation, varint whole_ms, varint shards,
 *                             for each shard: varint after, varint group
 *                u32          crc of all before
 *   then blocks  u32          size of the body
 *                u32          items in it; 0: this is the end
 *                u32          crc of: the chain, the block's offset as u64, the two above, the body
 *                body         items: u8 kind, varint shard, varint number, varint time_ms,
 *                             of a change also: varint ttl_ms, sized key, sized value
 *
 * A *consistent point* is a change number for each shard such that every transaction has either all or none of its
 * changes up to these numbers. Points and transaction IDs are stored as items of kind JOURNAL_WHOLE with a nonzero
 * `number`. Version 0.2 ignores that field, so it can still read and continue the journal after a rollback.
 *
 *   number & 3   number >> 2
 *   0            milliseconds, > 0  the next change has this journal_item.locked_ms; time_ms is 0
 *   1            a transaction ID   the following changes of this file have this journal_item.txn; time_ms is 0
 *   2            a count            the shard's last so many changes are not in the next point; time_ms is 0
 *   3            0 or 1             a consistent point; 1: journal_item.exact
 *
 * Version 0.3 ignores the time_ms of a transaction ID. With a time_ms of 1 to 7, such an item sets the field of that
 * number instead, and the transaction ID is repeated before the next change.
 *
 *   1, 2, 3      group, term and log time of the following changes and clock samples of this file
 *   4, 5, 6      earliest_us, latest_us and leader_us of the next clock sample
 *   7            boot_us, which completes the sample
 *
 * A file with range shards has JOURNAL_FORMAT_ORDERED, which versions before 0.4 refuse. Its head ends with a varint,
 * the number of hash shards. Items may name shards beyond those of the head, which start at change 0. A marker ends with
 * `varint previous`. A map item ends with the sized changes of the shard map since the file's last such item.
 *
 * A block is written when it has JOURNAL_BLOCK_BYTES, and whenever the file is to be durable. One thread a file. */
#ifndef CLIENT_CTL_BACKUP_JOURNAL_FILE_H
#define CLIENT_CTL_BACKUP_JOURNAL_FILE_H

#include "backup/files/clock_sample.h"
#include "backup/storage/place.h"
#include "client/watch/watch_journal.h"
#include "proto/ranges/shard_map.h"

enum { JOURNAL_FORMAT = 1, JOURNAL_FORMAT_ORDERED = 2, JOURNAL_BLOCK_BYTES = 1024 * 1024 };

enum journal_kind {
    JOURNAL_PUT = KEY_PUT,
    JOURNAL_DELETE = KEY_DELETE,
    JOURNAL_EXPIRED = KEY_EXPIRED,
    JOURNAL_WHOLE = 8, /* whatever was acknowledged by time_ms stands before this */
    JOURNAL_GROUP = 9, /* group `number` tells the shard's changes from here on */
    /* As JOURNAL_WHOLE, and those writes are in a consistent point, all of whose changes precede this item. */
    JOURNAL_POINT = 10,
    JOURNAL_CLOCK = 11, /* a clock sample */
    /* A range shard was created, or its bounds changed. No row changes, but its number jumps from `previous`. */
    JOURNAL_MARKER = 12,
    JOURNAL_MAP = 13,          /* only in files; readers return the map with the following points */
    JOURNAL_DELETE_RANGE = 14, /* a change; its key and value are the bounds of a key_interval */
};

struct journal_item {
    enum journal_kind kind;
    uint32_t shard;
    uint64_t number;  /* of a change: they follow each other without a gap */
    uint64_t time_ms; /* unix time */
    uint64_t ttl_ms;  /* PUT: how long the key had to live then; 0: it does not expire */
    struct bytes key;
    struct bytes value;
    uint64_t txn;       /* of a change: as msg_key_change.txn */
    uint32_t locked_ms; /* of a change: as msg_key_change.locked_ms */
    /* POINT: [shard_count], how many of each shard's last changes are not in it; NULL: all are */
    const uint64_t *ahead;
    /* POINT: it was the cluster's state during the millisecond time_ms, and later changes have stamps */
    bool exact;
    uint64_t group;            /* of a change: that sent it */
    struct entry_stamp stamp;  /* of a change: as msg_key_change.stamp */
    struct clock_sample clock; /* CLOCK */
    uint64_t previous;         /* MARKER: below `number` */
    const struct shard_map *map; /* POINT; NULL: no ordered prefix */
};

static inline bool journal_is_change(enum journal_kind kind)
{
    return kind == JOURNAL_PUT || kind == JOURNAL_DELETE || kind == JOURNAL_EXPIRED ||
           kind == JOURNAL_DELETE_RANGE;
}

/* Whether the item advances its shard's position, from journal_previous to its `number`. */
static inline bool journal_is_numbered(enum journal_kind kind)
{
    return journal_is_change(kind) || kind == JOURNAL_MARKER;
}

static inline uint64_t journal_previous(const struct journal_item *item)
{
    return item->kind == JOURNAL_MARKER ? item->previous : item->number - 1;
}

struct journal_head {
    uint64_t chain;
    uint64_t foundation; /* of the controllers; 0: not known */
    uint64_t whole_ms;   /* what was acknowledged by then stands before this file */
    uint32_t shard_count;
    uint32_t range_count;       /* the last so many of them are range shards */
    struct watch_place *places; /* [shard_count] */
};
static inline uint32_t journal_hash_count(const struct journal_head *head)
{
    return head->shard_count - head->range_count;
}
/* 0 for a shard that was created later. */
static inline uint64_t journal_position(const struct journal_head *head, uint32_t shard)
{
    return shard < head->shard_count ? head->places[shard].after : 0;
}
/* Adds range shards until there are at least `shard_count` shards. */
void journal_head_grow(struct journal_head *head, uint32_t shard_count);
/* Extends an array with one number for each shard by zeros. */
void journal_numbers_grow(uint64_t **numbers, uint32_t count, uint32_t new_count);
void journal_head_copy(const struct journal_head *head, struct journal_head *out);
void journal_head_deinit(struct journal_head *head); /* also of a zeroed one */

void journal_file_name(uint64_t number, uint64_t chain, char out[BACKUP_PATH_BYTES_MAX]);

/* ---- writing ---- */

struct journal_writer {
    struct place_sink *sink; /* NULL: none is open */
    uint64_t chain;
    uint32_t shard_count;
    uint64_t map_version; /* that was written last */
    uint64_t txn;         /* of the last change */
    uint64_t group;  /* of the last change or sample */
    struct entry_stamp stamp; /* the same */
    uint64_t offset; /* bytes written */
    struct buf body; /* of the block that is being filled */
    uint32_t items;  /* in it */
    bool failed;     /* all later calls do nothing */
    char why[BACKUP_WHY_BYTES];
};

/* `name` with the folder's. What fails is told by journal_writer_sync or _close. */
void journal_writer_open(struct journal_writer *writer, struct place *place, const char *name,
                         const struct journal_head *head);
void journal_writer_put(struct journal_writer *writer, const struct journal_item *item);
/* Whether a file of this place can be made durable without closing it. */
bool journal_writer_can_sync(const struct journal_writer *writer);
/* All that was put outlasts a loss of power. False: writer->why. */
bool journal_writer_sync(struct journal_writer *writer) MUST_USE;
/* The same, and the file's end; a second call does nothing. */
bool journal_writer_close(struct journal_writer *writer) MUST_USE;

/* ---- reading ---- */

/* Why a file could not be read to its end. */
enum journal_fault {
    JOURNAL_FAULT_NONE,       /* it is only truncated, as after its writer was killed */
    JOURNAL_FAULT_CORRUPT,    /* it fails a checksum, or is malformed */
    JOURNAL_FAULT_MODIFIED,   /* it is encrypted, and fails authentication */
    JOURNAL_FAULT_UNREADABLE, /* an I/O error, a wrong key or a newer format: it may be intact */
};

struct journal_reader {
    enum journal_fault fault;
    struct place_source *source; /* NULL: none is open */
    struct journal_head head;
    uint64_t offset; /* of the block after the present one */
    struct buf body;
    size_t at;                  /* in it */
    uint32_t items_left;        /* in it */
    uint64_t txn;               /* of the next change */
    uint32_t locked_ms;         /* the same */
    struct clock_sample fields; /* that were read so far; changes use its group and stamp */
    uint64_t *ahead;            /* [SHARD_COUNT_MAX], of the next point */
    uint32_t ahead_count;       /* the rest of `ahead` is zero */
    const struct shard_map *map; /* of the next point, or NULL */
    bool ahead_used;            /* by the point that was returned last */
    char why[BACKUP_WHY_BYTES]; /* what is wrong, with the offset; "" if nothing is */
};

enum journal_step {
    JOURNAL_ITEM,
    JOURNAL_END, /* of a file that was closed */
    JOURNAL_CUT, /* no more can be read. reader->why "": it was not closed, and whatever is there was given */
};

/* False: reader->why; there is no such file, or it was cut within its head. */
bool journal_reader_open(struct journal_reader *reader, struct place *place, const char *name);
/* `item` is good until the next call. Each was checked before it is given. */
enum journal_step journal_reader_next(struct journal_reader *reader, struct journal_item *item);
void journal_reader_close(struct journal_reader *reader); /* also of a zeroed or closed one */

#endif
