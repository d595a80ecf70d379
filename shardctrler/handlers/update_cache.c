#include "shardctrler/handlers/update_cache.h"

#include "proto/ranges/route_update.h"
#include "shardctrler/config_machine.h"

#include <pthread.h>
#include <stdlib.h>

struct update_cache {
    struct config_machine *machine;
    pthread_mutex_t mutex; /* guards the rest */
    struct msg_known_config known;
    uint64_t number;
    struct config *base; /* of `known`, with all bounds; NULL: it was truncated */
    uint64_t view;
    struct buf update; /* empty: none is possible */
};

struct update_cache *update_cache_create(struct config_machine *machine)
{
    struct update_cache *cache = mem_calloc(1, sizeof(*cache));
    cache->machine = machine;
    pthread_mutex_init(&cache->mutex, NULL);
    return cache;
}

void update_cache_destroy(struct update_cache *cache)
{
    config_free(cache->base);
    buf_deinit(&cache->update);
    pthread_mutex_destroy(&cache->mutex);
    free(cache);
}

static void encode(struct update_cache *cache, const struct map_view *view,
                   const struct config *config)
{
    cache->view = view->id;
    buf_clear(&cache->update);
    if (cache->base != NULL && route_update_builds_on(cache->base) &&
        map_view_id(view, cache->base->map) == config->map->view) {
        struct config base = *cache->base;
        base.map = map_view_redact(view, base.map);
        route_update_encode(&base, config, &cache->update);
        shard_map_unref(base.map);
    }
}

bool update_cache_encode(struct update_cache *cache, struct msg_known_config known,
                         const struct map_view *view, const struct config *config, struct buf *out)
{
    if (known.number == 0 || known.number > config->number ||
        known.instance_id != config->foundation || !route_update_builds_on(config)) {
        return false;
    }
    if (known.number == config->number) {
        route_update_encode(config, config, out);
        return true;
    }
    pthread_mutex_lock(&cache->mutex);
    bool is_cached = cache->known.number == known.number &&
                     cache->known.instance_id == known.instance_id &&
                     cache->number == config->number;
    if (!is_cached) {
        cache->known = known;
        cache->number = config->number;
        config_free(cache->base);
        if (config_machine_get(cache->machine, known.number, &cache->base) != 0) {
            cache->base = NULL;
        }
    }
    if (!is_cached || cache->view != view->id) {
        encode(cache, view, config);
    }
    bool is_possible = cache->update.size > 0;
    buf_append_bytes(out, buf_view(&cache->update));
    pthread_mutex_unlock(&cache->mutex);
    return is_possible;
}
