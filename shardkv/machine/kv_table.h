/* What other threads see of a group's shards: an immutable copy, shared by reference count,
 * replaced whenever it changes. The state machine checks again when it applies; this is for
 * routing, for status and for the driver of moves. */
#ifndef SHARDKV_MACHINE_KV_TABLE_H
#define SHARDKV_MACHINE_KV_TABLE_H

#include "proto/config.h"
#include "shardkv/machine/checksum/scrub_state.h"
#include "shardkv/machine/shard_record.h"

struct kv_table {
    uint64_t group_id;
    struct config_share *config; /* NULL before the first */
    const struct shard_map *map; /* that of `config`, or NULL */
    uint64_t config_number;      /* 0 before the first */
    uint64_t serves_from;  /* no shard is served before this config; see kv_machine_internal.h */
    bool deletes_numbered; /* since KV_COMMAND_NUMBER_DELETES */
    bool rows_end;         /* all members can read rows that expire, and the log has said so */
    bool keeps_changes;    /* of keys, for those who watch: kv_watch.c */
    bool is_recovering;    /* copies may be suspect: kv_recovery.c */
    uint32_t shard_count;  /* 0 before the first config */
    /* The controllers' instance ID in the config that the recovery began with; 0: unknown. */
    uint64_t former_controllers;
    struct shard_record *shards;
    uint32_t pending_count;    /* by shard, then number */
    struct pending_drop *pending;
    struct scrub_state scrub;
};

/* Copies shards and pending (with references of their own); takes a reference to `config`. gives
 * one reference. */
struct kv_table *kv_table_create(uint64_t group_id, struct config_share *config,
                                 const struct shard_record *shards,
                                 const struct pending_drop *pending, uint32_t pending_count);
struct kv_table *kv_table_ref(struct kv_table *table);
void kv_table_unref(struct kv_table *table); /* NULL is fine */
/* As kv_table_serves; *number: of the config since which the shard is served, 0 when it is not. */
int kv_table_serves_under(const struct kv_table *table, uint32_t shard, uint64_t *number) MUST_USE;
/* 0, WRONG_GROUP or SHARD_MOVING; WRONG_GROUP for a shard out of range. */
int kv_table_serves(const struct kv_table *table, uint32_t shard);
/* Every shard is settled. */
bool kv_table_is_settled(const struct kv_table *table);
/* The same for all shards: shard_record_lets_take. */
bool kv_table_lets_take(const struct kv_table *table, const struct config *config);

#endif
