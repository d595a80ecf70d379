/* Where a watch of all keys stands, shard by shard: for those who write every change down (shardctl/backup/follow.c).
 * See watch_journal.h. Thread: any, without the mutex. */
#include "client/watch/watch_internal.h"
#include "client/watch/watch_journal.h"

#include "base/assert.h"
#include "base/codec.h"
#include <stdlib.h>

struct watch_place *watch_journal_places(struct skv_watch *watch, uint32_t *count)
{
    ASSERT(watch->is_journal);
    pthread_mutex_lock(&watch->room->mutex);
    *count = (uint32_t)watch->parts.count;
    struct watch_place *places = mem_calloc(*count, sizeof(*places));
    for (uint32_t i = 0; i < *count; i++) {
        const struct watch_part *part = watch->parts.items[i];
        places[i] = (struct watch_place){.after = part->given, .group = part->home};
    }
    pthread_mutex_unlock(&watch->room->mutex);
    return places;
}

static void report_to(const struct skv_watch *watch, struct watched_group *group,
                      uint64_t reader_id)
{
    struct buf progress = {0};
    struct buf bytes = {0};
    uint64_t digest = reader_id;
    for (uint32_t i = 0; i < watch->parts.count; i++) {
        const struct watch_part *part = watch->parts.items[i];
        if (part->home == group->id) {
            put_varint(&progress, part->shard);
            put_varint(&progress, part->given);
            digest += part->given + ((uint64_t)(part->shard + 1) << 40);
        }
    }
    if (progress.size > 0 && digest != group->reported) {
        const struct msg_watch_keys_request request = {.cluster_id = watch->room->client->cluster_id,
                                                       .positions = true,
                                                       .progress = buf_view(&progress),
                                                       .reader_id = reader_id};
        msg_watch_keys_request_encode(&request, &bytes);
        group->reported = rpc_stream_send(group->stream, &bytes) == 0 ? digest : 0;
    }
    buf_deinit(&bytes);
    buf_deinit(&progress);
}

void watch_report_progress(struct skv_watch *watch, uint64_t reader_id)
{
    pthread_mutex_lock(&watch->room->mutex);
    for (struct watched_group *group = watch->room->groups; group != NULL; group = group->next) {
        if (group->stream != NULL && !group->ending) {
            report_to(watch, group, reader_id);
        }
    }
    pthread_mutex_unlock(&watch->room->mutex);
}

uint64_t watch_begun_ms(struct skv_watch *watch)
{
    uint64_t begun_ms = UINT64_MAX;
    pthread_mutex_lock(&watch->room->mutex);
    for (uint32_t i = 0; i < watch->parts.count; i++) {
        uint64_t asked_ms = watch->parts.items[i]->asked_ms;
        bool is_newer_shard = asked_ms == 0 && i >= watch->hash_count;
        begun_ms = asked_ms < begun_ms && !is_newer_shard ? asked_ms : begun_ms;
    }
    pthread_mutex_unlock(&watch->room->mutex);
    return begun_ms;
}

bool watch_begun_with_prepared(struct skv_watch *watch)
{
    bool found = false;
    pthread_mutex_lock(&watch->room->mutex);
    for (uint32_t i = 0; i < watch->parts.count && !found; i++) {
        found = watch->parts.items[i]->prepared;
    }
    pthread_mutex_unlock(&watch->room->mutex);
    return found;
}

struct change_origin watch_last_origin(const struct skv_watch *watch)
{
    const struct taken_change *given = watch->given;
    ASSERT(given != NULL);
    return (struct change_origin){.shard = given->part->shard,
                                  .group = given->group,
                                  .txn = given->txn,
                                  .locked_ms = given->locked_ms,
                                  .stamp = given->stamp};
}

void watch_token_of(const struct watch_place *places, uint32_t shard_count, struct buf *out)
{
    struct skv_watch watch = {.what = WATCH_PREFIX, .hash_count = shard_count};
    for (uint32_t i = 0; i < shard_count; i++) {
        struct watch_part *part = watch__part_of(&watch, i);
        part->given = places[i].after;
        part->home = places[i].group;
    }
    watch__token_encode(&watch, (struct router_identity){0}, out);
    watch__free_parts(&watch);
}
