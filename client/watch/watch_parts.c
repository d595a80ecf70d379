/* The parts of a watch, and what becomes of them by what servers say. See watch_internal.h.
 * Thread: any, with room->mutex. */
#include "client/watch/watch_internal.h"

#include "base/assert.h"
#include "base/log.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SLOT_BITS = 24 };

/* ---- parts by id ----------------------------------------------------------------------------- */

static void take_slot(struct watch_room *room, struct watch_part *part)
{
    if (room->part_count == room->part_capacity) {
        uint32_t capacity = room->part_capacity == 0 ? 64 : room->part_capacity * 2;
        room->parts = mem_realloc(room->parts, capacity * sizeof(*room->parts));
        memset(room->parts + room->part_capacity, 0,
               (capacity - room->part_capacity) * sizeof(*room->parts));
        room->part_capacity = capacity;
    }
    uint32_t slot = room->free_from;
    while (room->parts[slot] != NULL) {
        slot++;
    }
    room->parts[slot] = part;
    room->free_from = slot + 1;
    room->part_count++;
    part->slot = slot;
}

static struct watch_part *find(const struct watched_group *group, uint64_t id)
{
    const struct watch_room *room = group->room;
    uint64_t slot = id & ((1u << SLOT_BITS) - 1);
    struct watch_part *part = slot < room->part_capacity ? room->parts[slot] : NULL;
    return part != NULL && part->id == id && part->group == group ? part : NULL;
}

/* ---- lists ----------------------------------------------------------------------------------- */

static void unlink_part(struct watch_part *part)
{
    if (part->link != NULL) {
        *part->link = part->next;
        if (part->next != NULL) {
            part->next->link = part->link;
        }
        part->link = NULL;
    }
}

static void link_part(struct watch_part *part, struct watch_part **list)
{
    part->next = *list;
    part->link = list;
    if (part->next != NULL) {
        part->next->link = &part->next;
    }
    *list = part;
}

void watch__part_open(struct watch_room *room, struct watch_part *part)
{
    take_slot(room, part);
    watch__part_wait(room, part, 0);
    watch__place(room, part);
}

void watch__part_join(struct watch_part *part, struct watched_group *group)
{
    unlink_part(part);
    part->group = group;
    link_part(part, &group->parts);
}

void watch__part_wait(struct watch_room *room, struct watch_part *part, uint64_t retry_ns)
{
    unlink_part(part);
    part->group = NULL;
    part->id = 0;
    part->begun = false;
    part->retry_ns = retry_ns;
    link_part(part, &room->waiting);
    if (retry_ns != 0) {
        watch__set_timer(room, retry_ns);
    }
}

void watch__part_close(struct watch_room *room, struct watch_part *part)
{
    if (part->id != 0) {
        watch__send(part->group, part, true);
    }
    watch__part_wait(room, part, UINT64_MAX);
    unlink_part(part);
    room->parts[part->slot] = NULL;
    room->free_from = part->slot < room->free_from ? part->slot : room->free_from;
    room->part_count--;
    if (room->part_count == 0) {
        watch__rest(room);
    }
}

/* ---- what the program gets ------------------------------------------------------------------- */

void watch__wake(struct skv_watch *watch, struct skv_watch **ready)
{
    pthread_cond_signal(&watch->changed);
    if (watch->found_nothing && watch->ready != NULL && !watch->is_listed) {
        watch->is_listed = true;
        watch->found_nothing = false;
        watch->calling++;
        watch->next_ready = *ready;
        *ready = watch;
    }
}

static void add_change(struct watch_part *part, const struct msg_key_change *told,
                       enum skv_change_kind kind, struct skv_watch **ready)
{
    struct skv_watch *watch = part->watch;
    uint64_t number = told->number;
    struct bytes key = told->key;
    struct bytes value = told->value;
    struct taken_change *change = mem_alloc(sizeof(*change) + key.size + value.size);
    *change = (struct taken_change){.part = part,
                                    .kind = kind,
                                    .number = number,
                                    .time_ms = told->time_ms,
                                    .ttl_ms = told->ttl_ms,
                                    .txn = told->txn,
                                    .group = part->group != NULL ? part->group->id : 0,
                                    .stamp = told->stamp,
                                    .locked_ms = told->locked_ms,
                                    .key_size = key.size,
                                    .value_size = value.size};
    if (key.size > 0) {
        memcpy(change->bytes, key.data, key.size);
    }
    if (value.size > 0) {
        memcpy(change->bytes + key.size, value.data, value.size);
    }
    *watch->end = change;
    watch->end = &change->next;
    part->bytes += sizeof(*change) + key.size + value.size;
    watch->bytes += sizeof(*change) + key.size + value.size;
    part->queued++;
    part->after = number;
    part->failures = 0;
    watch__wake(watch, ready);
}

/* The servers keep what the program has no room for. */
static void hold_back(struct watch_room *room, struct watch_part *part)
{
    part->held = true;
    watch__send(part->group, part, true);
    watch__part_wait(room, part, UINT64_MAX);
}

static void take_change(struct watched_group *group, const struct msg_key_change *change,
                        struct skv_watch **ready)
{
    for (uint32_t i = 0; i < change->watch_count; i++) {
        struct watch_part *part = find(group, change->watch_ids[i]);
        if (part == NULL || !part->begun || change->number <= part->after) {
            continue; /* cancelled meanwhile */
        }
        if (!watch__admit_change(part, change)) {
            hold_back(group->room, part);
            watch__wake(part->watch, ready);
            continue;
        }
        add_change(part, change, (enum skv_change_kind)change->kind, ready);
        if (part->bytes > part->watch->part_bytes_max &&
            part->watch->bytes > part->watch->shared_bytes_max) {
            hold_back(group->room, part);
        }
    }
}

static void pass(struct watch_part *part, uint64_t number)
{
    part->after = number > part->after ? number : part->after;
    if (part->queued == 0) {
        part->given = part->after;
    }
}

static void take_positions(struct watched_group *group,
                           const struct msg_watch_keys_response *message)
{
    for (struct watch_part *part = group->parts; part != NULL; part = part->next) {
        for (uint32_t i = 0; part->begun && i < message->told_count; i++) {
            if (message->told[i].shard == part->shard) {
                pass(part, message->told[i].after);
                break;
            }
        }
    }
}

/* ---- what is said about a single one --------------------------------------------------------- */

static void part_begun(struct watch_part *part, const struct msg_watch_keys_response *message,
                       struct skv_watch **ready)
{
    struct skv_watch *watch = part->watch;
    LOG_DBG("watch.begun",
            "shard=%u group=%" PRIu64 " after=%" PRIu64 " wanted=%" PRIu64 " lost=%d", part->shard,
            part->group->id, message->after, part->after, message->lost);
    part->begun = true;
    watch__connected(part, ready);
    part->home = part->group->id;
    part->group->failures = 0;
    part->failures = 0;
    watch->refusal = 0;
    if (!part->placed) {
        part->placed = true;
        part->after = message->after;
        part->given = message->after;
        part->asked_ms = message->time_ms;
        part->prepared = message->prepared;
        watch->unplaced--;
        pthread_cond_signal(&watch->changed);
        if (watch->unplaced == 0 && watch->reports_opening) {
            watch__wake(watch, ready);
        }
    } else if (message->lost) {
        watch__stop_awaiting(part);
        add_change(part, &(struct msg_key_change){.number = message->after}, SKV_CHANGE_LOST,
                   ready);
    }
}

static bool has_moved(int error)
{
    return error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING;
}

static void part_refused(struct watch_part *part, const struct msg_watch_keys_response *message)
{
    struct skv_watch *watch = part->watch;
    struct watched_group *group = part->group;
    struct watch_room *room = group->room;
    struct skv_client *client = room->client;
    int error = message->header.error;
    LOG_DBG("watch.refused", "shard=%u group=%" PRIu64 " error=%s after=%" PRIu64 " next=%" PRIu64,
            part->shard, group->id, err_name(error), message->after, message->next_group);
    bool further = part->begun || message->after > part->after;
    if (part->placed) {
        pass(part, message->after);
    }
    if (has_moved(error)) {
        pthread_mutex_lock(&client->mutex);
        router_server_declined(client->router, part->shard, group->id, error,
                               message->header.has_route ? &message->header.route : NULL);
        pthread_mutex_unlock(&client->mutex);
        /* One that is just getting it stays the one to ask. */
        bool waits = error == ERR_SHARD_MOVING && part->home == group->id && !part->begun;
        part->home = message->next_group != 0 ? message->next_group : waits ? part->home : 0;
    } else {
        watch->refusal = error;
        (void)snprintf(watch->refusal_text, sizeof(watch->refusal_text), "%s",
                       message->header.message[0] != '\0' ? message->header.message
                                                          : err_text(error));
        pthread_cond_signal(&watch->changed);
    }
    part->failures = further ? 0 : part->failures + 1;
    if (part->failures > 20) {
        part->home = 0; /* whoever it was, it does not get the shard */
    }
    uint64_t now_ns = clock_now_ns(client->clock);
    watch__part_wait(room, part, now_ns + (further ? 0 : watch__backoff_ns(part->failures)));
}

void watch__deny(struct skv_watch *watch, const char *reason, struct skv_watch **ready)
{
    struct skv_client *client = watch->room->client;
    watch->denied = true;
    watch->refusal = ERR_DENIED;
    (void)snprintf(watch->refusal_text, sizeof(watch->refusal_text), "%s", reason);
    pthread_mutex_lock(&client->mutex);
    router_note_denied(client->router, reason);
    pthread_mutex_unlock(&client->mutex);
    for (uint32_t i = 0; i < watch->part_count; i++) {
        struct watch_part *part = &watch->parts[i];
        if (part->id != 0) {
            watch__send(part->group, part, true);
        }
        watch__part_wait(watch->room, part, UINT64_MAX);
    }
    watch__wake(watch, ready);
}

bool watch__take(struct watched_group *group, const struct msg_watch_keys_response *message,
                 struct skv_watch **ready)
{
    int error = message->header.error;
    if (error == ERR_WRONG_CLUSTER) {
        group->leader[0] = '\0'; /* as if it were down: the next replica is asked */
        return true;
    }
    if (error == ERR_NOT_LEADER || error == ERR_LEADER_LOST || error == ERR_SHUTDOWN ||
        (error != 0 && message->watch_id == 0)) {
        (void)snprintf(group->leader, sizeof(group->leader), "%s",
                       message->header.route.leader_address);
        return true;
    }
    struct watch_part *part = message->watch_id != 0 ? find(group, message->watch_id) : NULL;
    if (part != NULL && error == ERR_DENIED) {
        if (rpc_stream_has_old_certificate(group->stream)) {
            return true; /* the renewed one may be accepted */
        }
        watch__deny(part->watch, message->header.message, ready);
    } else if (part != NULL && error != 0) {
        part_refused(part, message);
    } else if (part != NULL) {
        part_begun(part, message, ready);
    }
    for (uint32_t i = 0; i < message->change_count; i++) {
        take_change(group, &message->changes[i], ready);
    }
    if (message->told_count > 0) {
        take_positions(group, message);
    }
    return false;
}
