/* A numbered config: which group owns which shard. Immutable once made, shared by reference count.
 * Its groups, replicas and jobs are the messages Group, Replica and Job of shardkv.proto. */
#ifndef PROTO_CONFIG_H
#define PROTO_CONFIG_H

#include "base/bytes.h"
#include "base/error.h"
#include "proto/generated/shardkv.h"
#include "proto/limits.h"
#include "proto/ranges/shard_map.h"

/* The lowest config_group.level at which a group copies shards before a config assigns them. No group
 * runs at this level, but `shardctl join` stores it for a group that does not answer, as 0.2.0 does. */
enum { CONFIG_GROUP_LEVEL_JOBS = 5 };

const char *config_job_why_name(enum config_job_why why); /* "join" */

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
