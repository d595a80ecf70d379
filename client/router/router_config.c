/* Configs and routes: which group owns which shard. See router_internal.h for the whole picture. */
#include "client/router/router_internal.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/mutant.h"
#include "proto/shard_hash.h"
#include <stdlib.h>

void router__want_config(struct router *router)
{
    router->wants_config = true;
}

bool router_wants_config(struct router *router, uint64_t now_ns)
{
    if (!router->wants_config || now_ns < router->query_after_ns) {
        return false;
    }
    router->wants_config = false;
    router->query_after_ns = now_ns + router->query_delay_ns;
    router->query_delay_ns = backoff_delay(router->query_delay_ns, ROUTER_QUERY_MAX_NS, 1);
    return true;
}

static void leave(struct router *router, struct group *group)
{
    if (group != NULL) {
        group->stale = true;
        router->any_stale = true;
    }
}

static void set_detour(struct router *router, struct shard *shard, bool detour)
{
    if (shard->detour != detour) {
        leave(router, router__shard_server(shard));
        shard->detour = detour;
    }
}

bool router__shard_declined(struct router *router, struct shard *shard, const struct group *group,
                            int error)
{
    bool silent = error != ERR_WRONG_GROUP && error != ERR_SHARD_MOVING;
    if (group != router__shard_server(shard)) {
        return true; /* others have found out before */
    }
    if (shard->detour) {
        struct group *declined = shard->source;
        set_detour(router, shard, false);
        shard->silences += silent ? 1 : 0;
        if (error == ERR_WRONG_GROUP) {
            shard->source = shard->next_source; /* it has handed the shard over */
            shard->next_source = NULL;
        } else if (shard->next_source != NULL) {
            shard->source = shard->next_source;
            shard->next_source = declined;
        }
        return true;
    }
    uint32_t silences_max = shard->next_source != NULL ? 2 : 1;
    if (shard->source == NULL || (silent && shard->silences >= silences_max)) {
        return false;
    }
    if (error == ERR_WRONG_GROUP) {
        router__want_config(router); /* or is past it, and the source may be gone for good */
    }
    set_detour(router, shard, true);
    return true;
}

static void set_places(struct router *router, struct shard *shard, struct group *owner,
                       struct group *const sources[2], bool detour)
{
    struct group *former = router__shard_server(shard);
    shard->owner = owner;
    shard->source = sources[0];
    shard->next_source = sources[1];
    shard->detour = detour;
    shard->silences = 0;
    if (former != router__shard_server(shard)) {
        leave(router, former);
    }
}

/* Whoever served the shard goes on doing so until a new owner has its copy, and that may be many configs later:
 * they name the owner before them as its source, whether or not he has got it. `source`: NULL, not known;
 * `refuser`: has just said that it does not serve it; `detour`: whoever serves it now still does. */
static void give_to(struct router *router, struct shard *shard, struct group *owner,
                    struct group *source, const struct group *refuser, bool detour)
{
    struct group *former = router__shard_server(shard);
    struct group *const known[] = {former, shard->source, source, shard->next_source};
    struct group *sources[2] = {NULL, NULL};
    uint32_t count = 0;
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]) && owner != NULL && count < 2; i++) {
        if (known[i] != NULL && known[i] != owner && known[i] != refuser &&
            known[i] != sources[0]) {
            sources[count++] = known[i];
        }
    }
    set_places(router, shard, owner, sources, detour && former != NULL && former == sources[0]);
}

/* Before router__group_addresses, which has the same rule for what is outdated. */
static void learn_instance(struct group *group, uint64_t number, uint64_t instance_id)
{
    if (instance_id != 0 && (group->address_count == 0 || number >= group->number)) {
        group->instance_id = instance_id;
    }
}

/* Of `route`: who serves the shard until its owner, or who is to give it to that one, has fetched it. */
static void learn_source(struct router *router, struct shard *shard, const struct msg_route *route)
{
    struct group *group = router__group_get(router, route->group_id);
    const char *addresses[GROUP_REPLICAS_MAX];
    for (uint32_t i = 0; i < route->address_count; i++) {
        addresses[i] = route->addresses[i];
    }
    learn_instance(group, 0, route->instance_id);
    router__group_addresses(router, group, 0, addresses, route->address_count);
    if (group != shard->owner && group != shard->source) {
        set_places(router, shard, shard->owner, (struct group *const[2]){group, shard->source},
                   shard->detour);
    }
}

void router__learn_route(struct router *router, const struct msg_route *route,
                         const struct group *refuser)
{
    if (route->config_number > router->config_number) {
        router__want_config(router);
    }
    if (route->shard >= router->shard_count) {
        return;
    }
    struct shard *shard = &router->shards[route->shard];
    if (route->config_number == 0 && refuser != NULL && route->group_id != 0 &&
        route->address_count > 0 && shard->owner != NULL) {
        learn_source(router, shard, route);
    }
    if (route->config_number <= shard->number) {
        return;
    }
    shard->number = route->config_number;
    struct group *group = NULL;
    if (route->group_id != 0) {
        group = router__group_get(router, route->group_id);
        const char *addresses[GROUP_REPLICAS_MAX];
        for (uint32_t i = 0; i < route->address_count; i++) {
            addresses[i] = route->addresses[i];
        }
        group->listed = true;
        learn_instance(group, route->config_number, route->instance_id);
        router__group_addresses(router, group, route->config_number, addresses,
                                route->address_count);
    }
    give_to(router, shard, group, NULL, refuser, false);
}

static void rehome_queue(struct router *router, struct group *group, struct command_list *queue,
                         uint64_t now_ns)
{
    struct command *next;
    for (struct command *command = queue->first; command != NULL; command = next) {
        next = command->next;
        if (router__shard_server(&router->shards[command->shard]) != group) {
            router__list_remove(queue, command);
            router__route(router, command, false, now_ns);
        }
    }
}

void router__rehome(struct router *router, uint64_t now_ns)
{
    if (!router->any_stale) {
        return;
    }
    router->any_stale = false;
    for (uint32_t i = 0; i < router->groups.count; i++) {
        struct group *group = router->groups.items[i];
        if (group->stale) {
            group->stale = false;
            rehome_queue(router, group, &group->queues[ROUTER_WRITES], now_ns);
            rehome_queue(router, group, &group->queues[ROUTER_READS], now_ns);
            rehome_queue(router, group, &group->queues[ROUTER_STALE_READS], now_ns);
        }
    }
}

void router__learn_group(struct router *router, uint64_t number, const struct config_group *from)
{
    struct group *group = router__group_get(router, from->id);
    const char *addresses[GROUP_REPLICAS_MAX];
    for (uint32_t k = 0; k < from->replica_count; k++) {
        addresses[k] = from->replicas[k].address;
    }
    group->listed = true;
    group->departed = from->departed;
    if (number >= group->number) {
        group->instance_id = from->foundation; /* also 0: the ID may have been reused */
    }
    router__group_addresses(router, group, number, addresses, from->replica_count);
}

static void take_groups(struct router *router, const struct config *config)
{
    for (uint32_t i = 0; i < router->groups.count; i++) {
        /* One that a newer route told of stays, whatever this config says. */
        router->groups.items[i]->listed = router->groups.items[i]->number > config->number;
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        router__learn_group(router, config->number, &config->groups[i]);
    }
}

void router__learn_place(struct router *router, uint64_t number, struct shard_place place)
{
    struct shard *shard = place.shard < router->shard_count ? &router->shards[place.shard] : NULL;
    if (shard == NULL || (shard->number > number && !MUTANT(stale_config_accepted))) {
        return;
    }
    struct group *owner = place.owner != 0 ? router__group_find(router, place.owner) : NULL;
    struct group *source = place.source != 0 ? router__group_find(router, place.source) : NULL;
    shard->number = number;
    if (source == NULL) { /* nobody had it */
        set_places(router, shard, owner, (struct group *const[2]){NULL, NULL}, false);
    } else {
        give_to(router, shard, owner, source, NULL, shard->detour || source == shard->owner);
    }
}

/* Config and routes that other controllers gave out say nothing about the order of theirs. */
static void forget_numbers(struct router *router)
{
    router->config_number = 0;
    router->map_number = 0;
    for (uint32_t i = 0; i < router->shard_count; i++) {
        router->shards[i].number = 0;
    }
    for (uint32_t i = 0; i < router->groups.count; i++) {
        router->groups.items[i]->number = 0;
    }
}

/* False: there is nothing to be learned from it. */
static bool take_foundation(struct router *router, const struct config *config)
{
    bool others = router->foundation != 0 && config->foundation != 0 &&
                  router->foundation != config->foundation;
    if (others && config->group_count == 0) {
        return false; /* their first group is still to come, and those that we know may well serve */
    }
    enum config_relation relation = others ? router__relation(router, config) : CONFIG_SAME_CLUSTER;
    if (relation == CONFIG_FOREIGN) {
        return false;
    }
    router->replacements += relation == CONFIG_REPLACEMENT;
    if (others) {
        forget_numbers(router);
    }
    if (config->foundation != 0) {
        router->foundation = config->foundation;
    }
    if (router->base != NULL) {
        router->base->foundation = router->foundation; /* it may come without a new number */
    }
    return MUTANT(stale_config_accepted) || others || config->number > router->config_number ||
           (config->number == router->config_number && config->map->view != router->map->view);
}

static int by_sequence(const void *a, const void *b)
{
    uint64_t x = (*(struct command *const *)a)->sequence;
    uint64_t y = (*(struct command *const *)b)->sequence;
    return x < y ? -1 : x > y;
}

/* Controllers that have no config say how many shards there may be, not how many there are: the first
 * config that is brought back to them says that. What was submitted until then waits, all of it. */
static void reshard(struct router *router, uint32_t shard_count)
{
    ASSERT_CMP(router->held.count, ==, router->outstanding);
    struct command **commands =
        mem_calloc((size_t)router->held.count + 1, sizeof(struct command *));
    uint32_t count = 0;
    for (struct command *at = router->held.first; at != NULL; at = at->next) {
        commands[count++] = at;
    }
    qsort(commands, count, sizeof(struct command *), by_sequence);
    free(router->shards);
    router->shards = mem_calloc(shard_count, sizeof(struct shard));
    router->shard_count = shard_count;
    for (uint32_t i = 0; i < count; i++) {
        struct command *command = commands[i];
        command->shard = shard_of_key(bytes_of(command->bytes, command->key_size), shard_count);
        command->window_next = NULL;
        command->window_prev = NULL;
        if (command->sequence != 0) {
            router__window_append(router__window(router, command), command);
        }
    }
    free(commands);
}

int router_config(struct router *router, const struct config *config, uint64_t now_ns)
{
    if (router->map != NULL && config->map->hash_count != router->map->hash_count) {
        if (router->config_number != 0 || router->groups.count != 0) {
            return ERR_PROTOCOL;
        }
        reshard(router, config->map->hash_count);
        router__set_map(router, config->map);
    }
    if (router->map == NULL) {
        router->foundation = config->foundation;
    } else if (!take_foundation(router, config)) {
        return 0;
    }
    if (config->number >= router->map_number) {
        router->map_number = config->number;
        router__set_map(router, config->map);
    }
    config_free(router->base);
    router->base = route_update_builds_on(config) ? config_clone(config) : NULL;
    router->config_number = config->number;
    router->query_delay_ns = ROUTER_QUERY_MIN_NS;
    take_groups(router, config);
    for (uint32_t i = 0; i < config->shard_count; i++) {
        router__learn_place(router, config->number,
                            (struct shard_place){i, config->owners[i], config->sources[i]});
    }
    router__rehome(router, now_ns);
    /* What waits may have a place to go now; once around, since some of it is held again. */
    for (uint32_t left = router->held.count; left > 0; left--) {
        struct command *command = router->held.first;
        router__list_remove(&router->held, command);
        if (command->last_error != ERR_SHARD_RANGE &&
            router__shard_server(&router->shards[command->shard]) != NULL) {
            command->holds = 0;
            router__route(router, command, true, now_ns);
        } else {
            router__list_append(&router->held, command);
        }
    }
    router__group_sweep(router);
    return 0;
}

uint32_t router_shard_count(const struct router *router)
{
    return router->shard_count;
}

const struct shard_map *router_map(const struct router *router)
{
    return router->map;
}

void router_server_declined(struct router *router, uint32_t shard, uint64_t group_id, int error,
                            const struct msg_route *route)
{
    const struct group *group = router__group_find(router, group_id);
    if (shard >= router->shard_count || group == NULL) {
        return;
    }
    if (route != NULL && route->shard == shard &&
        (route->config_number == 0 || shard_map_is_range(router->map, shard))) {
        router__learn_route(router, route, group);
    }
    (void)router__shard_declined(router, &router->shards[shard], group, error);
}

static bool put_addresses(const struct group *group, struct buf *addresses)
{
    if (group == NULL || group->address_count == 0) {
        return false;
    }
    for (uint32_t i = 0; i < group->address_count; i++) {
        buf_printf(addresses, "%s%s", i > 0 ? "," : "", group->addresses[i]);
    }
    buf_append(addresses, "", 1);
    return true;
}

/* A caller's map may be newer than the router's. */
static const struct group *server_of(const struct router *router, uint32_t shard)
{
    return shard < router->shard_count ? router__shard_server(&router->shards[shard]) : NULL;
}

uint64_t router_server(const struct router *router, uint32_t shard, struct buf *addresses)
{
    const struct group *group = server_of(router, shard);
    return put_addresses(group, addresses) ? group->id : 0;
}

uint64_t router_server_id(const struct router *router, uint32_t shard)
{
    const struct group *group = server_of(router, shard);
    return group != NULL ? group->id : 0;
}

bool router_group_has_departed(struct router *router, uint64_t group_id)
{
    const struct group *group = router__group_find(router, group_id);
    return group != NULL && group->departed;
}

bool router_group_is_member(struct router *router, uint64_t group_id)
{
    const struct group *group = router__group_find(router, group_id);
    return group != NULL && group->listed && !group->departed;
}

bool router_group(struct router *router, uint64_t group_id, struct buf *addresses)
{
    return put_addresses(router__group_find(router, group_id), addresses);
}
