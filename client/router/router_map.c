/* Changes of the shard map, and the commands that they affect. See router_internal.h.
 *
 * An ordered command names no shard, so it can follow its key in any state. A hashed one stays with
 * its hash shard until that refuses the key, because only that shard knows whether it has executed. */
#include "client/router/router_internal.h"

#include <string.h>

static void find_shard(struct router *router, struct command *command)
{
    uint32_t shard = shard_map_find(router->map, bytes_of(command->bytes, command->key_size));
    if (shard != command->shard && command->state == COMMAND_QUEUED) {
        command->group->stale = true;
        router->any_stale = true;
    }
    command->shard = shard;
}

void router__set_map(struct router *router, const struct shard_map *map)
{
    const struct shard_map *former = router->map;
    router->map = shard_map_ref(map);
    shard_map_unref(former);
    if (map->shard_count > router->shard_count) {
        router->shards = mem_realloc(router->shards, map->shard_count * sizeof(struct shard));
        memset(&router->shards[router->shard_count], 0,
               (map->shard_count - router->shard_count) * sizeof(struct shard));
    }
    router->shard_count = map->shard_count; /* other controllers may have fewer */
    for (uint32_t i = 0; i < router->timers.count; i++) {
        struct timer_node *node = router->timers.nodes[i];
        if (node->kind == TIMER_COMMAND) {
            struct command *command = (void *)((uint8_t *)node - offsetof(struct command, timer));
            if (command->is_ordered) {
                find_shard(router, command);
            }
        }
    }
}

bool router__make_ordered(struct router *router, struct command *command)
{
    if (command->sequence != 0) {
        if (router__window_is_full(&router->ordered_writes)) {
            return false;
        }
        /* Later ordered writes may have acknowledged its old sequence. */
        router__window_remove(router__window(router, command), command);
        command->sequence = router->next_sequence++;
        command->window_next = NULL;
        command->maybe_executed = false;
        router__window_append(&router->ordered_writes, command);
    }
    command->is_ordered = true;
    find_shard(router, command);
    return true;
}

void router_want_map(struct router *router, uint64_t group_id)
{
    struct group *group = router__group_find(router, group_id);
    if (group != NULL) {
        group->wants_map = true;
        router__group_ready(router, group);
    }
    router__want_config(router);
}

static int take_partial(struct router *router, const struct route_update *update, uint64_t now_ns)
{
    if (router->map == NULL || (update->instance_id != router->foundation &&
                                update->instance_id != 0 && router->foundation != 0)) {
        return ERR_CONFIG_BEHIND;
    }
    const struct shard_map *map = NULL;
    int error = shard_map_decode(router->map, update->map, &map);
    if (error == 0 &&
        (map->hash_count != router->map->hash_count || map->shard_count > SHARD_COUNT_MAX)) {
        error = ERR_PROTOCOL;
    }
    if (error == 0 && update->number > router->map_number) {
        router->map_number = update->number;
        router__set_map(router, map);
        for (size_t i = 0; i < update->groups.count; i++) {
            router__learn_group(router, update->number, &update->groups.items[i]);
        }
        for (size_t i = 0; i < update->places.count; i++) {
            router__learn_place(router, update->number, update->places.items[i]);
        }
        router__rehome(router, now_ns);
    } else if (error == 0 && map->version == router->map->version &&
               map->view != router->map->view) {
        router__set_map(router, map);
        router__rehome(router, now_ns);
    }
    shard_map_unref(map);
    return error;
}

/* A change of permissions gives the same config another view. */
static int check_view(const struct router *router, const struct route_update *update)
{
    const struct shard_map *map = NULL;
    int error = shard_map_decode(router->map, update->map, &map);
    shard_map_unref(map);
    return error == 0 ? 0 : ERR_PROTOCOL;
}

static int take_complete(struct router *router, const struct route_update *update, uint64_t now_ns)
{
    if (update->instance_id == router->foundation && update->number <= router->config_number) {
        return update->number == router->map_number ? check_view(router, update) : 0;
    }
    struct config *config = NULL;
    int error =
        router->base != NULL ? route_update_apply(update, router->base, &config) : ERR_PROTOCOL;
    error = error != 0 ? error : router_config(router, config, now_ns);
    config_free(config);
    return error;
}

int router_update(struct router *router, struct bytes update, uint64_t now_ns)
{
    struct route_update decoded;
    int error = route_update_decode(update, &decoded);
    if (error == 0) {
        error = decoded.base_number == 0 ? take_partial(router, &decoded, now_ns)
                                         : take_complete(router, &decoded, now_ns);
    }
    if (error != 0) {
        router__want_config(router);
    }
    route_update_deinit(&decoded);
    return error;
}
