/* Where a watch of all keys stands, shard by shard: for those who write every change down (shardctl/backup/follow.c).
 * See watch_internal.h. Thread: any, without the mutex. */
#include "client/watch/watch_internal.h"

#include "base/assert.h"
#include <stdlib.h>

void watch_places(struct skv_watch *watch, struct watch_place *out)
{
    ASSERT_CMP(watch->part_count, ==, watch->shard_count);
    pthread_mutex_lock(&watch->room->mutex);
    for (uint32_t i = 0; i < watch->part_count; i++) {
        out[i] =
            (struct watch_place){.after = watch->parts[i].given, .group = watch->parts[i].home};
    }
    pthread_mutex_unlock(&watch->room->mutex);
}

uint64_t watch_begun_ms(struct skv_watch *watch)
{
    uint64_t begun_ms = UINT64_MAX;
    pthread_mutex_lock(&watch->room->mutex);
    for (uint32_t i = 0; i < watch->part_count; i++) {
        uint64_t asked_ms = watch->parts[i].asked_ms;
        begun_ms = asked_ms < begun_ms ? asked_ms : begun_ms;
    }
    pthread_mutex_unlock(&watch->room->mutex);
    return begun_ms;
}

bool watch_begun_with_prepared(struct skv_watch *watch)
{
    bool found = false;
    pthread_mutex_lock(&watch->room->mutex);
    for (uint32_t i = 0; i < watch->part_count && !found; i++) {
        found = watch->parts[i].prepared;
    }
    pthread_mutex_unlock(&watch->room->mutex);
    return found;
}

const struct taken_change *watch_given(const struct skv_watch *watch)
{
    ASSERT(watch->given != NULL);
    return watch->given;
}

void watch_token_of(const struct watch_place *places, uint32_t shard_count, struct buf *out)
{
    struct watch_part *parts = mem_calloc(shard_count, sizeof(*parts));
    for (uint32_t i = 0; i < shard_count; i++) {
        parts[i] = (struct watch_part){.given = places[i].after, .home = places[i].group};
    }
    const struct skv_watch watch = {.what = WATCH_PREFIX,
                                    .shard_count = shard_count,
                                    .part_count = shard_count,
                                    .parts = parts};
    watch__token_encode(&watch, (struct router_identity){0}, out);
    free(parts);
}
