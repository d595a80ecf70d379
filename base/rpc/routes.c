/* See routes.h. */
#include "base/rpc/routes.h"

#include "base/containers/array.h"

#include <string.h>

struct rpc__routes {
    _Atomic uint32_t plaintext_user_count;
    _Atomic uint32_t end_count;

    pthread_mutex_t lock;
    ARRAY(struct rpc__route *) all;
    struct rpc__link channels;
};

struct rpc__routes *rpc__routes_create(void)
{
    struct rpc__routes *routes = mem_calloc(1, sizeof(*routes));
    pthread_mutex_init(&routes->lock, NULL);
    rpc__list_init(&routes->channels);
    return routes;
}

void rpc__routes_destroy(struct rpc__routes *routes)
{
    ASSERT(routes->channels.next == &routes->channels);
    for (size_t i = 0; i < routes->all.count; i++) {
        free(routes->all.items[i]->target);
        free(routes->all.items[i]);
    }
    ARRAY_DEINIT(&routes->all);
    pthread_mutex_destroy(&routes->lock);
    free(routes);
}

static struct rpc__route *find_or_add_locked(struct rpc__routes *routes, const char *target)
{
    for (size_t i = 0; i < routes->all.count; i++) {
        if (strcmp(routes->all.items[i]->target, target) == 0) {
            return routes->all.items[i];
        }
    }
    struct rpc__route *route = mem_calloc(1, sizeof(*route));
    route->target = mem_strdup(target);
    ARRAY_PUSH(&routes->all, route);
    return route;
}

void rpc__routes_add(struct rpc__routes *routes, struct rpc_channel *channel)
{
    pthread_mutex_lock(&routes->lock);
    channel->route = find_or_add_locked(routes, channel->target);
    rpc__list_add(&routes->channels, &channel->route_link);
    pthread_mutex_unlock(&routes->lock);
}

void rpc__routes_remove(struct rpc__routes *routes, struct rpc_channel *channel)
{
    pthread_mutex_lock(&routes->lock);
    rpc__list_remove(&channel->route_link);
    pthread_mutex_unlock(&routes->lock);
}

void rpc__routes_add_plaintext_user(struct rpc__routes *routes)
{
    atomic_fetch_add(&routes->plaintext_user_count, 1);
}

bool rpc__routes_remove_plaintext_user(struct rpc__routes *routes)
{
    uint32_t count = atomic_load(&routes->plaintext_user_count);
    while (count > 0 &&
           !atomic_compare_exchange_weak(&routes->plaintext_user_count, &count, count - 1)) {
    }
    return count == 1;
}

bool rpc__routes_allow_plaintext(const struct rpc__routes *routes)
{
    return atomic_load(&routes->plaintext_user_count) > 0;
}

uint32_t rpc__routes_end_count(const struct rpc__routes *routes)
{
    return atomic_load(&routes->end_count);
}

void rpc__routes_end_streams(struct rpc__routes *routes, bool plaintext_only, const char *reason)
{
    atomic_fetch_add(&routes->end_count, 1);
    pthread_mutex_lock(&routes->lock);
    for (struct rpc__link *link = routes->channels.next; link != &routes->channels;
         link = link->next) {
        rpc__channel_end_streams(RPC_CONTAINER_OF(link, struct rpc_channel, route_link),
                                 plaintext_only, reason);
    }
    pthread_mutex_unlock(&routes->lock);
}
