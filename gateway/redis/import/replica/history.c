/* A Redis without persistence restarts empty, and then empties its replicas and theirs. The target has
 * the only copy of the data from then on. A snapshot may therefore replace the target's data only if it
 * is known to descend from the same replication history. */
#include "gateway/redis/import/replica/follower.h"

#include <xxhash.h>

enum { UPTIME_ERROR_MS = 2000 };

struct stream_progress follower_find_stream(const struct follower *follower,
                                            const struct source *source)
{
    const struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    struct stream_progress found = {.slots_hash =
                                        XXH3_64bits(source->slots, sizeof(source->slots))};
    for (size_t i = 0; i < checkpoint->streams.count; i++) {
        if (checkpoint->streams.items[i].slots_hash == found.slots_hash) {
            found = checkpoint->streams.items[i];
        }
    }
    if (found.has_stale_keys || !follower_is_recent(follower, found.current_at_ms)) {
        found.has_stale_keys = false;
        found.position.offset = STREAM_OFFSET_NONE;
    }
    return found;
}

static bool has_restarted(const struct upstream *upstream, const struct stream_progress *old)
{
    return (old->run_hash == 0 || upstream->status.run_hash != old->run_hash) &&
           upstream->status.started_ms + UPTIME_ERROR_MS > old->current_at_ms;
}

static bool descends_from(const struct upstream *upstream, const struct stream_progress *old)
{
    const struct source_status *status = &upstream->status;
    if (strcmp(old->position.id, upstream->start.position.id) == 0) {
        return true;
    }
    if (strcmp(old->position.id, status->previous.id) == 0) {
        /* A failover may lose the last writes, but a restart may have loaded a very old file. */
        return status->previous.offset >= old->position.offset || !has_restarted(upstream, old);
    }
    /* A primary forgets its history after an hour without replicas. A replica that was emptied and
     * then promoted has a previous history instead. */
    return status->is_primary && status->previous.id[0] == '\0' && old->run_hash != 0 &&
           status->run_hash == old->run_hash;
}

static bool is_new_node(const struct upstream *upstream)
{
    const struct import_checkpoint *checkpoint = &upstream->follower->writer.checkpoint;
    for (size_t i = 0; i < checkpoint->streams.count; i++) {
        if (descends_from(upstream, &checkpoint->streams.items[i])) {
            return false;
        }
    }
    return true;
}

/* Returns the source that should have the stream's data but may not, or NULL. After a resharding, a
 * stream may also end because its node has given all slots away. */
static const struct upstream *find_loser(const struct follower *follower,
                                         const struct stream_progress *old)
{
    const struct upstream *loser = NULL;
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        const struct upstream *upstream = &follower->upstreams.items[i];
        bool is_successor =
            follower_find_stream(follower, upstream->source).slots_hash == old->slots_hash;
        if (descends_from(upstream, old) || (is_successor && !upstream->start.has_snapshot)) {
            return NULL;
        }
        if (is_successor || (has_restarted(upstream, old) && is_new_node(upstream))) {
            loser = upstream;
        }
    }
    return loser;
}

void follower_check_histories(const struct follower *follower)
{
    const struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    for (size_t i = 0; i < checkpoint->streams.count; i++) {
        const struct stream_progress *old = &checkpoint->streams.items[i];
        const struct upstream *loser =
            old->position.id[0] != '\0' ? find_loser(follower, old) : NULL;
        if (loser != NULL) {
            follower->import->is_hopeless = true;
            remote_throw(
                "source %s %s and may have lost data, so the target keeps its copy; to "
                "overwrite that, use --replace",
                loser->source->endpoint.address,
                has_restarted(loser, old)
                    ? "has restarted"
                    : "has another replication history, as after a restart of its primary,");
        }
    }
}
