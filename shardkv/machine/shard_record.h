/* What a group knows of one shard, replicated; the value of `h<shard>`. Where no record is stored,
 * the shard is ABSENT and every field is 0. The states are those of proto/config.h. Pure data. */
#ifndef SHARDKV_MACHINE_SHARD_RECORD_H
#define SHARDKV_MACHINE_SHARD_RECORD_H

#include "base/bytes.h"
#include "base/error.h"
#include "proto/config.h"
#include "proto/keys/key_sample.h"
#include "shardkv/machine/ranges/shard_bounds.h"

/* Where verbs of a move name a config, those of a copy that is made ahead of it name the job by this: no
 * config has such a number. */
#define KV_JOB_NAMES (1ull << 62)
static inline uint64_t kv_job_name(const struct config_job *job)
{
    return KV_JOB_NAMES + job->since;
}

/* A shard's request records have numbers in (expired, last]: request/kv_requests.h. */
struct request_queue {
    uint64_t expired;
    uint64_t last;
    uint64_t replaced; /* a record up to this number may share its ID with a newer one */
    uint64_t due_ms;   /* log time of the next expiry step */
};

/* What a range shard still has to take over after a transfer, in this order: ranges/kv_inherit.c. */
enum inherit_phase { INHERIT_NONE, INHERIT_EXPIRIES, INHERIT_SESSIONS, INHERIT_REQUESTS };
struct inheritance {
    uint32_t partner; /* the other shard of the transfer; 0, which is a hash shard: none */
    /* The rest is set only in the receiver. */
    enum inherit_phase phase;
    uint64_t last_request; /* the donor's newest record at the transfer */
    struct blob *cursor;   /* the donor's next store key; NULL: the phase begins */
};

struct shard_record {
    enum shard_state state;
    /* config under which it got this state, or the job; the fence of every move verb */
    uint64_t number;
    /* PULLING: the source. FROZEN, DROPPING: the destination, 0: nobody owns it. SERVING: the destination
     * of a shard that is leaving, 0: it stays */
    uint64_t peer_group;
    /* the newest version given to a key; never goes back, travels with the shard */
    uint64_t version;
    uint64_t session_count; /* rows of space `s` */
    uint64_t expire_from;   /* client id where the next expiry step begins */
    uint64_t frozen_ms;     /* FROZEN: log time when it froze; session ages are counted up to it */

    /* PULLING: how far. A new generation begins with every restart, so that a chunk of an older
     * attempt is not taken. */
    uint64_t generation;
    /* Rows of the former attempt are being deleted. FROZEN: the destination has not been told what it
     * needs to install, so we may take the shard back (kv_return.c). SERVING: what was noted for a
     * destination that does not get it is being deleted. */
    bool clearing;
    bool complete; /* the source's last row is here */
    uint64_t rows;
    uint64_t bytes;
    uint64_t checksum;     /* sum of move_row_hash() */
    struct blob *last_row; /* one reference of its own; NULL: none yet */

    /* A move under way while the source serves (kv_live.c). */
    uint64_t
        noted_from; /* leaving, FROZEN: since this entry of the log each change is noted, and `rows`,
                            `bytes`, `checksum` are what the changes did to the sums, modulo 2^64; 0: none is */
    bool live;      /* PULLING: the source goes on serving while it is copied, */
    /* and the changes that it noted are here up to this number. SERVING and noted: notes up to this number are given
     * up (kv_notes.c); a copy that is not as far is worth nothing. FROZEN: that still, or 1 when notes for a
     * destination before this one are still to be deleted */
    uint64_t noted_to;

    /* Keys that expire (kv_expiry.c). The shard's time is log time and this, modulo 2^64. */
    uint64_t clock_ahead_ms;
    uint64_t first_end_ms; /* no end is filed that is before it; 0: none is */

    /* SERVING: it is copied ahead for this group, by the job of this name; 0: it is not. */
    uint64_t ahead_number;
    uint64_t ahead_group;

    /* Fields from here on are stored as tagged extensions (shard_record.c). They must stay 0 below
     * NODE_LEVEL_V0_3, because older versions cannot read a record that has one. */
    struct key_sample sample; /* kv_sample.c */
    struct request_queue requests;
    /* SERVING, FROZEN: another group may have a newer copy (kv_recovery.c). NODE_LEVEL_V0_4. */
    bool is_suspect;

    /* Range shards only; NODE_LEVEL_V0_4. */
    struct blob *bounds; /* of this copy, whatever the config says; one reference */
    /* The config gives the shard other keys than this copy has, so it is not served. */
    bool has_other_bounds;
    struct inheritance inheritance;
    /* Lists of ranges/tombstones.h; one reference each. */
    struct blob *tombstones;
    struct blob *delete_intents;
};

void shard_record_encode(const struct shard_record *record, struct buf *out);
/* gives the references in *out. ERR_CORRUPT. */
int shard_record_decode(struct bytes bytes, struct shard_record *out) MUST_USE;
/* The copy has a reference of its own. */
void shard_record_copy(struct shard_record *to, const struct shard_record *from);
void shard_record_clear(struct shard_record *record); /* ABSENT; drops the reference */
/* `clearing` means another thing from here on, and is the caller's to set. */
void shard_record_freeze(struct shard_record *record);
/* Back to the beginning of a pull: progress 0, next generation. */
void shard_record_restart(struct shard_record *record);
void shard_record_set_last_row(struct shard_record *record, struct bytes row);
struct bytes shard_record_last_row(const struct shard_record *record);
/* The row behind all keys and before all sessions: what a live copy of the keys ends with. */
struct bytes shard_record_keys_end(void);
static inline bool shard_record_has_all_keys(const struct shard_record *record)
{
    return bytes_compare(shard_record_last_row(record), shard_record_keys_end()) >= 0;
}

/* In a migration, request records follow shard_record_keys_end() and precede the sessions. The
 * destination can thus copy most of them early, and resume after its last row once the shard is
 * frozen. */
enum { REQUEST_ROW_KEY_BYTES = 1 + 8 + 8 };
struct bytes request_row_key(uint64_t number, uint8_t out[REQUEST_ROW_KEY_BYTES]);
uint64_t request_row_number(struct bytes row_key); /* 0: not a request record */
/* Whether request records, if there are any more, come directly after this row. */
static inline bool request_rows_follow(struct bytes row_key)
{
    return bytes_equal(row_key, shard_record_keys_end()) || request_row_number(row_key) != 0;
}
static inline bool shard_record_has_requests(const struct shard_record *record)
{
    return record->requests.expired < record->requests.last;
}
/* The log time at which to propose KV_COMMAND_EXPIRE_REQUESTS; UINT64_MAX: never. */
static inline uint64_t shard_record_requests_due_ms(const struct shard_record *record)
{
    bool expires = record->state == SHARD_SERVING && shard_record_has_requests(record);
    return expires ? record->requests.due_ms : UINT64_MAX;
}

/* PULLING, while a config still gives it to its source: kv_ahead.c */
static inline bool shard_record_is_ahead(const struct shard_record *record)
{
    return record->state == SHARD_PULLING && record->number >= KV_JOB_NAMES;
}

/* 0, or why a command for a shard in this state is refused: WRONG_GROUP, SHARD_MOVING. */
int shard_record_serves(const struct shard_record *record);
/* Given to another group, and served here until that one has a copy. */
static inline bool shard_record_is_leaving(const struct shard_record *record)
{
    return record->state == SHARD_SERVING && record->peer_group != 0;
}
/* A suspect copy keeps its expired rows: watchers must not see deletes that the owner never made. */
static inline bool shard_record_expires_rows(const struct shard_record *record)
{
    return record->state == SHARD_SERVING && !record->is_suspect && record->first_end_ms != 0;
}
/* At this log time there are rows to be removed. */
static inline bool shard_record_has_ended_rows(const struct shard_record *record,
                                               uint64_t log_time_ms)
{
    return shard_record_expires_rows(record) &&
           record->first_end_ms <= log_time_ms + record->clock_ahead_ms;
}
/* Each change of a row also changes the record's sums. */
static inline bool shard_record_keeps_sums(const struct shard_record *record)
{
    return (record->state == SHARD_SERVING && record->noted_from != 0) ||
           (record->state == SHARD_PULLING && record->live);
}
/* FROZEN, and its destination cannot have installed it. */
static inline bool shard_record_is_held(const struct shard_record *record)
{
    return record->state == SHARD_FROZEN && record->peer_group != 0 && record->clearing;
}
/* FROZEN, and its destination may have installed it. */
static inline bool shard_record_is_released(const struct shard_record *record)
{
    return record->state == SHARD_FROZEN && record->peer_group != 0 && !record->clearing;
}
/* Suspect, or will be once it has arrived. */
static inline bool shard_record_delays_recovery(const struct shard_record *record)
{
    return record->is_suspect || (record->state == SHARD_PULLING && record->peer_group != 0 &&
                                  !shard_record_is_ahead(record));
}
/* Taken back: configs before the one that gives it back say nothing about it. */
static inline bool shard_record_ignores(const struct shard_record *record, uint64_t config_number)
{
    return (record->state == SHARD_FROZEN || record->state == SHARD_SERVING) &&
           config_number < record->generation;
}
/* PULLING, but given up: there is nothing to be pulled under this config. */
static inline bool shard_record_is_given_up(const struct shard_record *record)
{
    return record->state == SHARD_PULLING && record->peer_group == 0;
}
/* PULLING, and nothing is here yet that its source has only once it does not serve any more. */
static inline bool shard_record_source_may_serve(const struct shard_record *record)
{
    uint8_t key[REQUEST_ROW_KEY_BYTES];
    struct bytes served = record->live ? request_row_key(UINT64_MAX, key) : BYTES_EMPTY;
    return record->state == SHARD_PULLING && !shard_record_is_ahead(record) &&
           record->peer_group != 0 && !record->complete &&
           bytes_compare(shard_record_last_row(record), served) <= 0;
}
/* Whether a range shard can take part in a split or merge, or start to migrate at once. */
static inline bool shard_record_is_transferable(const struct shard_record *record)
{
    return record->bounds != NULL && shard_record_serves(record) == 0 && record->peer_group == 0 &&
           record->generation == 0 && record->ahead_number == 0 && record->inheritance.partner == 0;
}
/* Nothing of this config is left to do for it, so the next config may be taken. */
bool shard_record_is_settled(const struct shard_record *record);
/* Given to another group by an earlier config, and not gone yet, or being deleted. */
static inline bool shard_record_is_given_away(const struct shard_record *record)
{
    return record->state == SHARD_DROPPING ||
           ((record->state == SHARD_SERVING || record->state == SHARD_FROZEN) &&
            record->peer_group != 0);
}
/* Group `group` can take `config` as far as this shard goes: by the rules of KV_COMMAND_CONFIG_ON, nobody waits for
 * whom it was given to, unless the config has it come back, or copied to here. A group that has left stays at a config
 * that lists it: those who have still to fetch from it look for it by that (mover_members.c). */
bool shard_record_lets_take(const struct shard_record *record, const struct config *config,
                            uint32_t shard, uint64_t group);

/* A source group that has still to be told to drop what was installed here: value of
 * `mp<shard><number>`. */
struct pending_drop {
    uint32_t shard;
    uint64_t number;
    struct blob *source; /* packed struct config_group */
};
void pending_source_encode(const struct config_group *group, struct buf *out);
int pending_source_decode(struct bytes bytes, struct config_group *out) MUST_USE; /* ERR_CORRUPT */

#endif
