/* A watch of whole shards, for the journal of `backup --follow`.
 *
 * It reads every shard, spares included, and returns every numbered change in the shard's order.
 * That includes markers, whose kind is KEY_MARKER (proto/ranges/change_marker.h). A MARKER_IN comes
 * after its MARKER_OUT, and a MARKER_PREFIX after all changes of its keys in hash shards. A shard
 * that is created after the watch has opened is read from position 0.
 *
 * The functions of watch_places.c apply to it. Thread: any. */
#ifndef CLIENT_WATCH_JOURNAL_H
#define CLIENT_WATCH_JOURNAL_H

#include "client/watch/watch_memory.h"

struct watch_place;

/* As skv_watch_open, for all keys. `reserve` may be NULL.
 * A token must be from watch_token_of. It may lack newer shards. */
int watch_open_journal(struct skv_client *client, const struct skv_watch_options *given,
                       watch_reserve_fn reserve, uint32_t timeout_ms, struct skv_watch **out,
                       char *why, size_t why_size);
/* gives the position of each of the *count shards that the watch reads. The count only grows. After
 * opening without a token, it includes every shard that any of the leaders knew. */
struct watch_place *watch_journal_places(struct skv_watch *watch, uint32_t *count);

#endif
