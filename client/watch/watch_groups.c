/* Streams to the groups' leaders, one a group for all watches of the client. See watch_internal.h.
 *
 * A stream that ends puts its parts back to wait, whatever the reason: they ask again, and go on where they were. */
#include "client/watch/watch_internal.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/log.h"
#include "base/mutant.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SEND_BYTES_MAX    (64ull * 1024 * 1024)
#define BACKOFF_MIN_NS    (5 * NS_PER_MS)
#define BACKOFF_MAX_NS    (640 * NS_PER_MS)
/* A stream that says nothing for so long is asked, and ended after as long again: a host that is gone, or a leader that
 * stands still, breaks no connection. */
#define SILENCE_NS (3 * NS_PER_S)
/* A large change on a slow link looks like silence, so each such stream doubles the wait for the answer. */
enum { SILENCE_DOUBLINGS_MAX = 4 };
enum {
    FAILURES_DOUBT = 12,
    FAILURES_HOME = 48, /* half a minute: then a group that only knows the past is given up */
};

uint64_t watch__backoff_ns(uint32_t failures)
{
    return backoff_delay(BACKOFF_MIN_NS, BACKOFF_MAX_NS, failures);
}

/* ---- streams --------------------------------------------------------------------------------- */

void watch__send(struct watched_group *group, struct watch_part *part, bool cancel)
{
    const struct skv_watch *watch = part->watch;
    if (group->stream == NULL || group->ending) {
        return;
    }
    if (!cancel) {
        part->id = ++group->room->next_use << WATCH_SLOT_BITS | part->slot;
    }
    const struct msg_watch_keys_request request = {
        .cluster_id = group->room->client->cluster_id,
        .instance_id = group->instance_id,
        .watch_id = part->id,
        .shard = part->shard,
        .what = cancel ? WATCH_PREFIX : watch->what,
        .name = cancel ? BYTES_EMPTY : buf_view(&watch->name),
        .resume = part->placed,
        .after = MUTANT(watch_resumes_too_late) && part->placed ? part->after + 1 : part->after,
        .cancel = cancel,
        .filter = watch->filter,
        .follows_ranges = !cancel,
    };
    struct buf bytes = {0};
    msg_watch_keys_request_encode(&request, &bytes);
    if (rpc_stream_send(group->stream, &bytes) != 0) {
        group->ending = true;
        rpc_stream_cancel(group->stream);
    }
    buf_deinit(&bytes);
}

void watch__rest(struct watch_room *room)
{
    for (struct watched_group *group = room->groups; group != NULL; group = group->next) {
        if (group->parts == NULL && group->stream != NULL && !group->ending) {
            group->ending = true;
            rpc_stream_cancel(group->stream);
        }
    }
}

static bool group_message(void *context, struct rpc_stream *stream, struct bytes message,
                          struct blob *owner)
{
    (void)owner;
    struct watched_group *group = context;
    struct watch_room *room = group->room;
    struct skv_watch *ready = NULL;
    struct msg_watch_keys_response response = {0};
    int error = msg_watch_keys_response_decode(message, &response);
    pthread_mutex_lock(&room->mutex);
    group->heard_ns = clock_now_ns(room->client->clock);
    if (group->asked && message.size < BATCH_LARGE_BYTES) {
        group->silences = 0;
    }
    group->asked = false;
    if (!group->ending && (error != 0 || watch__take(group, &response, &ready))) {
        group->ending = true;
        rpc_stream_cancel(stream);
    }
    watch__unlock(room, ready, response.header.error != 0);
    msg_watch_keys_response_deinit(&response);
    return true;
}

/* Nobody answers there, again and again: perhaps the shard is somewhere else. */
static void doubt(struct watch_room *room, struct watch_part *part,
                  const struct watched_group *group)
{
    struct skv_client *client = room->client;
    pthread_mutex_lock(&client->mutex);
    /* A group that has left may be shut down, and the new owner has the shard's history. */
    if (part->home == group->id && (group->failures % FAILURES_HOME == 0 ||
                                    router_group_has_departed(client->router, group->id))) {
        part->home = 0;
    }
    router_server_declined(client->router, part->shard, group->id, ERR_UNAVAILABLE, NULL);
    pthread_mutex_unlock(&client->mutex);
}

static void group_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)text;
    struct watched_group *group = context;
    struct watch_room *room = group->room;
    struct rpc_channel *channel = group->channel;
    pthread_mutex_lock(&room->mutex);
    uint64_t now_ns = clock_now_ns(room->client->clock);
    LOG_DBG("watch.closed", "group=%" PRIu64 " error=%s leader=%s failures=%u", group->id,
            err_name(error), group->leader, group->failures);
    group->stream = NULL;
    group->channel = NULL;
    group->ending = false;
    if (group->parts != NULL) {
        bool hinted = group->leader[0] != '\0' && group->failures < 3;
        group->retry_ns = hinted ? now_ns : now_ns + watch__backoff_ns(group->failures);
        group->failures++;
    }
    if (group->leader[0] == '\0') {
        group->turn++;
    }
    while (group->parts != NULL) {
        struct watch_part *part = group->parts;
        if (group->failures % FAILURES_DOUBT == 0) {
            doubt(room, part, group);
        }
        watch__part_wait(room, part, group->retry_ns);
    }
    pthread_mutex_unlock(&room->mutex);
    rpc_channel_destroy(channel);
    rpc_stream_unref(stream);
    client__pump(room->client);
    pthread_mutex_lock(&room->mutex);
    room->open_streams--; /* last, since skv_close goes on then */
    pthread_cond_broadcast(&room->idle);
    pthread_mutex_unlock(&room->mutex);
}

static const struct rpc_stream_events group_events = {
    .message = group_message,
    .closed = group_closed,
};

/* The replica to ask: the one that another has named, or the next in turn. */
static void choose_address(struct watched_group *group, char out[ADDRESS_BYTES_MAX])
{
    if (group->leader[0] != '\0') {
        (void)snprintf(out, ADDRESS_BYTES_MAX, "%s", group->leader);
        group->leader[0] = '\0'; /* believed once */
        return;
    }
    uint32_t count = 1;
    for (const char *at = group->addresses; (at = strchr(at, ',')) != NULL; at++) {
        count++;
    }
    const char *from = group->addresses;
    for (uint32_t i = group->turn % count; i > 0; i--) {
        from = strchr(from, ',') + 1;
    }
    (void)snprintf(out, ADDRESS_BYTES_MAX, "%.*s", (int)strcspn(from, ","), from);
}

static bool open_stream(struct watched_group *group)
{
    struct watch_room *room = group->room;
    char address[ADDRESS_BYTES_MAX];
    choose_address(group, address);
    int error = rpc_channel_create(room->client->rpc, address, &group->channel);
    if (error == 0) {
        error = rpc_stream_open(group->channel, METHOD_KV_WATCH, &group_events, group,
                                SEND_BYTES_MAX, &group->stream);
        if (error != 0) {
            rpc_channel_destroy(group->channel);
        }
    }
    if (error != 0) {
        group->channel = NULL;
        group->stream = NULL;
        group->turn++;
        group->retry_ns = clock_now_ns(room->client->clock) + watch__backoff_ns(group->failures++);
        return false;
    }
    room->open_streams++;
    group->reported = 0;
    group->heard_ns = clock_now_ns(room->client->clock);
    group->asked = false;
    watch__set_timer(room, group->heard_ns + SILENCE_NS);
    return true;
}

static void check_silence(struct watched_group *group, uint64_t now_ns)
{
    struct watch_room *room = group->room;
    uint64_t due_ns = group->heard_ns + (SILENCE_NS << (group->asked ? group->silences : 0));
    if (group->stream == NULL || group->ending || group->parts == NULL) {
        return;
    }
    if (now_ns >= due_ns && group->asked) {
        LOG_DBG("watch.silent", "group=%" PRIu64, group->id);
        group->ending = true;
        for (struct watch_part *part = group->parts; part != NULL; part = part->next) {
            watch__disconnected(part, group->heard_ns);
        }
        group->silences += group->silences < SILENCE_DOUBLINGS_MAX;
        rpc_stream_cancel(group->stream);
        return;
    }
    if (now_ns >= due_ns) {
        const struct msg_watch_keys_request request = {.cluster_id = room->client->cluster_id,
                                                       .positions = true};
        struct buf bytes = {0};
        msg_watch_keys_request_encode(&request, &bytes);
        (void)!rpc_stream_send(group->stream, &bytes); /* no answer comes either way */
        buf_deinit(&bytes);
        group->asked = true;
        group->heard_ns = now_ns; /* it has as long again */
        due_ns = now_ns + SILENCE_NS;
    }
    watch__set_timer(room, due_ns);
}

/* ---- whom to ask ----------------------------------------------------------------------------- */

static struct watched_group *find_or_make(struct watch_room *room, uint64_t id,
                                          const char *addresses)
{
    struct watched_group *group = room->groups;
    while (group != NULL && group->id != id) {
        group = group->next;
    }
    if (group == NULL) {
        group = mem_calloc(1, sizeof(*group));
        group->room = room;
        group->id = id;
        group->next = room->groups;
        room->groups = group;
    }
    if (group->addresses == NULL || strcmp(group->addresses, addresses) != 0) {
        free(group->addresses);
        group->addresses = mem_strdup(addresses);
    }
    return group;
}

/* NULL: nobody has the shard just now. */
static struct watched_group *choose_group(struct watch_room *room, struct watch_part *part)
{
    struct skv_client *client = room->client;
    struct buf addresses = {0};
    struct watched_group *group = NULL;
    pthread_mutex_lock(&client->mutex);
    uint64_t replacements = router_identity(client->router).replacements;
    if (watch__reads_spans(part) && part->watch->replacements != replacements) {
        pthread_mutex_unlock(&client->mutex);
        watch__plan_soon(part->watch);
        return NULL;
    }
    if (part->placed && part->replacements != replacements && !watch__reads_spans(part)) {
        part->notice = (struct prefix_notice){0};
        part->after = WATCH_POSITION_LOST;
        part->given = WATCH_POSITION_LOST;
        part->home = 0;
    }
    part->replacements = replacements;
    uint64_t owner = 0;
    if (part->shard < router_shard_count(client->router)) {
        owner = router_server(client->router, part->shard, &addresses);
    } else {
        router_want_map(client->router, part->home != 0 ? part->home : part->watch->last_group);
    }
    if (part->home != 0 && part->home != owner) {
        struct buf of_home = {0};
        if (router_group(client->router, part->home, &of_home)) {
            buf_deinit(&addresses);
            addresses = of_home;
            owner = part->home;
        } else {
            buf_deinit(&of_home);
            part->home = 0;
        }
    }
    uint64_t instance_id = router_group_instance(client->router, owner);
    pthread_mutex_unlock(&client->mutex);
    if (owner != 0) {
        group = find_or_make(room, owner, (const char *)addresses.data);
        group->instance_id = instance_id;
    }
    buf_deinit(&addresses);
    return group;
}

void watch__place(struct watch_room *room, struct watch_part *part)
{
    ASSERT(part->group == NULL);
    if (part->watch->denied) {
        watch__part_wait(room, part, UINT64_MAX);
        return;
    }
    uint64_t now_ns = clock_now_ns(room->client->clock);
    watch__disconnected(part, now_ns);
    struct watched_group *group = choose_group(room, part);
    if (group == NULL) {
        watch__part_wait(room, part, now_ns + watch__backoff_ns(++part->failures));
        return;
    }
    if (group->stream == NULL && now_ns >= group->retry_ns) {
        (void)open_stream(group);
    }
    if (group->stream == NULL || group->ending) {
        uint64_t retry_ns = group->retry_ns > now_ns ? group->retry_ns : now_ns + BACKOFF_MIN_NS;
        watch__part_wait(room, part, retry_ns);
        return;
    }
    if (group->parts == NULL) {
        watch__set_timer(room, group->heard_ns + SILENCE_NS); /* it has not been looked after */
    }
    watch__part_join(part, group);
    watch__send(group, part, false);
}

/* ---- time ------------------------------------------------------------------------------------ */

void watch__set_timer(struct watch_room *room, uint64_t wake_ns)
{
    if (wake_ns < room->timer_ns && !room->closing) {
        room->timer_ns = wake_ns;
        rpc_timer_set(room->timer, wake_ns);
    }
}

void watch__timer_fired(void *context)
{
    struct watch_room *room = context;
    struct skv_watch *ready = NULL;
    char reason[SKV_ERROR_TEXT_BYTES];
    pthread_mutex_lock(&room->mutex);
    room->timer_ns = UINT64_MAX;
    uint64_t now_ns = clock_now_ns(room->client->clock);
    /* Without the controllers, a waiting part may never find the group that would deny it. */
    bool denied = room->waiting != NULL &&
                  controller_client_is_denied(room->client->controllers, reason, sizeof(reason));
    struct watch_part *part = room->waiting;
    room->waiting = NULL; /* who has to wait on comes into a new list */
    if (part != NULL) {
        part->link = &part;
    }
    while (part != NULL && !room->closing) {
        struct watch_part *due = part;
        if (due->retry_ns <= now_ns && denied) {
            watch__deny(due->watch, reason, &ready);
        } else if (due->retry_ns <= now_ns) {
            watch__place(room, due);
        } else {
            watch__part_wait(room, due, due->retry_ns);
        }
    }
    for (struct watched_group *group = room->groups; group != NULL; group = group->next) {
        check_silence(group, now_ns);
    }
    watch__run_plans(room, now_ns, &ready);
    watch__check_outages(room, now_ns, &ready);
    watch__unlock(room, ready, true);
}
