/* The results of writes with a request ID (docs/internals/transactions.md). Internal to the machine.
 *
 * Each shard has a queue of records, numbered from 1, and an index by ID:
 *
 *     q <shard> <number>   ID, u64 fingerprint, varint code, varint version, varint expiry time
 *     r <shard> <ID>       varint number
 *
 * Records never change. They are appended at the tail and expire from the head. A migration copies
 * them in order, with the remaining time in place of the expiry time, and rebuilds the index.
 *
 * Apply thread, unless stated otherwise. A returned error is the store's. */
#ifndef SHARDKV_MACHINE_KV_REQUESTS_H
#define SHARDKV_MACHINE_KV_REQUESTS_H

#include "proto/command.h"
#include "proto/request/request_id.h"
#include "shardkv/machine/kv_machine_internal.h"

struct request_record {
    struct request_id id;
    uint64_t fingerprint;
    int error;
    uint64_t version;
    uint64_t expiry_ms; /* log time */
};

/* ---- request_queue.c ---- */

/* ERR_NOT_FOUND if the shard has no record of `id`. */
int kv__request_find(struct kv_machine *machine, uint32_t shard, struct request_id id,
                     struct request_record *out);
/* `may_exist`: an older record may have the same ID. The new one then replaces it. */
void kv__request_add(struct kv_machine *machine, uint32_t shard,
                     const struct request_record *record, bool may_exist);
/* Adds a stored record of a transfer's donor, unless it has expired or the shard has a newer one. */
int kv__request_inherit(struct kv_machine *machine, uint32_t shard, struct bytes stored);
int kv__apply_expire_requests(struct kv_machine *machine, const struct kv_command *command,
                              uint64_t time_ms);

/* Converts a stored record into a migration row, and replaces the contents of `value`. Any thread. */
int kv__request_export(struct store_row stored, uint64_t time_ms, struct store_key *key,
                       struct buf *value);
bool kv__request_row_is_valid(struct bytes value);
void kv__request_import(struct kv_machine *machine, uint32_t shard, struct store_row row,
                        uint64_t time_ms);
/* Exports the records that follow `after_row` from a shard that is being served. Any thread, with
 * the gate entered. */
int kv__requests_read(struct kv_machine *machine, uint32_t shard, struct bytes after_row,
                      size_t bytes_max, struct kv_move_rows *out);

/* ---- kv_requests.c ---- */

typedef int (*kv_run_fn)(struct kv_machine *machine, const struct op *op, struct op_result *result);
/* For an operation with a request tag, and for every OP_TXN_PART. Returns the recorded result, or
 * calls `run` and records its result. */
int kv__run_once(struct kv_machine *machine, const struct op *op, uint64_t time_ms, kv_run_fn run,
                 struct op_result *result);
/* For an operation with a request tag whose key the shard refuses. Replaces *result if it has a record. */
int kv__replay_request(struct kv_machine *machine, const struct op *op, struct op_result *result);

#endif
