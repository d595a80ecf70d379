/* A watch of whole shards, for the journal of `backup --follow`.
 *
 * It reads every shard, spares included, and returns every numbered change in the shard's order.
 * That includes markers, whose kind is KEY_MARKER (proto/ranges/change_marker.h). A MARKER_IN comes
 * after its MARKER_OUT, and a MARKER_PREFIX after all changes of its keys in hash shards. A shard
 * that is created after the watch has opened is read from position 0.
 *
 * Thread: any. */
#ifndef CLIENT_WATCH_JOURNAL_H
#define CLIENT_WATCH_JOURNAL_H

#include "client/watch/watch_memory.h"
#include "proto/messages/messages.h"

/* The position of a watch in one shard, as its token has it. */
struct watch_place {
    uint64_t after; /* the last change that the watch has returned */
    uint64_t group; /* that sent it; 0: none */
};

/* As skv_watch_open, for all keys. `reserve` may be NULL.
 * A token must be from watch_token_of. It may lack newer shards. */
int watch_open_journal(struct skv_client *client, const struct skv_watch_options *given,
                       watch_reserve_fn reserve, uint32_t timeout_ms, struct skv_watch **out,
                       char *why, size_t why_size);
/* gives the position of each of the *count shards that the watch reads. The count only grows. After
 * opening without a token, it includes every shard that any of the leaders knew. */
struct watch_place *watch_journal_places(struct skv_watch *watch, uint32_t *count);
/* Replaces *out by the token of a watch of all keys at these positions. */
void watch_token_of(const struct watch_place *places, uint32_t shard_count, struct buf *out);

/* Sends the positions to the leaders, if they have changed. Large transactions then wait while this
 * watch lags. Call it about ten times a second, and for only one watch of a client. `reader_id`: see
 * WatchKeysRequest. */
void watch_report_progress(struct skv_watch *watch, uint64_t reader_id);
/* No write that was acknowledged by this Unix time comes after the positions at which the watch
 * began. It is the time of the group whose clock is furthest behind. 0: a server did not report it. */
uint64_t watch_begun_ms(struct skv_watch *watch);
/* Whether a transaction was prepared in some shard when the watch began. If so, it may be an
 * exception to the above. */
bool watch_begun_with_prepared(struct skv_watch *watch);

/* What struct skv_change omits. */
struct change_origin {
    uint32_t shard;
    uint64_t group; /* that sent the change */
    /* These are as in struct msg_key_change. */
    uint64_t txn;
    uint32_t locked_ms;
    struct entry_stamp stamp;
};
/* Of the last change that the watch has returned, which may be one that reports a loss. */
struct change_origin watch_last_origin(const struct skv_watch *watch);

#endif
