/* All rows of one shard as of one moment, through Kv.Hold and Kv.Scan: what is written, who leads and where the shard
 * moves meanwhile does not matter. The next piece is fetched while the caller is busy with the one before.
 *
 * One thread. Errors are those of the house, with words for people in moment->why. ERR_NOT_FOUND: nobody holds the
 * moment any more, as when a replica was restarted: begin anew. */
#ifndef CLIENT_CTL_BACKUP_MOMENT_H
#define CLIENT_CTL_BACKUP_MOMENT_H

#include "client/snapshot/cluster_snapshot.h"
#include "backup/files/shard_file.h"
#include "proto/messages/messages.h"
#include <semaphore.h>

struct moment_question { /* a call that may be under way */
    sem_t answered;
    bool asked;
    int error;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    struct buf reply;
};

/* Of a shard's rows, each empty for none; borrowed until moment_close. */
struct moment_range {
    struct bytes prefix;
    struct bytes after, before; /* both exclusive */
};

struct moment {
    struct skv_client *client;
    const struct clock *clock;
    uint64_t timeout_ns; /* for each answer */
    uint32_t shard;
    struct moment_range range; /* the caller may set it before the first read */
    bool keys_only;            /* likewise */
    bool pinned;               /* the view belongs to a cluster snapshot */
    struct asked_group *group; /* NULL: none */
    uint64_t index;            /* in that group's log */
    uint64_t map_version;      /* by which the shard was chosen; the caller may set it */
    uint64_t held_ms;          /* when it was asked for, unix time; 0: with another shard's */
    uint64_t change;           /* the newest of the shard there; known with the sums */
    struct moment_question pieces[2];
    uint32_t piece;         /* the one that is read, or waited for */
    uint64_t known_version; /* rows up to it come without values, unless they expire; 0: none */
    uint32_t piece_bytes;   /* of those asked for from now on; the caller's to set. 0: the most */
    bool hurry;             /* the replicas count without rests; the caller's to set */
    struct msg_scan_response rows;
    struct moment_question sums;
    char why[RPC_ERROR_TEXT_BYTES_MAX];
};

struct moment_wanted {
    uint32_t shard;
    /* its group is to hold those it serves before this one, too; 0: only `shard` */
    uint32_t until_shard;
    uint32_t shard_count; /* of the cluster */
    /* with `index`: the moment was held together with another shard's, by this group */
    uint64_t group;
    uint64_t index;
    struct moment_range range;
    uint64_t map_version; /* as in RequestHeader */
};
/* Has the shard's group hold on to its rows as they are now, waiting for a group that serves it. In any case
 * moment_close it. */
int moment_open(struct moment *moment, struct skv_client *client,
                const struct moment_wanted *wanted, uint64_t timeout_ns) MUST_USE;
/* Opens the shard's view in a pinned cluster snapshot, at the group that holds it. Does not block;
 * a lost view shows when it is read. Closing leaves the snapshot pinned. In any case moment_close
 * it. */
int moment_open_pinned(struct moment *moment, struct skv_client *client,
                       const struct cluster_snapshot *snapshot, uint32_t shard,
                       uint64_t timeout_ns) MUST_USE;
/* Whether `error`, from reading or counting, means that only a new view can help. For a pinned view
 * that includes a group that stays silent until the timeout. A silent group that has left the
 * cluster is not waited for that long: reading and counting fail with ERR_NOT_FOUND. */
bool moment_is_lost(const struct moment *moment, int error);
/* The next piece into moment->rows, good until the next call; after one with rows.end there is none. */
int moment_read(struct moment *moment) MUST_USE;
/* Reads one key of the range and discards it, which keeps the view from expiring. Another thread may
 * call it during moment_read. It does not set moment->why. */
int moment_touch(const struct moment *moment, uint64_t timeout_ns);
/* Begins with the first piece again, with another known_version. */
void moment_rewind(struct moment *moment, uint64_t known_version);
/* Behind the last piece: has the replicas count, each on its own disk. `bytes`: about so many they may have to go
 * through before they answer, for which they get more time. */
int moment_ask_sums(struct moment *moment, uint64_t bytes) MUST_USE;
/* Waits until two of them agree, and gives what they have. */
int moment_take_sums(struct moment *moment, struct backup_sums *out) MUST_USE;
/* Lets go of it; `moment` may be closed twice, or never have been opened after {0}. */
void moment_close(struct moment *moment);

#endif
