/* Backups: in one place (place.h) lie one or several, each with the rows of all shards as of one cluster snapshot
 * (or, if the manifest does not say "consistent", as of one moment for each shard).
 *
 *   manifest                              the first backup of a folder: what each file must be; written last, so
 *                                         without one there is no backup
 *   shard-00017.rows                      the rows of shard 17
 *   20261219T140500Z-1a2b3c4d/manifest    a later one, named by when it began (UTC) and by its id
 *   20261219T140500Z-1a2b3c4d/shard-00017.rows
 *   journal/                              every change since one of them, if somebody writes them down (journal_file.h)
 *
 * A later backup stands on the one before, its parent. For each shard it has either all rows again, or its changes:
 * the rows that are not in the parent with this version, and the keys that the parent has and the shard has not. So
 * the rows of a shard are found by going through its files from the newest to the newest that is whole, all in the
 * order of keys, and taking of each key the first that is met (shard_rows.h).
 *
 * Numbers are little-endian, `varint` is LEB128, `sized` is a varint and as many bytes (base/codec.h); crc is CRC-32C.
 *
 * A shard file:
 *
 *   offset 0     "shkvrows"   8 bytes
 *                u32          BACKUP_FORMAT, or of a file with changes BACKUP_FORMAT_CHANGES
 *                u32          the shard
 *                u64          the backup's id, drawn for it: a file of another backup is told by that
 *                u32          crc of all before
 *   then blocks  u32          size of the body
 *                u32          rows in it; 0: this is the end
 *                u32          crc of: the backup's id, the shard, the block's offset as u64, the two above, the body
 *                body         rows, by ascending key:  sized key, varint version, varint ttl_ms, sized value
 *                             among changes, version 0: the key is gone
 *                             the end:  varint rows, varint bytes of keys and values, u64 sum
 *
 * A block takes no further row at BACKUP_BLOCK_BYTES; one larger row has a block of its own. So whoever reads a file
 * needs memory for one block, finds any changed byte within it, and knows a file that was cut, or blocks that were left
 * out, doubled or changed places, by their offset. `sum` is that of Kv.Hold, which the servers compare too.
 *
 * The manifest is text, an object of JSON a line (manifest.h).
 *
 * What is written by a newer format is refused with its number. Formats 1 and 2 stay readable for ever, and a backup
 * that has no parent is written in format 1, which programs read that know no changes. Only the manifest of a
 * cluster with ordered prefixes has format 3. */
#ifndef CLIENT_CTL_BACKUP_BACKUP_H
#define CLIENT_CTL_BACKUP_BACKUP_H

#include <stdint.h>

#define JOURNAL_FOLDER "journal"

enum {
    BACKUP_FORMAT = 1,
    BACKUP_FORMAT_CHANGES = 2, /* of a backup with a parent, and of its files with changes */
    BACKUP_FORMAT_ORDERED = 3, /* of a manifest with a shard map */
    BACKUP_FORMAT_KEYSPACE = 4, /* of a manifest of one etcd keyspace */
    BACKUP_BLOCK_BYTES = 1024 * 1024,
    BACKUP_NAME_BYTES_MAX = 32, /* of a file, and of a backup's folder */
    BACKUP_PATH_BYTES_MAX = 2 * BACKUP_NAME_BYTES_MAX,
    BACKUP_WHY_BYTES = 512,
};

/* Order-free totals of rows. */
struct backup_sums {
    uint64_t rows;
    uint64_t bytes; /* of keys and values */
    uint64_t sum;   /* of row_sum() */
};

static inline int backup_sums_equal(const struct backup_sums *a, const struct backup_sums *b)
{
    return a->rows == b->rows && a->bytes == b->bytes && a->sum == b->sum;
}

#endif
