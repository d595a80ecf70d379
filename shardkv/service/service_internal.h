/* What the files of the service share. Nothing else includes it. */
#ifndef SHARDKV_SERVICE_SERVICE_INTERNAL_H
#define SHARDKV_SERVICE_SERVICE_INTERNAL_H

#include "proto/command.h"
#include "proto/messages/messages.h"
#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/read/kv_barrier.h"
#include "shardkv/machine/read/kv_group_scan.h"
#include "shardkv/service/deferral.h"
#include "shardkv/service/finish_pace.h"
#include "shardkv/service/limits/admission.h"
#include "shardkv/service/limits/charges.h"
#include "shardkv/service/limits/pause_allowance.h"
#include "shardkv/service/metrics/op_metrics.h"
#include "shardkv/service/metrics/slow_calls.h"
#include "shardkv/service/migration/brakes.h"
#include "shardkv/service/migration/strain.h"
#include "shardkv/service/quota/quota.h"
#include "shardkv/service/ranges/load_sampler.h"
#include "shardkv/service/service.h"
#include "shardkv/service/space/disk_gate.h"

#include <pthread.h>

struct key_watch; /* key_watch.h */

/* See kv_service_set_delay. */
struct move_delays {
    uint64_t number;
    uint32_t bits;
};

struct kv_service {
    struct kv_service_options options;
    struct key_watch *watch;
    struct brakes *brakes;
    struct disk_gate *disks;
    struct finish_pace finish_pace;
    struct deferral *deferral; /* every client write is proposed through it */
    struct admission *admission; /* client reads and writes pass it first */
    const struct rpc_guard *guard; /* of options.auth, or NULL */
    struct quota_gate *quotas;     /* NULL: without options.auth or options.clock */
    struct op_metrics *operations; /* NULL: without options.clock, as the next */
    struct shard_metrics *shards;
    struct slow_calls *slow_calls;
    struct load_sampler *load;
    _Atomic uint64_t offload_until_ms; /* log time; see `validated` in snapshot.c */
    struct kv_scan_hints *scan_hints;
    struct budget fill_slots;       /* fill.c */
    struct budget group_scan_slots; /* scan.c */
    pthread_mutex_t mutex;          /* guards the rest */
    char attention[TEXT_BYTES_MAX]; /* see kv_service_set_attention */
    struct move_delays *delays;     /* [SHARD_COUNT_MAX]; NULL: there never was one */
    struct config_share *newest;    /* NULL: none known but the group's own */
    struct scan *scans_first;       /* that wait for the next read: see scan.c */
    struct scan *scans_last;
    bool scans_are_read; /* those before them */
    uint64_t scans_account; /* of all those scans */
    struct pause_allowance pauses;
    struct strain strain;
    struct write_rate write_rate;
};

/* service.c */
/* Where the node itself has nothing to say. */
void service__fill_attention(struct kv_service *service, struct msg_status_response *response);
/* When a request came, for the metrics; 0: it is not counted. */
uint64_t service__begun_ns(const struct kv_service *service);
/* Nanoseconds since then. */
uint64_t service__took_ns(const struct kv_service *service, uint64_t begun_ns);
/* `block`, or a call's, is about to be answered, so long after it came (0: it is not counted). Remembers it if that was
 * slow; a write that was is known without having been counted, inside the node's callback. */
void service__note_slow(const struct kv_service *service, struct bytes block, uint64_t took_ns);
int service__check_cluster(const struct kv_service *service, uint64_t cluster_id);
/* ERR_UNSUPPORTED: not all members of the group can read operations of this level. */
int service__check_level(const struct kv_service *service, uint32_t level);
/* What was read holds until this log time (kv_machine_read_until). True: that is over by this leader's clock, so the
 * answer is not to be given. Then an entry of the log carries the time, and `again` runs, on any thread: what is read
 * then is the answer, whatever the clock says. An error instead, before this returns: no read, nothing was done. */
typedef void (*service_again_fn)(void *context, int error);
bool service__is_over(const struct kv_service *service, uint64_t until_ms);
void service__let_time_pass(struct kv_service *service, service_again_fn again, void *context);
/* `error` of reading a view. A follower may lack one that the leader has, after a restart or
 * because it lags: its ERR_NOT_FOUND becomes ERR_NOT_LEADER. */
int service__view_error(const struct kv_service *service, int error);
/* Whether to start work that has waited, and whose reply takes about `reply_bytes`. ERR_TIMEOUT: the
 * client has left. ERR_BUSY: its account has no memory for the reply. */
int service__check_call(struct rpc_call *call, size_t reply_bytes);
/* As node_propose. */
int service__propose(struct kv_service *service, const struct kv_command *command,
                     node_done_fn done, void *context) MUST_USE;
/* The newest config anyone here knows; gives a reference, NULL: none. */
struct config_share *service__newest_config(struct kv_service *service,
                                            const struct kv_table *table);
/* The shard's entry in the newest config, with this group's leader when `with_leader`. */
void service__fill_route(struct kv_service *service, const struct kv_table *table, uint32_t shard,
                         bool with_leader, struct msg_route *route);
/* Who serves a shard that this group is to have, or whose way it does not know to the end yet, as a route of config 0:
 * the group that it fetches the shard from, or the owner in its own config when that is not the newest. A client's
 * config may be newer than the move, and name others. False: nobody. */
bool service__fill_source(struct kv_service *service, const struct kv_table *table, uint32_t shard,
                          struct msg_route *route);
/* Header of an answer that refuses: error, text, and a route where one helps. */
void service__fill_header(struct kv_service *service, uint32_t shard, int error, const char *text,
                          struct msg_response_header *header);
/* Splits what a block was answered with into flags and results. False: it is no answer (a block the
 * state machine could not read). */
bool service__split_result(struct bytes result, uint8_t *flags, struct bytes *results);

/* replica_read.c: follower reads and stale reads. */
struct replica_read {
    bool allowed; /* by the request; false: only the leader answers it */
    uint32_t staleness_ms;
    uint32_t rules; /* the number of the access rules that authorized the request */
};
struct replica_read service__replica_read(const struct kv_service *service,
                                          const struct msg_batch_request *request);
/* Whether this replica may serve a checked block: 0, ERR_NOT_LEADER or ERR_WRONG_REPLICA. */
int service__replica_admit(struct kv_service *service, const struct replica_read *read,
                           const struct rpc_caller *caller, struct bytes block);
/* Reads like kv_machine_read, in a callback of node_read_any. ERR_NOT_LEADER: ask the leader. */
int service__replica_serve(struct kv_service *service, const struct replica_read *read,
                           struct bytes block, struct buf *answer);

/* access.c: operations of a block that the caller has no right to, that are over a quota, for which there is no
 * room, or that have to let a copy of their shard catch up. */
extern const char service_no_room_text[];
/* Changes whenever a caller's permissions may have changed. */
uint32_t service__rules(const struct kv_service *service);
/* The same, and also when the disks become full. */
uint64_t service__write_epoch(const struct kv_service *service);
/* Authorizes a unary call again after it has waited. `request`: the handler's `owner`. */
int service__reauthorize(const struct kv_service *service, struct rpc_call *call,
                         const char *method, struct blob *request);
/* Whether CHECK_WRITES and CHECK_QUOTAS will probably look up rows for a block of writes. */
bool service__check_reads_disk(struct kv_service *service, const struct rpc_caller *caller,
                               struct bytes block);
enum {
    CHECK_PERMISSIONS = 1,
    CHECK_WRITES = 2, /* disk space, pauses and brakes */
    CHECK_QUOTAS = 4,
    CHECK_GATEWAY_ROWS = 8,
    CHECK_UNDECLARED = 16, /* with the former: the writer is WRITER_UNDECLARED */
};
/* Whether `writer` may write the gateways' rows in this group. A gateway of 0.4.0 is undeclared, and
 * differs from earlier ones by sending its `map_version`. It is slow for WRITER_UNDECLARED. */
bool service__may_be_gateway(const struct kv_service *service, enum writer writer,
                             uint64_t map_version);
/* The checks for a block of writes. */
unsigned service__write_checks(const struct kv_service *service, enum writer writer,
                               uint64_t map_version, struct bytes block);
/* Checks and counts the only operation of a unary call. Error 0: it is admitted. */
struct quota_refusal service__refuse_one(struct kv_service *service, struct rpc_call *call,
                                         unsigned checks, struct bytes block,
                                         char text[RPC_ERROR_TEXT_BYTES_MAX]);
struct refusals;
/* The same for a batch. Refused operations are added to *refusals, which starts as NULL. Then `block`
 * becomes a copy without them, and `owner`, a reference, its owner. False: none is left. */
bool service__refuse(struct kv_service *service, const struct rpc_caller *caller, unsigned checks,
                     struct bytes *block, struct blob **owner, struct refusals **refusals);
/* What all operations are answered with, from what the rest is: `results` into `out`, and why
 * into `message`. takes `refusals`. False: the results are none. */
bool service__answer_refused(struct refusals *refusals, bool reads, struct bytes results,
                             struct buf *out, char message[TEXT_BYTES_MAX]);
void service__refusals_free(struct refusals *refusals); /* NULL is fine */
/* Counts a snapshot's request against the caller's rate limit. False: refuse it with ERR_BUSY. */
bool service__count_snapshot(struct kv_service *service, const struct rpc_caller *caller,
                             struct quota_snapshot snapshot);
extern const char service_snapshot_rate_text[];
/* The caller as a user of user_usage.h. */
uint64_t service__user_of(const struct kv_service *service, const struct rpc_caller *caller);
/* Writes the caller into each command of two-phase commit. If there is one, the checked `block` becomes a
 * copy, and `owner`, a reference, its owner. */
void service__set_user(const struct kv_service *service, const struct rpc_caller *caller,
                       struct bytes *block, struct blob **owner);

/* Each in the file of its methods: service_unary.c, service_batch.c, service_admin.c, service_scrub.c, scan.c, hold.c,
 * fill.c; that of Kv.Watch in service.c. */
int service__add_operations(struct kv_service *service, struct rpc_server *server);
int service__add_batch(struct kv_service *service, struct rpc_server *server);
int service__add_status(struct kv_service *service, struct rpc_server *server);
/* Answers with an AdminResponse. `text` may be NULL. */
void service__admin_reply(struct rpc_call *call, int error, const char *text);
int service__add_reclaim(struct kv_service *service, struct rpc_server *server);
int service__add_scrub(struct kv_service *service, struct rpc_server *server);
int service__add_compact(struct kv_service *service, struct rpc_server *server);
void service__fill_samples(const struct kv_table *table, struct msg_scrub_status *out);
/* The rows of a hold do not match the key sample. Records that in the log, so that the health check
 * fails too, and returns the error and the text for the reader. */
int service__report_mismatch(struct kv_service *service, uint32_t shard, char text[TEXT_BYTES_MAX]);
int service__add_known_roles(struct kv_service *service, struct rpc_server *server);
/* As kv_service_is_strained, for who reads a moment: see strain.h. */
bool service__is_slowed(struct kv_service *service, uint64_t now_ns);

int service__add_scan(struct kv_service *service, struct rpc_server *server);
int service__add_hold(struct kv_service *service, struct rpc_server *server);
int service__add_snapshot(struct kv_service *service, struct rpc_server *server);
int service__add_clock(struct kv_service *service, struct rpc_server *server);
int service__add_count_keys(struct kv_service *service, struct rpc_server *server);
int service__add_etcd_access(struct kv_service *service, struct rpc_server *server);
int service__add_fill(struct kv_service *service, struct rpc_server *server);
int service__add_watch(struct kv_service *service, struct rpc_server *server);

#endif
