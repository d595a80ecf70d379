/* Tells clients of changes of keys: Kv.Watch (proto/shardkv.proto has the contract with them).
 *
 *     apply thread --changes--> change_log.h --wake--.
 *     rpc threads  --events---> inbox ---------wake--+--> one job at a time: key_watch.c --> streams
 *
 * Who does not watch costs the apply thread nothing, and who does only a copy of each change: finding out whom it
 * concerns, and sending, is the job's. Only committed entries are applied, so nothing is told that could be taken back.
 *
 * Memory. A client that reads slowly costs its stream's send queue; behind that it costs a number a watch, and is told
 * what the log has kept when it reads on, or that something is lost. WATCHES_MAX and WATCH_NAMES_BYTES_MAX are budgets
 * (base/limits/budget.h), and watches are also charged to the client memory. One that does not fit is refused at once. */
#ifndef SHARDKV_SERVICE_KEY_WATCH_H
#define SHARDKV_SERVICE_KEY_WATCH_H

#include "base/clock.h"
#include "base/threads/worker.h"
#include "proto/messages/messages.h"
#include "raft/runtime/node.h"
#include "base/rpc/rpc.h"
#include "shardkv/machine/kv_machine.h"

#define WATCH_NAMES_BYTES_MAX (64ull * 1024 * 1024)
/* Changes are kept for so long after the last watcher has gone; log time. */
#define WATCH_KEEP_MS (10ull * 60 * 1000)

struct auth; /* server/auth/auth.h */
struct key_watch;

struct key_watch_options {
    uint64_t cluster_id;
    struct node *node;
    struct kv_machine *machine;
    struct worker *worker;     /* has the job */
    const struct clock *clock; /* for the time of changes; NULL: nobody is told one */
    struct auth *auth;         /* NULL: everybody may watch everything */
    uint32_t watches_max;      /* 0: WATCHES_MAX */
    /* The header of an answer with this error, and where the shard is served if not here; `text` may be NULL. */
    void (*fill_header)(void *context, uint32_t shard, int error, const char *text,
                        struct msg_response_header *header);
    void *context;
};

struct key_watch *key_watch_create(const struct key_watch_options *options); /* gives */
/* Nobody wakes it any more, and every stream has closed. */
void key_watch_destroy(struct key_watch *hub);
struct rpc_stream_events key_watch_events(void); /* the context is the hub */
/* This replica leads, or does not lead any more. Any thread. */
void key_watch_wake(struct key_watch *hub);
/* Changes were kept, or a shard has come or gone. Costs next to nothing when nobody watches. Any thread. */
void key_watch_keys_changed(struct key_watch *hub);
/* Whether large transactions have to wait for a journal (journal_readers.h). Any thread. */
bool key_watch_journal_lags(struct key_watch *hub);

#endif
