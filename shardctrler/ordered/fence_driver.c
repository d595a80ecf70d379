/* See fence_driver.h. A shard that was clear under the fence stays so, because its later owners have the
 * fence too. The results of several polls therefore add up. */
#include "shardctrler/ordered/fence_driver.h"

#include "base/log.h"
#include "base/threads/routine.h"
#include "proto/messages/messages.h"
#include "proto/request/request_id.h"
#include "shardctrler/status/group_poll.h"

#include <inttypes.h>
#include <stdlib.h>

#define TICK_NS  (200 * NS_PER_MS)
#define POLL_NS  (4 * NS_PER_S)
#define FENCE_NS (15 * NS_PER_S) /* scans that overlap the prefix wait for this long at most */

struct fence_check {
    uint64_t version; /* of the map; 0: there is no check */
    uint64_t deadline_ns;
    uint32_t hash_count;
    uint32_t clear_count;
    uint64_t row_version_max;
    bool has_keys;
    bool is_watched;
    bool is_clear[SHARD_COUNT_MAX];
};

struct fence_driver {
    struct poller *poller;
    uint64_t cluster_id;
    struct node *node;
    struct config_machine *machine;
    struct routine *routine;
    uint64_t unfenced_number; /* a config without a fence */
    struct fence_check check;
    uint64_t recent_version; /* of the newest prefix while it is recent; else 0 */
    uint64_t recent_until_ns;
};

static void take_shard(struct fence_check *check, const struct msg_shard_status *shard)
{
    if (shard->shard >= check->hash_count || check->is_clear[shard->shard]) {
        return;
    }
    check->has_keys |= shard->fence == MSG_FENCE_HAS_KEYS;
    check->is_watched |= shard->fence == MSG_FENCE_CLEAR_WATCHED;
    if (shard->fence == MSG_FENCE_CLEAR || shard->fence == MSG_FENCE_CLEAR_WATCHED) {
        check->is_clear[shard->shard] = true;
        check->clear_count++;
        check->row_version_max =
            shard->version > check->row_version_max ? shard->version : check->row_version_max;
    }
}

static bool has_leader(const struct config *config, const struct polled_group *polled)
{
    (void)config;
    return polled->leader != NULL;
}

static void poll_groups(struct fence_driver *driver, const struct config *config)
{
    const struct msg_status_request request = {.cluster_id = driver->cluster_id, .with_map = true};
    struct group_poll poll = {0};
    group_poll_run(&poll, driver->poller, config,
                   &(struct group_poll_options){.request = request, .suffices = has_leader});
    for (size_t i = 0; i < poll.group_count; i++) {
        const struct msg_status_response *status = polled_group_status(&poll.groups[i]);
        bool has_fence =
            status != NULL && status->map != NULL && status->map->version == driver->check.version;
        for (uint32_t k = 0; has_fence && k < status->shard_count; k++) {
            take_shard(&driver->check, &status->shards[k]);
        }
    }
    group_poll_deinit(&poll);
}

static void proposed(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)context;
    (void)position;
    (void)result;
    LOG_DBG("ordered.fence.proposed", "error=%s", err_name(error));
}

static void submit(struct fence_driver *driver, const struct msg_change_ranges_request *request)
{
    struct buf command = {0};
    put_u8(&command, CONFIG_COMMAND_CHANGE_RANGES);
    msg_change_ranges_request_encode(request, &command);
    struct blob *owner = blob_take_buf(&command);
    /* A later tick finds out whether it was applied. A repetition changes nothing. */
    (void)!node_propose(driver->node, blob_view(owner), owner, proposed, NULL);
    blob_unref(owner);
}

static void propose(struct fence_driver *driver, enum range_action action)
{
    const struct fence_check *check = &driver->check;
    submit(driver, &(struct msg_change_ranges_request){.action = action,
                                                       .fence_version = check->version,
                                                       .first_row_version = check->row_version_max,
                                                       .is_watched = check->is_watched,
                                                       .has_keys = check->has_keys});
    log_event(LOG_INFO, "ordered.fence", "map=%" PRIu64 " result=%s shards_checked=%u",
              check->version,
              action == RANGE_ACTION_ADD ? "empty"
              : check->has_keys          ? "not_empty"
                                         : "timeout",
              check->clear_count);
}

static void check_fence(struct fence_driver *driver, const struct config *config)
{
    struct fence_check *check = &driver->check;
    uint64_t now_ns = clock_now_ns(clock_system());
    if (check->version != config->map->version) {
        *check = (struct fence_check){.version = config->map->version,
                                      .deadline_ns = now_ns + FENCE_NS,
                                      .hash_count = config->map->hash_count};
    }
    bool is_late = now_ns >= check->deadline_ns;
    if (!is_late) {
        poll_groups(driver, config);
    }
    if (is_late || check->has_keys) {
        propose(driver, RANGE_ACTION_UNFENCE);
    } else if (check->clear_count == check->hash_count) {
        propose(driver, RANGE_ACTION_ADD);
    }
}

/* Each leader counts from when it first sees the prefix, so no wall clock can end the time early. */
static void note_recent(struct fence_driver *driver, const struct shard_map *map)
{
    uint64_t version = map->recent_count > 0 ? map->prefixes[map->prefix_count - 1].version : 0;
    if (version != driver->recent_version) {
        driver->recent_version = version;
        driver->recent_until_ns = clock_now_ns(clock_system()) + REQUEST_WINDOW_MS * NS_PER_MS;
    }
}

static void end_recent(struct fence_driver *driver)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    if (driver->recent_version != 0 && now_ns >= driver->recent_until_ns &&
        node_is_leader(driver->node)) {
        driver->recent_until_ns = now_ns + FENCE_NS;
        submit(driver, &(struct msg_change_ranges_request){
                           .action = RANGE_ACTION_AGE, .fence_version = driver->recent_version});
    }
}

static void tick(struct fence_driver *driver)
{
    end_recent(driver);
    struct config *config = NULL;
    if (!node_is_leader(driver->node) ||
        config_machine_latest_number(driver->machine) == driver->unfenced_number ||
        config_machine_latest(driver->machine, &config) != 0) {
        driver->check.version = 0;
        return;
    }
    note_recent(driver, config->map);
    if (key_interval_is_empty(config->map->fence)) {
        driver->unfenced_number = config->number;
    } else {
        check_fence(driver, config);
    }
    config_free(config);
}

static uint64_t run(void *context)
{
    tick(context);
    return routine_next_tick(clock_now_ns(clock_system()), TICK_NS);
}

int fence_driver_create(struct rpc *rpc, uint64_t cluster_id, struct node *node,
                        struct config_machine *machine, struct fence_driver **out)
{
    struct fence_driver *driver = mem_calloc(1, sizeof(*driver));
    driver->poller = poller_create(rpc, clock_system(), POLL_NS);
    driver->cluster_id = cluster_id;
    driver->node = node;
    driver->machine = machine;
    const struct routine_options routine = {.name = "fence",
                                            .run = run,
                                            .context = driver,
                                            .first_run_ns = clock_now_ns(clock_system()) + TICK_NS};
    int error = routine_create(&routine, &driver->routine);
    if (error != 0) {
        fence_driver_destroy(driver);
        return error;
    }
    *out = driver;
    return 0;
}

void fence_driver_destroy(struct fence_driver *driver)
{
    if (driver != NULL) {
        poller_stop(driver->poller);
        routine_destroy(driver->routine);
        poller_destroy(driver->poller);
        free(driver);
    }
}
