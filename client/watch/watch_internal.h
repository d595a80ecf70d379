/* What the files of watching share: watch.c (what the program calls), watch_parts.c (what the servers say),
 * watch_groups.c (the streams to them), watch_token.c.
 *
 * A watch has a part for each shard that may have its keys. A part is asked for at the leader of a group:
 *
 *   WAITING --timer: watch__place--> AT A GROUP --begun--> told ... --its stream ends, the shard has left--> WAITING
 *
 * and goes on behind `after`, wherever that is: changes of a shard are numbered, and the numbers go with the shard.
 * When a group hands a shard over it tells all of it first, and who has it next; so that one is asked first (`home`),
 * before the one that the config names.
 *
 * The parts of range shards come and go: watch_plan.c chooses them, and watch_ranges.c follows keys between them.
 *
 * Locking. room->mutex guards everything here; client->mutex may be taken inside it. Streams are opened, sent on and
 * cancelled under it. `ready` is called without. */
#ifndef CLIENT_WATCH_INTERNAL_H
#define CLIENT_WATCH_INTERNAL_H

#include "client/client_internal.h"
#include "client/watch/watch_journal.h"
#include "client/watch/watch_memory.h"
#include "client/watch/watch_spans.h"
#include "proto/ranges/change_marker.h"
#include "proto/ranges/watch_scope.h"

#include <sys/queue.h>

enum { WATCH_SLOT_BITS = 24 }; /* of a part's ID; the others are watch_room.next_use */

struct watch_part;

/* The position of a part whose history is gone. It is ahead of every shard, so a server of any
 * version answers with `lost`. */
#define WATCH_POSITION_LOST (UINT64_C(1) << 62)

/* A queued update of skv_watch.delivered. The span's bounds are the entry's key and value. */
struct span_update {
    uint32_t shard;
    bool is_cancelled;
    uint64_t after;
    uint64_t reached; /* the position of the entry's part before the update */
};

/* A change, or the news that some are lost, until the program has taken the next one. */
struct taken_change {
    struct taken_change *next;
    struct watch_part *part;
    enum skv_change_kind kind;
    bool is_update; /* never true of the first entry while the mutex is free */
    uint64_t number;
    union {
        struct {
            uint64_t time_ms, ttl_ms;
            uint64_t txn; /* as msg_key_change.txn */
        };
        struct span_update update;
    };
    uint32_t locked_ms;
    uint64_t group; /* that sent it */
    struct entry_stamp stamp;
    size_t key_size;
    size_t value_size;
    uint8_t bytes[]; /* key, value */
};

/* After its change `number`, a hash shard has no changes in the ordered prefixes up to a map version. */
struct prefix_notice {
    uint64_t version;
    uint64_t number;
    uint64_t cleared; /* the version of an earlier notice whose number was reached */
};

/* Map versions of the newest ordered prefixes that the watch reaches. */
struct watch_prefixes {
    uint64_t announced; /* by any hash shard */
    uint64_t adopted;   /* it and all earlier ones have spans */
};

struct watch_part {
    struct skv_watch *watch;
    uint32_t shard;
    bool active;                     /* it has a slot, and is in a list */
    uint32_t slot;                   /* in room->parts */
    uint64_t id;                     /* on its group's stream; 0: it was not asked there yet */
    struct watched_group *group;     /* NULL: waiting */
    struct watch_part *next, **link; /* of its group, or of room->waiting */
    uint64_t retry_ns;               /* waiting: until then; UINT64_MAX: while it is held */
    uint32_t failures;               /* since it was told anything */
    bool placed;                     /* `after` is known */
    /* by its group's clock, when it was placed: what was acknowledged by then is not behind. 0: unsaid */
    uint64_t asked_ms;
    bool prepared;   /* as msg_watch_keys_response.prepared, when the part was placed */
    bool begun;      /* at this group */
    uint64_t after;  /* everything up to it was received, */
    uint64_t given;  /* and the program has everything up to this one */
    uint32_t queued; /* changes that the program has not taken yet, */
    uint64_t bytes;  /* and their bytes */
    bool held;       /* there are too many: it waits until the program has taken half */
    uint32_t refused_bytes; /* it is held because a change of this size got no memory */
    uint32_t awaited_bytes; /* reserved for that change since the part resumed */
    /* the group that knows what comes behind `after`; 0: the one that the config names */
    uint64_t home;
    uint64_t replacements; /* router_identity's, when the part was last placed */
    uint64_t disconnected_ns; /* since when it has been looking for a leader; 0: it is not */
    bool in_outage;           /* for at least SKV_WATCH_OUTAGE_MS */
    struct prefix_notice notice;
    uint32_t awaited_shard; /* of a journal's inactive part: the other side of its next marker */
    uint64_t awaited_number;
};

struct skv_watch {
    struct watch_room *room;
    struct skv_watch *next_ready; /* of those whose `ready` is to be called */
    bool is_listed;               /* among those */
    uint32_t outage_count;        /* parts that are in an outage */
    uint64_t outage_since_ns;
    enum watch_what what;
    enum watch_filter filter;
    struct buf name;
    bool is_journal;                  /* watch_journal.h; it has no spans */
    bool is_opening;                  /* some keys have not had a position yet */
    uint32_t hash_count;              /* the cluster's hash shards */
    ARRAY(struct watch_part *) parts; /* by ascending shard */
    uint32_t unplaced;                /* parts, other than those that read spans */
    struct watch_spans received;
    struct watch_spans delivered;
    struct watch_prefixes prefixes;
    uint64_t replacements; /* router_identity's, for the spans */
    uint64_t map_view;     /* that redacted the bounds of the spans; usually 0 */
    LIST_ENTRY(skv_watch) planned_link;
    uint64_t plan_ns; /* 0: it is not in room->planned */
    uint32_t plan_attempts;
    uint64_t last_group;   /* that began a part, and so may have a newer map */
    uint64_t stale_map_ns; /* since when it has needed a newer map; 0: it does not */
    bool in_map_outage;
    struct taken_change *first;
    struct taken_change **end;
    uint64_t bytes_max;
    uint64_t bytes; /* of all parts */
    watch_reserve_fn reserve; /* or NULL */
    uint64_t reserved_bytes;
    uint64_t awaited_bytes; /* of all parts */
    uint32_t paused_count;  /* parts with refused_bytes */
    uint32_t resume_turn;
    void (*ready)(void *context);
    void *ready_context;
    bool found_nothing;
    bool reports_opening;
    uint32_t calling; /* `ready` runs */
    pthread_cond_t changed;
    int refusal; /* what a server had against it last; 0: nothing */
    bool denied; /* final: no part is placed again */
    char refusal_text[SKV_ERROR_TEXT_BYTES];
    struct taken_change *given;
    struct skv_change change;
    struct buf token;
};

/* A group that is, or was, asked. It stays until the client closes. */
struct watched_group {
    struct watched_group *next;
    struct watch_room *room;
    uint64_t id;
    uint64_t instance_id; /* 0: not known */
    char *addresses;
    char leader[ADDRESS_BYTES_MAX]; /* as another replica said; "": not known */
    uint32_t turn;                  /* whose it is without that */
    uint32_t failures;              /* streams that gave nothing, in a row */
    uint64_t retry_ns;              /* no stream is opened before */
    struct rpc_channel *channel;
    struct rpc_stream *stream; /* NULL: none */
    bool ending;               /* it was cancelled, or is of no use any more */
    uint64_t heard_ns; /* when it last said something, or was asked whether it is still there */
    bool asked;        /* the latter */
    uint32_t silences; /* streams ended for silence since a question was last answered in time */
    uint64_t reported; /* a digest of what watch_report_progress last sent on this stream; 0: nothing */
    struct watch_part *parts;
};

struct watch_room {
    struct skv_client *client;
    pthread_mutex_t mutex;
    pthread_cond_t idle;
    struct rpc_timer *timer;
    uint64_t timer_ns;
    uint64_t outage_check_ns; /* 0: no check is due */
    struct watched_group *groups;
    struct watch_part *waiting;
    LIST_HEAD(, skv_watch) planned;
    ARRAY(struct watch_part *) parts; /* by slot; NULL: free */
    uint32_t part_count;
    uint32_t free_from;    /* no slot below is free */
    uint64_t next_use;     /* in ids, so that none comes twice */
    uint32_t open_streams; /* until their last callback has done its work */
    bool closing;
};

static inline struct watch_scope watch__scope(const struct skv_watch *watch)
{
    return (struct watch_scope){watch->what, buf_view(&watch->name)};
}

/* Such a part is placed while it has spans. */
static inline bool watch__reads_spans(const struct watch_part *part)
{
    return part->shard >= part->watch->hash_count && !part->watch->is_journal;
}

/* ---- watch.c ---- */
/* What must be done without the mutex. */
void watch__unlock(struct watch_room *room, struct skv_watch *ready, bool pump);

/* ---- watch_parts.c: with the mutex ---- */
/* Starts or restarts it: after `after` if it is placed, else from now on. */
void watch__part_start(struct watch_part *part);
void watch__part_stop(struct watch_part *part, struct skv_watch **ready);
/* Appends a copy to the watch's queue, and moves the part to its number. */
struct taken_change *watch__enqueue(struct watch_part *part, const struct msg_key_change *told);
struct taken_change *watch__dequeue(struct skv_watch *watch); /* gives */
void watch__report_loss(struct watch_part *part, uint64_t number, struct skv_watch **ready);
/* Ends the whole watch, so that other shards do not continue as if nothing were missing. */
void watch__deny(struct skv_watch *watch, const char *reason, struct skv_watch **ready);
void watch__part_join(struct watch_part *part, struct watched_group *group);
/* Off its group; to be asked for again then. */
void watch__part_wait(struct watch_room *room, struct watch_part *part, uint64_t retry_ns);
/* A message of the group's. *ready: watches to be woken. True: the stream is of no use any more. */
bool watch__take(struct watched_group *group, const struct msg_watch_keys_response *message,
                 struct skv_watch **ready);
/* Wakes skv_watch_next, and adds the watch to *ready if its callback is due. */
void watch__wake(struct skv_watch *watch, struct skv_watch **ready);

/* ---- watch_plan.c: with the mutex, once the watch has started ---- */
struct watch_part *watch__find_part(const struct skv_watch *watch, uint32_t shard); /* or NULL */
struct watch_part *watch__part_of(struct skv_watch *watch,
                                  uint32_t shard); /* a new one is inactive */
size_t watch__hash_part_count(const struct skv_watch *watch);
bool watch__has_hashed_keys(const struct skv_watch *watch, const struct watch_spans *spans);
void watch__add_hash_parts(struct skv_watch *watch);
void watch__free_parts(struct skv_watch *watch); /* and the spans */
/* For a watch without spans: from now on. `is_lost`: it reports a loss first. */
void watch__choose_shards(struct skv_watch *watch, const struct shard_map *map, bool is_lost);
void watch__start(struct skv_watch *watch, const struct shard_map *map);
void watch__note_prefixes(struct watch_part *part, const struct msg_watch_keys_response *message);
/* The hash shards have no more changes in the ordered prefixes up to this map version. */
uint64_t watch__cleared_prefixes(const struct skv_watch *watch);
bool watch__lacks_shards(const struct skv_watch *watch);
void watch__check_opened(struct skv_watch *watch, struct skv_watch **ready);
void watch__plan_soon(struct skv_watch *watch);
void watch__cancel_plan(struct skv_watch *watch);
/* Call it whenever the timer fires. It may free inactive parts. */
void watch__run_plans(struct watch_room *room, uint64_t now_ns, struct skv_watch **ready);

/* ---- watch_ranges.c: with the mutex ---- */
/* `group_id` is asked first, unless it is 0. Call watch__apply_updates afterwards. */
void watch__assign(struct skv_watch *watch, struct watch_span span, uint64_t group_id,
                   struct skv_watch **ready);
void watch__apply_updates(struct skv_watch *watch); /* those at the head of the queue */
/* Whether the change belongs to one of the part's spans. */
bool watch__has_change(const struct watch_part *part, const struct msg_key_change *change);
void watch__follow_marker(struct watch_part *part, uint64_t number,
                          const struct change_marker *marker, struct skv_watch **ready);
void watch__range_begun(struct watch_part *part, const struct msg_watch_keys_response *message,
                        struct skv_watch **ready);
uint64_t watch__delivered_position(const struct skv_watch *watch, const struct watch_span *span);

/* ---- watch_journal.c: with the mutex ---- */
void watch__grow_journal(struct skv_watch *watch, uint32_t shard_count);
/* False: the part has stopped before the marker, until watch__resume_journal starts it. */
bool watch__journal_passes(struct watch_part *part, const struct change_marker *marker,
                           struct skv_watch **ready);
bool watch__resume_journal(struct skv_watch *watch); /* true: a part still waits */

/* ---- watch_memory.c: with the mutex, once the parts are open ---- */
bool watch__reserve(struct skv_watch *watch, uint64_t more) MUST_USE;
/* False: the caller must discard the change, and hold the part back. */
bool watch__admit_change(struct watch_part *part, const struct msg_key_change *change) MUST_USE;
void watch__stop_awaiting(struct watch_part *part);

/* ---- watch_outage.c: with the mutex ---- */
/* Keeps the earlier time if the part is already disconnected. */
void watch__disconnected(struct watch_part *part, uint64_t since_ns);
void watch__connected(struct watch_part *part, struct skv_watch **ready);
/* A map that stays too old to find some keys is an outage too. */
void watch__note_stale_map(struct skv_watch *watch, bool is_stale, struct skv_watch **ready);
/* Call it whenever the timer fires. */
void watch__check_outages(struct watch_room *room, uint64_t now_ns, struct skv_watch **ready);

/* ---- watch_groups.c: with the mutex ---- */
/* Asks for it at whoever should have the shard, or lets it wait. */
void watch__place(struct watch_room *room, struct watch_part *part);
void watch__send(struct watched_group *group, struct watch_part *part, bool cancel);
/* Ends the streams that nobody needs. */
void watch__rest(struct watch_room *room);
void watch__set_timer(struct watch_room *room, uint64_t wake_ns);
void watch__timer_fired(void *context);
uint64_t watch__backoff_ns(uint32_t failures);

/* ---- watch_token.c ---- */
/* Replaces *out. */
void watch__token_encode(const struct skv_watch *watch, struct router_identity cluster,
                         struct buf *out);
/* Gives an empty watch its parts and spans. ERR_WRONG_CLUSTER: the positions are from another history.
 * ERR_INVALID: it is not a token of a watch of these keys. After an error, the watch is empty. */
int watch__token_decode(struct skv_watch *watch, struct router_identity cluster,
                        struct bytes token) MUST_USE;

#endif
