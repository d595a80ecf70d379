/* A numbered config: which group owns which shard. Immutable once made, shared by reference count. */
#ifndef PROTO_CONFIG_H
#define PROTO_CONFIG_H

#include "base/bytes.h"
#include "base/error.h"
#include "proto/limits.h"
#include "proto/ranges/shard_map.h"

/* A shard's life in one group, from replicated state alone.
 *
 *   ABSENT --config gives it, nobody had it--> SERVING
 *   ABSENT --config gives it, or has a job that copies it here--> PULLING --Install--> SERVING
 *   PULLING for a job --config ends the job--> DROPPING
 *   SERVING --config takes it--> SERVING, leaving --HandOver--> FROZEN --Drop--> DROPPING --last row deleted--> ABSENT
 *   FROZEN --config gives it back, it had no owner meanwhile--> SERVING
 *
 * One that nobody else takes comes back: docs/internals/migration.md has all ways. */
enum shard_state {
    SHARD_ABSENT = 0,
    SHARD_SERVING = 1,
    SHARD_PULLING = 2,
    SHARD_FROZEN = 3,
    SHARD_DROPPING = 4,
};
const char *shard_state_name(enum shard_state state); /* "serving" */

struct config_replica {
    uint64_t id;
    char address[ADDRESS_BYTES_MAX];
};
struct config_group {
    uint64_t id; /* nonzero */
    bool departed;
    /* Index of the entry in the group's own log that made `replicas` its voters; 0: these are the
     * replicas that the group was joined with. */
    uint64_t members_index;
    /* Drawn when the group was founded: another number is another group, whatever its id. 0: not
     * known (yet). */
    uint64_t foundation;
    bool leaving;   /* owns shards until others have copied them, and is given no more */
    uint32_t level; /* enum node_level that all its replicas read; 0: not known */
    /* That all jobs together copy of its shards to others, and to it; 0: no limit. */
    uint64_t copy_from_bytes_per_s;
    uint64_t copy_to_bytes_per_s;
    uint32_t replica_count;
    struct config_replica replicas[GROUP_REPLICAS_MAX];
};

/* The lowest config_group.level at which a group copies shards before a config assigns them. No group
 * runs at this level, but `shardctl join` stores it for a group that does not answer, as 0.2.0 does. */
enum { CONFIG_GROUP_LEVEL_JOBS = 5 };

/* A shard that is copied to `to`, while its owner goes on serving it. When the copy is nearly whole, a
 * config gives the shard over; whoever changes its owner ends the job. */
enum config_job_why {
    CONFIG_JOB_JOIN = 1,
    CONFIG_JOB_LEAVE,
    CONFIG_JOB_MOVE,
    CONFIG_JOB_BALANCE,
    /* Only for range shards, because older clients refuse other reasons for a hash shard. */
    CONFIG_JOB_SPLIT_SIZE,
    CONFIG_JOB_SPLIT_LOAD,
    CONFIG_JOB_SPLIT_AHEAD,
    CONFIG_JOB_MERGE,
};
const char *config_job_why_name(enum config_job_why why); /* "join" */
struct config_job {
    uint64_t number; /* from 1; never used again */
    uint32_t shard;
    uint64_t to;
    uint64_t since; /* the config in which it began: with the shard, the name that groups use */
    enum config_job_why why;
    bool paused;
};

struct config {
    uint64_t number; /* 0: the empty config before the first join */
    /* Of the controllers that made it; numbers are only comparable under one. 0: not known (yet). */
    uint64_t foundation;
    const struct shard_map *map; /* one reference */
    uint32_t shard_count;        /* that of `map`; ordered prefixes make it grow */
    uint64_t *owners; /* [shard_count]; 0: none */
    /* [shard_count] The group that had the shard's data before this config; 0: nobody ever had any.
     * A config that only lists other replicas of a group moves nothing, and repeats the sources of
     * the config before it. */
    uint64_t *sources;
    uint32_t group_count;
    struct config_group *groups; /* by ascending id */
    uint32_t job_count;
    struct config_job *jobs;   /* by ascending shard; each shard has an owner, which is not `to` */
    uint64_t jobs_made;        /* number of the newest job that there ever was */
    uint64_t copy_bytes_per_s; /* that each group fetches for its jobs at most; 0: no limit */
};

/* As copy_bytes_per_s: no limit, and copies do not give way to programs either. */
#define CONFIG_COPY_FULL_SPEED (UINT64_C(1) << 50)

/* A fresh, private, mutable config; freed by config_free. Share one by const pointer and own it in
 * one place, or wrap it in config_share. */
struct config *config_create(uint64_t number, uint32_t shard_count);
/* References `map`, which has at most SHARD_COUNT_MAX shards. Additional shards get no owner or source. */
void config_set_map(struct config *config, const struct shard_map *map);
struct config *config_clone(const struct config *config);
void config_free(struct config *config);
/* Touches no more of the 2 KiB than there are replicas: of a thousand groups that makes the difference. */
void config_copy_group(struct config_group *to, const struct config_group *from);
const struct config_group *config_find_group(const struct config *config, uint64_t id);
const struct config_job *config_find_job(const struct config *config, uint32_t shard); /* NULL */
/* `config` gets copies of these. */
void config_set_jobs(struct config *config, const struct config_job *jobs, uint32_t count);
/* The same replicas at the same addresses, in whatever order. */
bool config_same_replicas(const struct config_group *a, const struct config_group *b);
/* As Config of shardkv.proto. Decode validates all: counts and ranges; group ids nonzero and
 * ascending; replica ids nonzero and distinct within a group; owners and sources 0 or listed
 * groups, owners not departed; jobs as above. ERR_PROTOCOL, or ERR_TOO_LARGE for a table over its limit. */
void config_encode(const struct config *config, struct buf *out);
int config_decode(struct bytes bytes, struct config **out) MUST_USE; /* gives */

/* A config shared by reference count; the counts are atomic, any thread. Its config never changes. */
struct config_share;
struct config_share *
config_share_create(struct config *config); /* takes `config`; gives one reference */
struct config_share *
config_share_ref(struct config_share *share);        /* returns share; NULL passes through */
void config_share_unref(struct config_share *share); /* takes; NULL is fine */
/* Lives as long as the caller's reference. */
const struct config *config_share_get(const struct config_share *share);

#endif
