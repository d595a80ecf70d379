/* Keeps users and prefixes within their quotas (cluster/policy/quota.h), at a group's leader. What that
 * means for a cluster, docs/operations/quotas.md says; this is how:
 *
 *   operations  each quota has a bucket (bucket.h), which gets this group's share of the rate. The
 *               share follows what clients ask of each group, as the leaders tell each other
 *               through the controllers once a second (quota_gate_report, quota_gate_learn).
 *   bytes       come out of the group's allowance (allowance.h). A write is charged in full, without
 *               a look at the old value. The rows are counted in the background (quota_count.c).
 *   when tight  the leader does look at the old values, and charges only the growth. Beyond the
 *               allowance, it admits what space/growth.h allows.
 *   chunks      of large transactions are stored beside the rows, so one that grows any row is
 *               charged in full.
 *
 * A user's bytes are those of all keys that he has the right to write, whoever wrote them.
 *
 * Time comes from outside, in ns. Thread-safe; only those lookups may block. */
#ifndef SHARDKV_SERVICE_QUOTA_H
#define SHARDKV_SERVICE_QUOTA_H

#include "server/auth/auth.h"
#include "base/clock.h"
#include "proto/command.h"
#include "cluster/policy/quota.h"
#include "shardkv/machine/kv_machine.h"

struct quota_gate;

struct quota_gate *quota_gate_create(struct auth *auth); /* gives; `auth` outlives it */
void quota_gate_destroy(struct quota_gate *gate);        /* NULL is fine */
/* Call it before the first operation. Without it, a full quota treats every row as new. */
void quota_gate_measure_in(struct quota_gate *gate, struct kv_machine *machine);

/* Whether it stores more than there is. What ends a transaction does not: it has to come through. `op` as block_check
 * lets it through. */
bool quota_op_grows(const struct op *op);

/* True while there are quotas. One look. */
bool quota_gate_is_on(const struct quota_gate *gate);

/* What an operation is refused with, as it is answered; error 0: it may go on, and has been
 * counted. ERR_BUSY with result_slow_down: over a rate, or a write waits for an allowance;
 * ERR_BUSY with 0: a group transaction waits for the debt of an earlier one;
 * ERR_NO_SPACE with RESULT_QUOTA_FULL. */
struct quota_refusal {
    int error;
    uint64_t version;
};
/* A write is *in flight* from before quota_gate_judge until it has been applied or has failed. A count
 * waits for the earlier ones. `*ticket` starts as 0. Both do nothing without quotas. */
void quota_gate_begin_write(struct quota_gate *gate, uint8_t *ticket);
void quota_gate_end_write(struct quota_gate *gate, uint8_t *ticket);
/* Judges each operation of a block (checked before by block_check) for which `refusals` has no
 * error yet, and fills the others'. Returns how many it refused; `text` then says why of one of them,
 * and of one that found a quota full if there is any. */
uint32_t quota_gate_judge(struct quota_gate *gate, const struct rpc_caller *caller,
                          struct bytes block, uint64_t now_ns, struct quota_refusal *refusals,
                          char text[RPC_ERROR_TEXT_BYTES_MAX]);

struct quota_snapshot {
    bool is_new; /* the first request of a snapshot */
    uint32_t pause_ms;
};
/* Counts one operation, and one for every 10 ms of pause, against the caller's user quota. It borrows
 * them, because a snapshot that waited halfway would prolong its pauses in other groups. False: the
 * snapshot is new and the user is in debt, and nothing is counted. */
bool quota_gate_count_snapshot(struct quota_gate *gate, const struct rpc_caller *caller,
                               struct quota_snapshot snapshot, uint64_t now_ns);

/* Whether a rate limit applies to any operation of a checked block. Counts nothing. */
bool quota_gate_limits_rate(struct quota_gate *gate, const struct rpc_caller *caller,
                            struct bytes block);
/* Whether a storage limit is so near that quota_gate_judge may look up rows. Counts nothing. */
bool quota_gate_may_measure(struct quota_gate *gate, const struct rpc_caller *caller,
                            struct bytes block);

/* The replica has gained or lost the leadership. */
void quota_gate_reset(struct quota_gate *gate);
/* To be called at each poll in every role, and before quota_gate_counted. */
void quota_gate_observe(struct quota_gate *gate, struct kv_table *table, uint64_t now_ns);
/* True once a second, and sooner if a storage quota needs it. */
bool quota_gate_wants_report(struct quota_gate *gate, uint64_t now_ns);
/* At a leader: what this group sees of each quota. At most one report awaits its answer. */
void quota_gate_report(struct quota_gate *gate, uint64_t now_ns, struct quota_uses *out);
/* What all groups see together, this one's last report included. `silent`: so many of them are
 * missing in it; then shares stay as they are for QUOTA_SILENT_NS. */
#define QUOTA_SILENT_NS (10 * NS_PER_S)
void quota_gate_learn(struct quota_gate *gate, const struct quota_uses *all, uint32_t silent,
                      uint64_t now_ns);

/* ---- counting ---- */

/* After a count the next one of the same quota rests QUOTA_COUNT_REST times as long as it took: a
 * fifth of one thread at most. */
enum { QUOTA_COUNT_REST = 4 };

struct quota_keys { /* those with the prefix */
    uint16_t size;
    uint8_t prefix[QUOTA_PREFIX_BYTES_MAX];
};
struct quota_count {
    struct quota of;
    uint32_t key_count;
    struct quota_keys *keys; /* no prefix of them begins with another */
    uint64_t number;
    uint64_t begun_ns;
    uint32_t shard_count;    /* that were read, for all prefixes; the counter sets it */
    uint64_t prepared_bytes; /* in prepared transactions; the counter adds them */
};
/* The quota whose bytes are to be counted next; false: none is. Only a few are given before
 * quota_gate_counted. gives what quota_count_deinit frees. */
bool quota_gate_next_count(struct quota_gate *gate, uint64_t now_ns, struct quota_count *out);
/* `error`: it could not be counted to the end, and is tried again. */
void quota_gate_counted(struct quota_gate *gate, const struct quota_count *count, int error,
                        uint64_t bytes, uint64_t now_ns);
void quota_count_deinit(struct quota_count *count);

#endif
