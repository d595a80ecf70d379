/* What clients reach: the service Kv, Admin.Status and Admin.Scrub. Decodes, checks bounds, rights, quotas and
 * ownership, and hands the very bytes of a block to the node; ownership is checked again when it is applied or served.
 *
 * Threads: handlers on rpc threads, answers on the node's apply, loop and background threads;
 * nothing blocks. Every request is one heap object that ends in exactly one answer. The service
 * must outlive the node's and the server's last callback. */
#ifndef SHARDKV_SERVICE_SERVICE_H
#define SHARDKV_SERVICE_SERVICE_H

#include "base/threads/worker.h"
#include "proto/messages/messages.h"
#include "raft/runtime/node.h"
#include "base/rpc/rpc.h"
#include "shardkv/machine/kv_machine.h"

struct auth; /* server/auth/auth.h */
struct kv_service;
struct comparer; /* comparison.h */

#define STATUS_SIZES_NS (500 * NS_PER_MS)

struct kv_service_options {
    uint64_t cluster_id;
    const char *version;
    struct node *node;
    struct kv_machine *machine;
    struct rpc *rpc;       /* for timers; NULL: snapshots defer no writes (deferral.h) */
    struct worker *worker; /* for what reads the disk; may be a pool */
    /* Of its own, so that those who watch keys do not wait for the disk; one thread. NULL: `worker` does. */
    struct worker *watch_worker;
    /* Checks queued writes (limits/admission.h), which must not wait for their account's scans. NULL: `worker` does. */
    struct worker *write_worker;
    struct worker
        *hash_worker; /* for Status.with_hash, which reads every row; NULL: `worker` does */
    uint32_t watches_max;      /* 0: WATCHES_MAX */
    struct comparer *comparer; /* destroyed after the worker, and before the service */
    struct reclaimer *reclaimer; /* space/reclaimer.h; NULL: Admin.Compact is refused */
    /* NULL, for a simulator: no quotas, no metrics, changes without their time, and Status counts the sizes of all
     * shards, while otherwise it estimates those that it has not counted after STATUS_SIZES_NS. */
    const struct clock *clock;
    /* Operations are counted, by `clock`, from the start on; else only while Status asks for them. */
    bool counts_always;
    /* Status tells of what took longer: of writes if node_options.slow_ns is the same, of reads while operations are
     * counted. 0: of none. */
    uint64_t slow_ns;
    struct auth *auth; /* judges the operations of Batch; NULL: everybody may do everything */
};

enum {
    ACCOUNT_READ_THREADS_MAX = 2, /* of options.worker */
    /* blocks of one stream without an answer; over it the stream is not read */
    STREAM_BLOCKS_MAX = 256,
    STREAM_BYTES_MAX = 32 * 1024 * 1024, /* their bytes */
};

struct kv_service *kv_service_create(const struct kv_service_options *options); /* gives */
int kv_service_add_methods(struct kv_service *service, struct rpc_server *server) MUST_USE;
/* A config newer than the group's own, for routes. Copied when it is newer than what is known. Any
 * thread. */
void kv_service_learn_config(struct kv_service *service, const struct config *config);
/* What Status tells people beside the node's own words: why the group does not follow the controllers.
 * "": it does. */
void kv_service_set_attention(struct kv_service *service, const char *text);
/* What Status tells of a shard for as long as it is in the move with this `number`, a config's or a job's name. Any
 * thread. NULL: nobody is told. */
void kv_service_set_delay(struct kv_service *service, uint32_t shard, uint64_t number,
                          enum msg_delay delay, bool holds);
/* A destination that cannot keep up has fetched so much of the shard's changes: writes to it are slowed down, for a
 * moment (brakes.h) or until it is released. Any thread. NULL: nobody is. */
void kv_service_brake(struct kv_service *service, uint32_t shard, uint64_t fetched_bytes);
void kv_service_release(struct kv_service *service, uint32_t shard);
/* Programs wait longer than usual (strain.h): whoever copies rows from here is told so. Any thread. NULL: they do not. */
bool kv_service_is_strained(struct kv_service *service, uint64_t now_ns);
/* The recent rate of client writes, in bytes per second. Any thread. NULL: 0. */
uint64_t kv_service_write_rate(struct kv_service *service, uint64_t now_ns);
/* The machine's keys_changed, and the node's role_changed: for those who watch keys. Any thread. NULL: the service is
 * not there yet. */
void kv_service_keys_changed(struct kv_service *service);
void kv_service_role_changed(struct kv_service *service);
/* Quotas. Polling follows the shards and starts counts; false: there are no quotas. A report is what this group sees of
 * them (quota_uses_encode's); false: none is due, or this is no leader. Its answer is what all groups see together, of
 * which so many are silent. Any thread. Only with options.auth and options.clock. */
#define QUOTA_POLL_NS (25 * NS_PER_MS)
bool kv_service_poll_quotas(struct kv_service *service);
bool kv_service_report_quotas(struct kv_service *service, bool controllers_grant, struct buf *out);
void kv_service_learn_quotas(struct kv_service *service, struct bytes uses, uint32_t silent);
/* Appends what clients ask of this replica and what its shards hold, as metrics. One thread; needs options.clock. */
void kv_service_tell_metrics(struct kv_service *service, struct buf *out);
/* After the node and the server have stopped. */
void kv_service_destroy(struct kv_service *service);
/* Call it before the workers are destroyed. NULL is fine. */
void kv_service_stop(struct kv_service *service);

#endif
