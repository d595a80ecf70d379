/* Groups that are asked by unary calls, each through a client that finds its leader and tries again.
 * Thread: any; client->mutex guards the list and the counts of users. */
#include "client/client_internal.h"

#include "base/assert.h"
#include "base/rng.h"
#include "base/threads/condition.h"
#include "client/scan/scan_bundler.h"

#include <stdlib.h>
#include <string.h>

#define MAP_WAIT_NS (20 * NS_PER_MS)

static void group_destroy(struct asked_group *group)
{
    controller_client_destroy(group->calls);
    scan_bundler_destroy(group->scans);
    free(group->addresses);
    free(group);
}

/* Mutex held. Takes those out that were at other addresses, and that nobody waits for.
 * One whose callback still runs is left for the next time: that callback may need a lock that the
 * caller holds, such as a scan's, so waiting for it would deadlock. */
static struct asked_group *take_stale(struct skv_client *client, const struct asked_group *newest)
{
    struct asked_group *stale = NULL;
    struct asked_group **link = &client->groups;
    while (*link != NULL) {
        struct asked_group *group = *link;
        if (group != newest && group->id == newest->id && group->users == 0 &&
            controller_client_is_idle(group->calls)) {
            *link = group->next;
            group->next = stale;
            stale = group;
        } else {
            link = &group->next;
        }
    }
    return stale;
}

/* Mutex held. */
static int find_or_make(struct skv_client *client, uint64_t id, const char *addresses,
                        struct asked_group **out)
{
    char why[SKV_ERROR_TEXT_BYTES];
    struct asked_group *group = client->groups;
    while (group != NULL && (group->id != id || strcmp(group->addresses, addresses) != 0)) {
        group = group->next;
    }
    if (group == NULL) {
        struct controller_client *calls;
        int error =
            controller_client_create(client->rpc, client->clock, addresses, client->cluster_id,
                                     rng_seed_from_system(), &calls, why, sizeof(why));
        if (error != 0) {
            return error;
        }
        group = mem_calloc(1, sizeof(*group));
        group->id = id;
        group->addresses = mem_strdup(addresses);
        group->calls = calls;
        group->scans = scan_bundler_create(calls, client->clock, client->cluster_id);
        group->next = client->groups;
        client->groups = group;
    }
    *out = group;
    return 0;
}

/* Mutex held; it is released. */
static int use_and_unlock(struct skv_client *client, uint64_t id, const char *addresses,
                          struct asked_group **out)
{
    struct asked_group *stale = NULL;
    int error = id != 0 ? find_or_make(client, id, addresses, out) : ERR_UNAVAILABLE;
    if (error == 0) {
        controller_client_expect_group((*out)->calls, router_group_instance(client->router, id));
        (*out)->users++;
        stale = take_stale(client, *out);
    }
    pthread_mutex_unlock(&client->mutex);
    while (stale != NULL) {
        struct asked_group *next = stale->next;
        group_destroy(stale);
        stale = next;
    }
    return error;
}

int client_group_use(struct skv_client *client, uint32_t shard, uint32_t shard_count,
                     struct asked_group **out)
{
    struct buf addresses = {0};
    pthread_mutex_lock(&client->mutex);
    const struct shard_map *map = router_map(client->router);
    uint64_t id = map != NULL && map->hash_count <= shard_count && shard_count <= map->shard_count
                      ? router_server(client->router, shard, &addresses)
                      : 0;
    int error = use_and_unlock(client, id, (const char *)addresses.data, out);
    buf_deinit(&addresses);
    return error;
}

int client__group_use_by_id(struct skv_client *client, uint64_t id, const char *addresses,
                            struct asked_group **out)
{
    struct buf listed = {0};
    pthread_mutex_lock(&client->mutex);
    bool is_listed = router_group(client->router, id, &listed);
    int error = use_and_unlock(client, id, is_listed ? (const char *)listed.data : addresses, out);
    buf_deinit(&listed);
    return error;
}

/* Mutex held. The timer's thread sends the requests. */
static void want_map(struct skv_client *client, uint64_t group_id)
{
    if (!client->closing) {
        router_want_map(client->router, group_id);
        client->timer_ns = 0;
        rpc_timer_set(client->timer, 0);
    }
}

void client__want_map(struct skv_client *client, uint32_t shard)
{
    pthread_mutex_lock(&client->mutex);
    want_map(client, router_server_id(client->router, shard));
    pthread_mutex_unlock(&client->mutex);
}

const struct shard_map *client__await_map(struct skv_client *client, uint32_t shard,
                                          uint64_t known_version)
{
    uint64_t deadline_ns = clock_now_ns(client->clock) + MAP_WAIT_NS;
    pthread_mutex_lock(&client->mutex);
    if (router_map(client->router)->version == known_version) {
        want_map(client, router_server_id(client->router, shard));
    }
    client->map_waiters++;
    while (router_map(client->router)->version == known_version &&
           clock_now_ns(client->clock) < deadline_ns) {
        (void)condition_wait_until(&client->changed, &client->mutex, deadline_ns);
    }
    client->map_waiters--;
    const struct shard_map *map = shard_map_ref(router_map(client->router));
    pthread_mutex_unlock(&client->mutex);
    return map;
}

void client_group_release(struct skv_client *client, struct asked_group *group, uint32_t shard,
                          int error, const struct msg_route *route)
{
    pthread_mutex_lock(&client->mutex);
    if (error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING || error == ERR_UNAVAILABLE ||
        error == ERR_TIMEOUT) {
        router_server_declined(client->router, shard, group->id, error, route);
    }
    if (error == ERR_SHARD_RANGE) {
        want_map(client, group->id);
    }
    ASSERT(group->users > 0);
    group->users--;
    pthread_mutex_unlock(&client->mutex);
}

void client__groups_close(struct skv_client *client)
{
    pthread_mutex_lock(&client->mutex);
    struct asked_group *group = client->groups;
    client->groups = NULL;
    pthread_mutex_unlock(&client->mutex);
    while (group != NULL) {
        struct asked_group *next = group->next;
        group_destroy(group); /* what is under way ends here, and releases it */
        group = next;
    }
}
