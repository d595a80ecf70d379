/* See redis_keys.h. Each round asks the groups in parallel for the shards that are still missing. */
#include "client/count/redis_keys.h"

#include "base/backoff.h"
#include "base/min_max.h"
#include "base/threads/thread.h"
#include "client/batching.h"
#include "client/client_internal.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#define CALL_NS      (3 * NS_PER_S)
#define BUILD_NS_MAX (300 * NS_PER_S)
#define RETRY_MIN_NS NS_PER_MS
#define RETRY_MAX_NS (50 * NS_PER_MS)

enum {
    UNPACED_BUILD_MS = 3000,
    BUILD_PERIOD_MS = 600, /* a leader builds for 200 ms in each call */
};

struct group_part {
    struct counting *counting;
    uint64_t id;
    uint64_t started_ms;
    /* Of the current round: */
    struct asked_group *group;
    bool has_shards;
    uint32_t first_shard;
    uint8_t shards[SHARD_COUNT_MAX / 8];
};

struct counting {
    struct skv_client *client;
    struct key_count_query query;
    uint32_t databases; /* of the caller's query */
    const struct shard_map *map;
    ARRAY(struct group_part) parts;

    pthread_mutex_t mutex; /* guards the rest during a round */
    pthread_cond_t answered;
    size_t call_count;
    struct key_counts *sum;
    ARRAY(bool) is_counted;
    uint32_t missing_count;
    bool is_building;
    bool is_map_stale;
    bool is_refused; /* by a group whose upgrade is not finalized */
};

static struct bytes shards_of(const struct group_part *part)
{
    return bytes_of(part->shards, ((size_t)part->counting->map->shard_count + 7) / 8);
}

static struct group_part *part_of(struct counting *counting, uint64_t id)
{
    for (size_t i = counting->parts.count; i-- > 0;) {
        if (counting->parts.items[i].id == id) {
            return &counting->parts.items[i];
        }
    }
    ARRAY_PUSH(&counting->parts, (struct group_part){.counting = counting, .id = id});
    return &counting->parts.items[counting->parts.count - 1];
}

static void assign_shards(struct counting *counting)
{
    struct skv_client *client = counting->client;
    for (size_t i = 0; i < counting->parts.count; i++) {
        struct group_part *part = &counting->parts.items[i];
        part->has_shards = false;
        memset(part->shards, 0, sizeof(part->shards));
    }
    pthread_mutex_lock(&client->mutex);
    bool is_same_cluster = router_map(client->router)->hash_count == counting->map->hash_count &&
                           router_shard_count(client->router) >= counting->map->shard_count;
    for (uint32_t shard = counting->map->shard_count; is_same_cluster && shard-- > 0;) {
        if (!counting->is_counted.items[shard]) {
            struct group_part *part = part_of(counting, router_server_id(client->router, shard));
            part->has_shards = true;
            part->first_shard = shard;
            part->shards[shard / 8] |= (uint8_t)(1U << shard % 8);
        }
    }
    pthread_mutex_unlock(&client->mutex);
}

static void add_response(struct group_part *part, const struct msg_count_response *response)
{
    struct counting *counting = part->counting;
    part->started_ms = response->started_ms;
    counting->is_building |= response->is_building;
    counting->sum->readable |= response->readable;
    for (uint32_t shard = 0; shard < counting->map->shard_count; shard++) {
        if (msg_scan_has_shard(response->shards, shard) &&
            msg_scan_has_shard(shards_of(part), shard)) {
            counting->is_counted.items[shard] = true;
            counting->missing_count--;
        }
    }
    uint32_t known = 0;
    for (uint32_t i = 0; i < response->count_count; i++) {
        const struct msg_key_count *count = &response->counts[i];
        struct key_count *sum = &counting->sum->databases[count->database];
        known |= 1U << count->database;
        sum->keys += count->keys;
        sum->expiring += count->expiring;
        sum->overdue += count->overdue;
        sum->ttl_sum_ms += count->ttl_sum_ms;
        sum->position += count->position;
        sum->is_approximate |= count->approximate;
    }
    counting->sum->known &= known;
}

/* controller_done_fn */
static void on_reply(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    struct group_part *part = context;
    struct counting *counting = part->counting;
    struct msg_count_response response = {0};
    if (reply.size > 0 && msg_count_response_decode(reply, &response) != 0) {
        error = ERR_PROTOCOL;
    }
    client_group_release(counting->client, part->group, part->first_shard, error,
                         response.header.has_route ? &response.header.route : NULL);
    pthread_mutex_lock(&counting->mutex);
    if (error == 0) {
        add_response(part, &response);
    } else if (error == ERR_DENIED) {
        counting->sum->known = 0;
    }
    counting->is_refused |= error == ERR_UNSUPPORTED;
    counting->is_map_stale |= error == ERR_SHARD_RANGE;
    counting->call_count--;
    pthread_cond_signal(&counting->answered);
    pthread_mutex_unlock(&counting->mutex);
}

static void ask(struct group_part *part, uint64_t deadline_ns)
{
    struct counting *counting = part->counting;
    struct skv_client *client = counting->client;
    if (client_group_use(client, part->first_shard, counting->map->shard_count, &part->group) !=
        0) {
        return;
    }
    if (part->group->id != part->id) { /* `started_ms` is of another group's clock */
        client_group_release(client, part->group, part->first_shard, 0, NULL);
        return;
    }
    const struct msg_count_request message = {.header.cluster_id = client->cluster_id,
                                              .header.map_version = counting->map->version,
                                              .query = counting->query,
                                              .shard = part->first_shard,
                                              .shards = shards_of(part),
                                              .started_ms = part->started_ms};
    struct buf request = {0};
    msg_count_request_encode(&message, &request);
    pthread_mutex_lock(&counting->mutex);
    counting->call_count++;
    pthread_mutex_unlock(&counting->mutex);
    int error = controller_client_call(part->group->calls, METHOD_KV_COUNT_KEYS, &request,
                                       deadline_ns, on_reply, part);
    if (error != 0) {
        on_reply(part, error, "", BYTES_EMPTY);
    }
    buf_deinit(&request);
}

/* Starts from zero with the newest map. The counts of different maps could overlap. */
static void restart(struct counting *counting)
{
    const struct shard_map *map = client_shard_map(counting->client);
    shard_map_unref(counting->map);
    counting->map = map;
    counting->is_map_stale = false;
    *counting->sum = (struct key_counts){.known = counting->databases};
    ARRAY_RESIZE(&counting->is_counted, map->shard_count);
    counting->missing_count = 0;
    struct buf storage = {0};
    struct key_interval keys = key_interval_of_prefix(counting->query.prefix, &storage);
    /* A redacted map may hide the ranges of a database that the user has been granted since. */
    uint32_t first = 0;
    bool asks_all = map->view != 0 && shard_map_overlap(map, keys, &first) > 0;
    for (uint32_t shard = 0; shard < map->shard_count; shard++) {
        counting->is_counted.items[shard] =
            !asks_all && !key_interval_overlaps(shard_map_keys(map, shard), keys);
        counting->missing_count += !counting->is_counted.items[shard];
    }
    buf_deinit(&storage);
}

static void run_round(struct counting *counting, uint64_t deadline_ns)
{
    if (counting->is_map_stale) {
        restart(counting);
    }
    counting->is_building = false;
    counting->query.databases = counting->sum->known;
    assign_shards(counting);
    for (size_t i = 0; i < counting->parts.count; i++) {
        if (counting->parts.items[i].has_shards) {
            ask(&counting->parts.items[i], deadline_ns);
        }
    }
    pthread_mutex_lock(&counting->mutex);
    while (counting->call_count > 0) {
        pthread_cond_wait(&counting->answered, &counting->mutex);
    }
    pthread_mutex_unlock(&counting->mutex);
}

/* All gateways resume at the same times, so a leader rests however many of them poll. */
static void pace_build(const struct key_count_query *query, uint64_t elapsed_ms)
{
    if (query->is_background && elapsed_ms >= UNPACED_BUILD_MS) {
        uint64_t rest_ms = BUILD_PERIOD_MS - (query->unix_ms + elapsed_ms) % BUILD_PERIOD_MS;
        thread_rest(rest_ms * NS_PER_MS, BUILD_PERIOD_MS * NS_PER_MS);
    }
}

static int run_rounds(struct counting *counting, uint64_t timeout_ns)
{
    const struct clock *clock = counting->client->clock;
    const uint64_t started_ns = clock_now_ns(clock);
    uint64_t deadline_ns = started_ns + timeout_ns;
    uint32_t fruitless_count = 0;
    for (uint64_t now_ns = started_ns; now_ns < deadline_ns; now_ns = clock_now_ns(clock)) {
        uint32_t missing_count = counting->missing_count;
        run_round(counting, min_of(deadline_ns, now_ns + CALL_NS));
        if (counting->is_refused) {
            return SKV_UNSUPPORTED;
        }
        if (counting->missing_count == 0 || counting->sum->known == 0) {
            return SKV_OK;
        }
        if (counting->is_building) {
            pace_build(&counting->query, (clock_now_ns(clock) - started_ns) / NS_PER_MS);
            deadline_ns = min_of(clock_now_ns(clock), started_ns + BUILD_NS_MAX) + timeout_ns;
        } else {
            fruitless_count = counting->missing_count == missing_count ? fruitless_count + 1 : 0;
            thread_rest(backoff_delay(RETRY_MIN_NS, RETRY_MAX_NS, fruitless_count), RETRY_MAX_NS);
        }
    }
    return SKV_TIMEOUT;
}

int client_count_redis_keys(struct skv_client *client, const struct key_count_query *query,
                            uint32_t timeout_ms, struct key_counts *out)
{
    struct counting counting = {.client = client,
                                .query = *query,
                                .databases = query->databases,
                                .is_map_stale = true,
                                .mutex = PTHREAD_MUTEX_INITIALIZER,
                                .answered = PTHREAD_COND_INITIALIZER,
                                .sum = out};
    *out = (struct key_counts){.known = query->databases};
    int code = client_shard_count(client) > 0 ? run_rounds(&counting, timeout_ms * NS_PER_MS)
                                              : SKV_UNAVAILABLE;
    if (code != SKV_OK) {
        out->known = 0;
    }
    ARRAY_DEINIT(&counting.is_counted);
    shard_map_unref(counting.map);
    ARRAY_DEINIT(&counting.parts);
    pthread_cond_destroy(&counting.answered);
    pthread_mutex_destroy(&counting.mutex);
    return code;
}
