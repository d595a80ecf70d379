/* The recent configs, and older ones that a group still needs (docs/internals/migration.md). Each
 * is stored as its difference from the previous one, with a full one every HISTORY_FULL_INTERVAL.
 *
 * Until its first truncation a history is *limited*: it has the ceilings and the encoding of 0.3.
 * Not thread-safe, even for reads. */
#ifndef SHARDCTRLER_HISTORY_H
#define SHARDCTRLER_HISTORY_H

#include "base/bytes.h"
#include "base/codec.h"
#include "base/error.h"
#include "proto/config.h"

enum {
    HISTORY_FULL_INTERVAL = 64,
    /* A truncation keeps the newest configs up to one of these limits. Replicas must agree on them. */
    HISTORY_RECENT_CONFIGS = 4096,
    HISTORY_RECENT_BYTES = 32 * 1024 * 1024,
    HISTORY_REPORTS_MAX = 2 * GROUPS_MAX,
    /* The ceilings of a limited history: */
    HISTORY_CONFIGS_MAX = 65536,
    /* From here on shards are given at once: a job for each of SHARD_COUNT_MAX shards, begun and ended by a
       config of its own, would take a good part of the rest. */
    HISTORY_CONFIGS_JOBS_MAX = HISTORY_CONFIGS_MAX / 2,
};

#define HISTORY_RESTORED_NUMBER_MAX (UINT64_C(1) << 52)

struct history;

struct history *history_create(uint32_t shard_count); /* gives; holds config 0 */
void history_destroy(struct history *history);
const struct config *history_latest(const struct history *history); /* until the next append */
bool history_is_unlimited(const struct history *history);
bool history_has_room_for_jobs(const struct history *history);
bool history_is_full(const struct history *history);
/* takes `config`, whose number is the latest's plus one. ERR_TABLE_FULL: nothing taken. */
int history_append(struct history *history, struct config *config) MUST_USE;
/* gives a copy. ERR_CONFIG_UNKNOWN: it does not exist yet. ERR_NOT_FOUND: it was truncated.
 * ERR_CORRUPT. Costs at most HISTORY_FULL_INTERVAL differences. */
int history_get(const struct history *history, uint64_t number, struct config **out) MUST_USE;
/* No config from this number on was truncated. */
uint64_t history_complete_from(const struct history *history);
/* The config that a group should read instead of `number`. For group 0, it is the next one that is
 * among the newest, or that some group needs. */
uint64_t history_skip(const struct history *history, uint64_t number, uint64_t group_id);

struct history_report {
    uint64_t group_id;
    uint64_t instance_id;
    uint64_t applied; /* a config number */
};
void history_report_encode(const struct history_report *report, struct buf *out);
/* Records the encoded reports, and removes the old configs that no group needs. */
void history_truncate(struct history *history, struct bytes reports);
bool history_wants_truncation(const struct history *history, struct bytes reports);

/* A history whose newest config is the last of `configs` (each as config_encode writes it, by
 * ascending numbers from 1): a number that is left out has a copy of the config before it, or counts
 * as truncated. Their foundation is dropped. gives; ERR_INVALID, ERR_TABLE_FULL with `why`. */
int history_restore(const struct bytes *configs, size_t count, bool is_unlimited,
                    struct history **out, char *why, size_t why_size) MUST_USE;

void history_encode(const struct history *history, struct buf *out);
int history_decode(struct reader *reader, struct history **out) MUST_USE; /* gives; ERR_CORRUPT */

#endif
