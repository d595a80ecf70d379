/* The manifest of a backup (backup.h): which files it has, and what each must be. Text, a JSON object a line:
 *
 *   {"shardkv_backup": 1, "id": "<16 hex digits>", "cluster": "<name>" or null, "begun_unix_ms", "ended_unix_ms",
 *    "program": "<version>", "shards": N, "rows", "bytes", "moments": "each shard as of one moment"}
 *   {"shard": 0, "file", "file_bytes", "rows", "bytes", "sum": "<16 hex digits>",
 *    "group", "moment": index in that group's log, "change": the newest change of the shard there}    for each shard
 *   {"crc32c": "<8 hex digits>"}      of all bytes before this line
 *
 * Later versions also write, where they know it, "foundation" in the first line: the controllers', in hexadecimals; and
 * for each shard "unix_ms": when its moment was.
 *
 * Since 0.3 the first line has "consistent": true if all shards are of one cluster snapshot, so that no transaction is
 * split. Earlier versions ignore the field, and their backups count as not consistent.
 *
 * Since 0.3 the first line also has "policy": the users, roles and quotas (saved_policy.h), complete in every backup.
 *
 * Since 0.4 the first line has "linearizable": true if the backup is the cluster's state at one instant. With a cluster
 * snapshot, "unix_ms" is that snapshot's instant, and so is "begun_unix_ms" unless the clock was set back.
 * "clock" is a clock sample, which relates these times to the journal's.
 *
 * An encrypted manifest may have "ca": the built-in CA with its key, as a text that only the controllers interpret.
 *
 * That is format 1. A backup with a parent has format 2, with "parent": "<its id>" in the first line, and for each
 * shard "changes": whether its file has changes, and "stored_rows", "stored_bytes" and "stored_sum", which are those of
 * the file; "rows", "bytes" and "sum" are always the shard's.
 *
 * With ordered prefixes, the format is 3, and the first line has "shard_map": the snapshot's map in base64. "parent" and
 * its fields are optional. A spare has an empty file.
 *
 * Format 4 is format 1 with "keyspace": the backup has only that etcd keyspace, as a single shard.
 *
 * Pure, but for the two that read and write the file. */
#ifndef CLIENT_CTL_BACKUP_MANIFEST_H
#define CLIENT_CTL_BACKUP_MANIFEST_H

#include "backup/files/clock_sample.h"
#include "backup/files/saved_policy.h"
#include "backup/storage/place.h"
#include "base/bytes.h"
#include "base/error.h"
#include "proto/ranges/shard_map.h"
#include <stdbool.h>

#define BACKUP_MANIFEST_NAME "manifest"
/* What ERR_NOT_FOUND of manifest_read means to people. */
#define BACKUP_NO_MANIFEST                                                                         \
    "there is no file '" BACKUP_MANIFEST_NAME                                                      \
    "': the backup is incomplete, or this is not a backup destination"

struct manifest_shard {
    uint64_t file_bytes;
    struct backup_sums sums;   /* of the shard's rows */
    struct backup_sums stored; /* of what the file has: the same, unless these are changes */
    bool changes;
    uint64_t group; /* 0: nobody ever had the shard, and it is empty */
    uint64_t moment;
    uint64_t change;
    uint64_t time_ms; /* of the moment, by the clock of who took the backup; 0: not known */
};

struct manifest {
    uint64_t id;
    uint64_t parent;     /* the backup that its changes stand on; 0: none has changes */
    uint64_t foundation; /* the controllers'; 0: not known */
    char *cluster;       /* NULL: it was not named */
    char *keyspace;      /* NULL: it has all keys */
    uint64_t begun_ms, ended_ms;
    uint64_t ttl_lag_ms;      /* the TTLs were read up to this long after the shards' `time_ms` */
    bool consistent;          /* all shards are of one cluster snapshot */
    bool linearizable;        /* which is the exact state at manifest_time_ms */
    struct backup_sums total; /* its `sum` is not used */
    uint32_t shard_count;
    struct manifest_shard *shards;
    const struct shard_map *map; /* one reference; NULL: no ordered prefix */
    struct saved_policy policy;
    char *ca;                  /* NULL: none */
    struct clock_sample clock; /* without leader_us and boot_us; zero: none */
};

void manifest_deinit(struct manifest *manifest); /* also of a zeroed one */
uint32_t manifest_hash_count(const struct manifest *manifest);
/* The shard whose files would have the key. */
uint32_t manifest_shard_of(const struct manifest *manifest, struct bytes key);
/* As shard_map_keys. */
struct key_interval manifest_keys(const struct manifest *manifest, uint32_t shard);
/* Whether both backups have the shard, with the same bounds. */
bool manifest_same_shard(const struct manifest *one, const struct manifest *other, uint32_t shard);
/* The shard's newest change in the backup; 0 for a shard that was created later. */
static inline uint64_t manifest_change(const struct manifest *manifest, uint32_t shard)
{
    return shard < manifest->shard_count ? manifest->shards[shard].change : 0;
}
/* The time of its snapshot, or of the last one if each shard has its own. */
uint64_t manifest_time_ms(const struct manifest *manifest);
/* No write that was sent after this millisecond is in the backup. */
uint64_t manifest_latest_ms(const struct manifest *manifest);
/* Of all its shards' files. */
uint64_t manifest_file_bytes(const struct manifest *manifest);
void manifest_encode(const struct manifest *manifest, struct buf *out);
/* Replaces *out. ERR_INVALID, ERR_UNSUPPORTED (a newer format): `why` says what is wrong, and where. */
int manifest_decode(struct bytes text, struct manifest *out, char *why, size_t why_size) MUST_USE;

/* The file in the backup's folder: all of it, to outlast a loss of power, or nothing. False: place->why. */
bool manifest_write(const struct manifest *manifest, struct place *place, const char *folder);
/* ERR_NOT_FOUND: there is none, so the folder has no (whole) backup; otherwise as manifest_decode, and ERR_IO. */
int manifest_read(struct place *place, const char *folder, struct manifest *out, char *why,
                  size_t why_size) MUST_USE;

#endif
