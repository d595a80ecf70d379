/* Commands of a shard group's log: one byte that says which, then the body.
 *
 *   BLOCK    the block of proto/command.h as the client sent it. Its own first byte, the format's
 *            version 1, is the command's byte: nothing is put before it, so nothing is copied.
 *   others   u8 kind, then the fields named below, in their order
 *
 * A command answers with
 *   BLOCK    u8 flags (KV_RESULT_...), then the results of proto/command.h
 *   others   varint wire code */
#ifndef SHARDKV_MACHINE_KV_COMMAND_H
#define SHARDKV_MACHINE_KV_COMMAND_H

#include "base/bytes.h"
#include "base/codec.h"
#include "base/error.h"
#include "proto/keys/key_sample.h"
#include "shardkv/machine/checksum/kv_sums.h"

/* The sections name the level (proto/node_level.h) that introduced each command. A leader no longer
 * proposes CONFIG, INSTALL, STEP or RECOVERED (legacy/kv_old_entries.c), and proposes a HAND_OVER other than
 * HAND_OVER_LARGE only for an old destination (shardkv/move/legacy/). Every
 * replica applies all of them, because a log may hold entries of any release. No release writes
 * 0x51 or 0x88. Do not reuse them. */
enum kv_command_kind {
    /* ---- NODE_LEVEL_V0_1 ---- */
    KV_COMMAND_BLOCK = 1,
    KV_COMMAND_CONFIG = 0x41,  /* number: of the newest config there is; config */
    KV_COMMAND_CHUNK = 0x42,   /* shard, number, generation, after_row, last_row, end, rows */
    KV_COMMAND_INSTALL = 0x43, /* shard, number, generation, row_count, row_bytes, checksum */
    KV_COMMAND_DROP = 0x44,    /* shard, number, group: the destination */
    KV_COMMAND_STEP = 0x45,    /* shard, number: deletes up to KV_STEP_ROWS_MAX rows */
    KV_COMMAND_DROP_CONFIRMED = 0x46, /* shard, number */
    KV_COMMAND_EXPIRE = 0x47,         /* shard: looks at up to KV_EXPIRE_ROWS_MAX sessions */

    /* ---- NODE_LEVEL_V0_2 ---- */
    /* Taking a shard back: kv_return.c. */
    /* shard, number, group: the destination may install it from now on */
    KV_COMMAND_RELEASE = 0x52,
    KV_COMMAND_TAKE_BACK = 0x53, /* shard, number, until: the config that gives it back */
    KV_COMMAND_GIVE_UP = 0x54,   /* shard, number: the source has it back */
    /* Copying a shard that is being served: kv_live.c. At the source: */
    KV_COMMAND_NOTE = 0x55,      /* shard, number, group: from here on changes are noted for it */
    KV_COMMAND_HAND_OVER = 0x56, /* shard, number, group: it has nearly everything: freeze */
    /* at the destination: */
    KV_COMMAND_PULL_LIVE = 0x57, /* shard, number, generation: the source goes on serving */
    KV_COMMAND_CHANGES = 0x58,   /* shard, number, generation, noted_to, until, rows */
    /* The scrub: scrub_state.h. */
    KV_COMMAND_MARK = 0x48,  /* shard, number: the round's name */
    KV_COMMAND_JUDGE = 0x49, /* shard, number, rows: a struct kv_judgement */
    /* For somebody who copies the shard, a backup: kv_hold.c. */
    /* shard, number: those served up to this shard, too; 0: only that one */
    KV_COMMAND_HOLD = 0x4a,
    /* From here on deletes take change numbers (kv_rows.c). Shard 0. */
    KV_COMMAND_NUMBER_DELETES = 0x61,
    /* Keys that expire: kv_expiry.c. TIME does nothing but to carry its entry's log time. From the
     * first of these on, or the first operation with a TTL, rows may have an end. */
    KV_COMMAND_TIME = 0x62,         /* shard 0 */
    KV_COMMAND_REMOVE_ENDED = 0x63, /* shard: up to KV_ENDED_ROWS_MAX rows */
    /* As HAND_OVER, which is refused while keys of the shard expire: the destination can read them. */
    KV_COMMAND_HAND_OVER_ENDS = 0x64,
    /* kv_watch.c. Changes of keys are kept for those who watch. */
    KV_COMMAND_KEEP = 0x70, /* shard 0, number: 1 from now on, 0 no more */
    /* As HAND_OVER_ENDS, which is refused while the shard has a part in a transaction over several:
     * the destination can read that, too. */
    KV_COMMAND_HAND_OVER_PARTS = 0x78,
    /* kv_notes.c. At the source: */
    /* shard, number, group, until: notes up to this change go, KV_STEP_ROWS_MAX of them */
    KV_COMMAND_FORGET = 0x94,
    /* at the destination: */
    /* shard, number, generation, until: as PULL_LIVE; changes count behind this one */
    KV_COMMAND_PULL_BEHIND = 0x95,
    /* shard, number, generation: the source has notes no more that this copy needs */
    KV_COMMAND_PULL_ANEW = 0x96,
    /* As CONFIG, but a shard that the group loses is served until HAND_OVER, and the config's jobs
     * count (kv_ahead.c). It is also applied while other groups have yet to fetch shards that an
     * earlier config gave them (shard_record_lets_take). */
    KV_COMMAND_CONFIG_ON = 0xa8,
    /* As STEP, with no further row after KV_STEP_BYTES_MAX. */
    KV_COMMAND_SHORT_STEP = 0xb0,
    /* kv_fill.c. shard, number, until, row_count, and to its end rows: a table of the store's */
    KV_COMMAND_FILL = 0xc0,

    /* ---- NODE_LEVEL_V0_3 ---- */
    /* kv_hold.c. `generation` is the id of a cluster snapshot. */
    KV_COMMAND_PIN = 0xd0,   /* shard, number, generation, user: as HOLD, owned by that snapshot */
    KV_COMMAND_RENEW = 0xd1, /* shard 0, number 0, generation: its holds last another period */
    KV_COMMAND_UNPIN = 0xd2, /* shard 0, number 0, generation: its holds are released */
    /* At the destination of a migration: */
    /* as INSTALL, then has_clock, clock_offset_ms: also sets the shard's clock (kv_expiry.c) */
    KV_COMMAND_INSTALL_CLOCK = 0xdc,
    /* kv_ingest.h. As CHUNK up to `end`, then row_count, row_bytes, checksum, expiries, and to its
     * end rows: an SST file */
    KV_COMMAND_CHUNK_SST = 0xf4,
    /* shard, number, generation, rows: changes that the source kept for watchers (kv_watch.c) */
    KV_COMMAND_HISTORY = 0xdd,
    /* shard: drops expiry times that no row has any more (kv_expiry.c) */
    KV_COMMAND_PRUNE_ENDS = 0xde,
    /* shard, number 0, rows: index entries as (u64 expiry time, sized key); see expiry_index.h */
    KV_COMMAND_DROP_STALE_ENDS = 0xdf,
    /* kv_sample.c. Each has a shard and a number, which are 0 unless named. After
     * the first of these, INSTALL and a judgement may end with a sample. */
    KV_COMMAND_SAMPLE_ENABLE = 0xd4,
    KV_COMMAND_SAMPLE_MISMATCH = 0xd5, /* shard: a backup found that the stores do not match */
    KV_COMMAND_SAMPLE_RESET = 0xd6,    /* every shard with a mismatch gets a new baseline */
    KV_COMMAND_FILL_SAMPLED = 0xd7,    /* as FILL, with the sample of the rows before the table */
    /* request/kv_requests.h */
    KV_COMMAND_EXPIRE_REQUESTS = 0xe8, /* shard, number 0: removes expired request records */
    /* As HAND_OVER_PARTS, which is refused while the shard has request records. */
    KV_COMMAND_HAND_OVER_REQUESTS = 0xe9,
    /* kv_floor.c. */
    KV_COMMAND_RAISE_VERSIONS = 0xd8, /* shard 0, number: the floor for all served shards */
    KV_COMMAND_RECOVERED = 0xd9,      /* shard 0, number: Unix time of `recover` in microseconds */

    /* ---- NODE_LEVEL_V0_4 ---- */
    /* As HAND_OVER_REQUESTS, which is refused while the shard has a large transaction. */
    KV_COMMAND_HAND_OVER_LARGE = 0xea,
    /* kv_recovery.c. */
    KV_COMMAND_RECOVERY_BEGIN = 0xeb, /* as RECOVERED, and all copies become suspect */
    /* shard 0, number: the controllers' newest config, rows: struct kv_verdict, repeated */
    KV_COMMAND_RECOVERY_VERDICTS = 0xec,
    /* ranges/kv_inherit.c. shard: the receiver of a transfer, number: its config */
    KV_COMMAND_INHERIT = 0xb1,
    KV_COMMAND_SWEEP = 0xb7, /* ranges/kv_tombstones.h. shard */
    /* As CONFIG_ON, for a config after the next one: migration/config_skip.h. */
    KV_COMMAND_CONFIG_SKIP = 0xa9,
};

/* From NODE_LEVEL_V0_3 on, this byte and a varint `clock_us` may precede a config command. */
enum { KV_COMMAND_CLOCK_PREFIX = 0xda };

enum {
    KV_STEP_ROWS_MAX = 2048,
    KV_STEP_BYTES_MAX =
        256 * 1024, /* rows are read to be deleted, and all commands wait for that */
    KV_EXPIRE_ROWS_MAX = 1024,
    KV_ENDED_ROWS_MAX = 1024,
    /* Of their values, which have to be read: no further row after that many. */
    KV_ENDED_BYTES_MAX = 8 * 1024 * 1024,
    /* Each program that writes and ends leaves one behind for an hour; they are rows on the disk. */
    KV_SESSIONS_PER_SHARD_MAX = 1000 * 1000,
    KV_DIFFERING_MAX = 15, /* = GROUP_REPLICAS_MAX */
};

enum {
    KV_RESULT_REFUSED = 1, /* some operation was refused with WRONG_GROUP or SHARD_MOVING */
    KV_RESULT_CUT =
        2, /* the last operations were not executed, and have no results (limits/apply_cost.h) */
    KV_RESULT_COST_SHIFT = 2, /* the bits from here on are the bit width of the block's cost */
};

/* What came of comparing the replicas' rows at one mark. */
struct kv_judgement {
    uint64_t mark_index;
    uint64_t time_ms;    /* unix time */
    uint64_t replica_id; /* the one that has to stop, as its sums are not `all`; 0: none */
    struct kv_sums all;  /* the majority's; all 0: there is none */
    struct kv_sums keys; /* the same of keys alone */
    bool has_keys;       /* `keys` are known */
    uint32_t differing_count;
    uint64_t differing[KV_DIFFERING_MAX]; /* replicas whose rows are not the majority's */
    /* What a majority found. COUNTING: these sums are the baseline at the mark. TRACKED, MISMATCH:
     * their stores match the shard's sample, or do not. OFF: nothing is known. */
    struct key_sample sample;
};

/* What becomes of a suspect copy. After the last three it is still suspect. */
enum kv_verdict_kind {
    KV_VERDICT_CURRENT = 1, /* no newer copy exists */
    KV_VERDICT_STALE = 2,   /* drop it */
    KV_VERDICT_RELEASE = 3, /* freeze it, and let its destination install it */
    KV_VERDICT_HOLD = 4,    /* undo the release: no group will install it */
    KV_VERDICT_RETURN = 5,  /* as TAKE_BACK */
};
struct kv_verdict {
    enum kv_verdict_kind kind;
    uint32_t shard;
    uint64_t number; /* these two must match the shard's record */
    uint64_t peer_group;
    uint64_t until; /* RETURN */
};
void kv_verdict_encode(const struct kv_verdict *verdict, struct buf *out);
/* False at the end, or at an invalid verdict. */
bool kv_verdict_next(struct reader *reader, struct kv_verdict *out) MUST_USE;

struct kv_command {
    enum kv_command_kind kind;
    uint32_t shard;
    uint64_t number;
    uint64_t generation;
    uint64_t group;
    uint64_t user; /* PIN: kv_pin.user */
    /* TAKE_BACK: a config. FORGET, PULL_BEHIND, FILL: a change. CHANGES: these are all up to this one, */
    uint64_t until;
    uint64_t noted_to; /* behind this one */
    struct bytes config;
    uint64_t clock_us;      /* with `config`: the leader's Unix time; 0: not given */
    struct bytes after_row; /* CHUNK: what the last row here must be; empty: none */
    struct bytes last_row;
    struct bytes rows;
    struct bytes expiries; /* CHUNK_SST: (u64 expiry time, sized key) of its rows with a TTL */
    bool end;
    uint64_t row_count; /* INSTALL: what the source says it has. FILL: in the table */
    uint64_t row_bytes;
    uint64_t checksum;
    /* INSTALL_CLOCK: the shard's clock at the source minus this group's log time, modulo 2^64, if that is known */
    bool has_clock;
    uint64_t clock_offset_ms;
    struct key_sample sample; /* INSTALL: the source's. FILL_SAMPLED: of the table's rows */
};

static inline bool kv_command_is_fill(unsigned kind)
{
    return kind == KV_COMMAND_FILL || kind == KV_COMMAND_FILL_SAMPLED;
}

/* Not for BLOCK, whose payload is the block itself. */
void kv_command_encode(const struct kv_command *command, struct buf *out);
/* Views into `payload`. For BLOCK only the kind is set. ERR_PROTOCOL; ERR_UNSUPPORTED: a kind this
 * version does not know. */
int kv_command_decode(struct bytes payload, struct kv_command *out) MUST_USE;
void kv_judgement_encode(const struct kv_judgement *judgement, struct buf *out);
int kv_judgement_decode(struct bytes bytes, struct kv_judgement *out) MUST_USE; /* ERR_PROTOCOL */
/* The error a command other than BLOCK was answered with; ERR_PROTOCOL when the bytes are none. */
int kv_command_result(struct bytes result);

#endif
