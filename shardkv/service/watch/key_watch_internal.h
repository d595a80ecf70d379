/* What the hub's files share. Nothing else includes it.
 *
 * watch_stream.c   on the rpc's threads: makes events of what clients do
 * key_watch.c      the job: takes the events, and is the only one who touches anything but the inbox
 * watch_begin.c    its first part: watches that are asked for
 * watch_tell.c     its second part: what they are told */
#ifndef SHARDKV_SERVICE_KEY_WATCH_INTERNAL_H
#define SHARDKV_SERVICE_KEY_WATCH_INTERNAL_H

#include "base/limits/fair_queue.h"
#include "proto/ranges/map_view.h"
#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/watch/change_log.h"
#include "shardkv/service/limits/charges.h"
#include "shardkv/service/watch/journal_readers.h"
#include "shardkv/service/watch/key_watch.h"
#include "shardkv/service/watch/watch_index.h"

#include <pthread.h>
#include <stdatomic.h>

/* One client's stream. */
struct watcher {
    struct watcher *next, **link;    /* of all, once something of it has come */
    struct rpc_stream *stream;       /* a reference */
    const struct rpc_caller *caller; /* the stream's */
    struct map_view view;            /* the caller's, while it has watches */
    atomic_uint waiting; /* requests in the inbox; over REQUESTS_MAX the stream is not read */
    struct watch *watches;
    struct charge slots, names, memory; /* of `watches` */
    bool full;     /* it takes nothing just now; `writable` follows */
    bool finished; /* the client asks for nothing more */
    bool ended;    /* it is told nothing more */
    bool asks;     /* how far it was told; then it is in this list: */
    struct watcher *next_asking;
    bool lacks_positions; /* also of shards that have not changed since the last report */
    /* While changes are being told: */
    struct buf out;
    /* So many changes of this piece (key_watch.piece_number) were sent, or are of no interest to it */
    uint32_t out_to;
    uint64_t out_piece;
    struct watcher *due; /* of those for whom something is in `out`, or in `ids` */
    bool is_due;
    uint64_t *ids; /* its watches that the present change is for */
    uint32_t id_count;
    uint32_t id_capacity;
    struct watcher *found; /* of those the present change is for */
    bool wants_value;      /* one of `ids` does */

    /* The last change that was authorized for a filtered watch: */
    bool may_read;
    uint32_t checked_shard;
    uint64_t checked_number;
};

enum watch_event_kind { WATCH_REQUEST, WATCH_WRITABLE, WATCH_FINISHED, WATCH_CLOSED };
struct watch_event {
    struct fair_item item;
    struct charge memory;
    bool pauses; /* it exceeds the account's memory, so the stream is not read until it is taken */
    enum watch_event_kind kind;
    struct watcher *watcher;
    struct msg_watch_keys_request request; /* `name` points behind the event */
};

/* The last change of a shard that is before `at`. */
struct shard_told {
    bool known;
    bool unreported; /* since positions were told last */
    uint64_t number;
};

struct key_watch {
    struct key_watch_options options;
    const struct rpc_guard *guard; /* of options.auth, or NULL */
    struct change_log *changes;
    struct journal_readers journals;
    atomic_bool woken;
    atomic_bool watched; /* there are watches */
    atomic_bool proposing;
    /* With nobody watching it is woken to end the keeping, no earlier than this log time. */
    _Atomic uint64_t quiet_until_ms;
    _Atomic uint64_t keep_requests; /* kv_machine_keep_requests when the job last ran */

    pthread_mutex_t mutex; /* guards what follows, up to the next comment */
    struct fair_queue inbox;
    bool scheduled;
    bool reading;     /* node_read is under way for `reads`, */
    uint64_t read_ms; /* since then; unix time, 0: there is no clock */
    bool read_ended;  /* with this: */
    int read_error;

    /* the job's */
    struct watcher *watchers;
    uint32_t rules; /* the guard's, by which all watches were let in */
    uint32_t watch_count;
    struct budget slots, names;
    size_t out_bytes; /* in `out` of all watchers */
    struct watch *asked;  /* waiting for the next read */
    struct watch *reads;  /* waiting for the one that is under way */
    struct watch *behind; /* WATCH_BEHIND */
    struct watch_index index;
    struct hash_table ids;
    uint64_t at; /* place in the log: what is before it was told to those in the index */
    struct shard_told *told; /* [SHARD_COUNT_MAX] */
    struct watcher *asking;
    struct watcher *due;
    struct watcher *found;
    struct change_piece piece;
    uint64_t piece_number;
    uint64_t log_begun_ms; /* unix time less log time, modulo 2^64: when that was 0 */
    uint64_t told_bytes;   /* change_log_bytes and log time when positions were told last */
    uint64_t told_ms;
    uint64_t told_pause_ms;
    uint32_t announced_prefixes; /* how many ordered prefixes all live watches know of */
};

/* ---- key_watch.c ---- */
/* Unix time; 0: there is no clock. */
uint64_t watch__now_ms(const struct key_watch *hub);
void watch__list_add(struct watch **list, struct watch *watch);
void watch__list_remove(struct watch *watch);
/* Charges a new watch until watch__end. ERR_BUSY with `text`: it exceeds a limit, and must end. */
int watch__charge(struct watch *watch, char text[TEXT_BYTES_MAX]);
/* Takes it off every list and frees it. */
void watch__end(struct key_watch *hub, struct watch *watch);
/* A response about one watch. A stream that does not even take that is ended. */
void watch__answer(struct key_watch *hub, const struct watch *watch, int error, const char *text,
                   struct msg_watch_keys_response *response);
/* Ends it with what the client needs to go on elsewhere; `table`: as of now. */
void watch__refuse(struct key_watch *hub, struct watch *watch, const struct kv_table *table,
                   int error, const char *text);

/* ---- watch_begin.c ---- */
void watch__ask(struct key_watch *hub, struct watcher *watcher,
                const struct msg_watch_keys_request *request);
void watch__begin_asked(struct key_watch *hub);
/* Ends those whose client may not read such keys any more, if somebody has changed the rules. */
void watch__judge_again(struct key_watch *hub);
/* Ends the keeping when nobody has watched for long. */
void watch__end_keeping(struct key_watch *hub);

/* ---- watch_redaction.c ---- */
/* Reads the caller's view. The watches whose bounds depend on it report a loss if it has changed. */
void watch__refresh_view(struct key_watch *hub, struct watcher *watcher);
/* Sets `map_view`. */
void watch__adopt_view(struct watch *watch, const struct shard_map *map);
/* The result may be empty, and borrows from all arguments. */
struct key_interval watch__redact_keys(const struct watch *watch, const struct shard_map *map,
                                       struct key_interval keys, struct buf *storage);
/* The marker then borrows from the empty `storage`. False: none of its keys remain. */
bool watch__redact_marker(const struct key_watch *hub, const struct watch *watch,
                          struct kept_change *change, struct buf *storage);

/* ---- watch_filter.c: for a change of a watched key ---- */
bool watch__passes(const struct key_watch *hub, const struct watch *watch,
                   const struct kept_change *change);
bool watch__wants_value(const struct watch *watch, const struct kept_change *change);

/* ---- watch_ranges.c ---- */
bool watch__wants_marker(const struct watch *watch, const struct kept_change *change);
/* A new watch waits for the prefix that is being added, because the controllers may have found no watchers. */
bool watch__is_fenced(const struct watch *watch, const struct shard_map *map);
/* Completes a response whose `after` is set. The response borrows from `storage`, and from `map`, which
 * applies at `newest`. */
void watch__describe_shard(struct watch *watch, const struct shard_map *map, uint64_t newest,
                           struct msg_watch_keys_response *response, struct buf *storage);
/* The watch has become live, and may have missed an announcement. */
void watch__note_live(struct key_watch *hub, const struct watch *watch,
                      const struct kv_table *table);
/* To the live watches, which have every change from before `table`. */
void watch__announce_prefixes(struct key_watch *hub, const struct kv_table *table);
/* True: it has ended the watch, whose client would miss the ordered keys of `map`. */
bool watch__refuse_hash_only(struct key_watch *hub, struct watch *watch,
                             const struct kv_table *table, const struct shard_map *map);

/* ---- watch_tell.c ---- */
/* Where the shard's changes stand at `at`; `newest`: its version just now. */
void watch__know_shard(struct key_watch *hub, uint32_t shard, uint64_t newest);
/* True: there is more to do. */
bool watch__tell(struct key_watch *hub);
/* To those who have asked how far they were told. */
void watch__answer_asking(struct key_watch *hub);

#endif
