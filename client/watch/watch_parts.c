/* The parts of a watch, and what becomes of them by what servers say. See watch_internal.h.
 * Thread: any, with room->mutex. */
#include "client/watch/watch_internal.h"

#include "base/assert.h"
#include "base/log.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- parts by id ----------------------------------------------------------------------------- */

static void take_slot(struct watch_room *room, struct watch_part *part)
{
    if (room->part_count == room->parts.count) {
        ARRAY_PUSH(&room->parts, NULL);
    }
    uint32_t slot = room->free_from;
    while (room->parts.items[slot] != NULL) {
        slot++;
    }
    room->parts.items[slot] = part;
    room->free_from = slot + 1;
    room->part_count++;
    part->slot = slot;
}

static struct watch_part *find(const struct watched_group *group, uint64_t id)
{
    const struct watch_room *room = group->room;
    uint64_t slot = id & ((1u << WATCH_SLOT_BITS) - 1);
    struct watch_part *part = slot < room->parts.count ? room->parts.items[slot] : NULL;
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

void watch__part_start(struct watch_part *part)
{
    struct watch_room *room = part->watch->room;
    if (part->held) {
        return; /* it starts when it is released */
    }
    if (!part->active) {
        take_slot(room, part);
        part->active = true;
    } else if (part->id != 0) {
        watch__send(part->group, part, true);
    }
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

void watch__part_stop(struct watch_part *part, struct skv_watch **ready)
{
    struct watch_room *room = part->watch->room;
    if (!part->active) {
        return;
    }
    part->active = false;
    part->held = false;
    part->watch->paused_count -= part->refused_bytes != 0;
    part->refused_bytes = 0;
    watch__stop_awaiting(part);
    watch__connected(part, ready);
    if (part->id != 0) {
        watch__send(part->group, part, true);
    }
    watch__part_wait(room, part, UINT64_MAX);
    unlink_part(part);
    room->parts.items[part->slot] = NULL;
    room->free_from = part->slot < room->free_from ? part->slot : room->free_from;
    room->part_count--;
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

struct taken_change *watch__enqueue(struct watch_part *part, const struct msg_key_change *told)
{
    struct skv_watch *watch = part->watch;
    uint64_t number = told->number;
    struct bytes key = told->key;
    struct bytes value = told->value;
    struct taken_change *change = mem_alloc(sizeof(*change) + key.size + value.size);
    *change = (struct taken_change){.part = part,
                                    .kind = (enum skv_change_kind)told->kind,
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
    return change;
}

void watch__report_loss(struct watch_part *part, uint64_t number, struct skv_watch **ready)
{
    watch__enqueue(part, &(struct msg_key_change){.number = number})->kind = SKV_CHANGE_LOST;
    watch__wake(part->watch, ready);
}

/* Up to this total, a shard may exceed its share. Holding it back discards all that is in flight. */
static uint64_t shared_bytes_max(const struct skv_watch *watch)
{
    return watch->parts.count > 1 ? watch->bytes_max / 2 : 0;
}

/* So that no shard keeps the others out. */
static uint64_t part_bytes_max(const struct skv_watch *watch)
{
    return (watch->bytes_max - shared_bytes_max(watch)) / watch->parts.count;
}

struct taken_change *watch__dequeue(struct skv_watch *watch)
{
    struct taken_change *first = watch->first;
    struct watch_part *part = first->part;
    watch->first = first->next;
    watch->end = watch->first == NULL ? &watch->first : watch->end;
    part->bytes -= sizeof(*first) + first->key_size + first->value_size;
    watch->bytes -= sizeof(*first) + first->key_size + first->value_size;
    part->queued--;
    part->given = part->queued == 0 ? part->after : first->number;
    if (part->held && part->refused_bytes == 0 && part->bytes <= part_bytes_max(watch) / 2) {
        part->held = false;
        watch__place(watch->room, part);
    }
    return first;
}

/* The servers keep what the program has no room for. */
static void hold_back(struct watch_room *room, struct watch_part *part)
{
    part->held = true;
    watch__send(part->group, part, true);
    watch__part_wait(room, part, UINT64_MAX);
}

static void pass(struct watch_part *part, uint64_t number)
{
    part->after = number > part->after ? number : part->after;
    if (part->queued == 0) {
        part->given = part->after;
    }
}

/* True: it is to be delivered. */
static bool take_marker(struct watch_part *part, const struct msg_key_change *change,
                        struct skv_watch **ready)
{
    struct change_marker marker;
    bool is_valid = change_marker_decode(change->number, change->key, change->value, &marker);
    ASSERT(is_valid); /* the response's decoder has checked it */
    if (watch__reads_spans(part)) {
        watch__follow_marker(part, change->number, &marker, ready);
    }
    return part->watch->is_journal && watch__journal_passes(part, &marker, ready);
}

static void take_change(struct watch_part *part, const struct msg_key_change *change,
                        struct skv_watch **ready)
{
    struct skv_watch *watch = part->watch;
    bool is_marker = change->kind == KEY_MARKER;
    if (!is_marker && watch__reads_spans(part) && !watch__has_change(part, change)) {
        pass(part, change->number);
        return;
    }
    if (!watch__admit_change(part, change)) {
        hold_back(watch->room, part);
        watch__wake(watch, ready);
        return;
    }
    if (!is_marker || take_marker(part, change, ready)) {
        (void)watch__enqueue(part, change);
        watch__wake(watch, ready);
    }
    if (part->begun && watch->bytes > shared_bytes_max(watch) &&
        part->bytes > part_bytes_max(watch)) {
        hold_back(watch->room, part);
    }
}

static void take_changes(struct watched_group *group, const struct msg_watch_keys_response *message,
                         struct skv_watch **ready)
{
    for (uint32_t at = 0; at < message->change_count; at++) {
        const struct msg_key_change *change = &message->changes[at];
        for (uint32_t i = 0; i < change->watch_count; i++) {
            struct watch_part *part = find(group, change->watch_ids[i]); /* NULL: cancelled */
            if (part != NULL && part->begun && change->number > part->after) {
                take_change(part, change, ready);
            }
        }
    }
}

static int by_shard(const void *a, const void *b)
{
    const struct msg_shard_position *first = a;
    const struct msg_shard_position *second = b;
    return (first->shard > second->shard) - (first->shard < second->shard);
}

static void take_positions(struct watched_group *group, struct msg_shard_position *told,
                           size_t count)
{
    qsort(told, count, sizeof(*told), by_shard);
    for (struct watch_part *part = group->parts; part != NULL; part = part->next) {
        const struct msg_shard_position wanted = {.shard = part->shard};
        const struct msg_shard_position *found =
            bsearch(&wanted, told, count, sizeof(*told), by_shard);
        if (part->begun && found != NULL) {
            pass(part, found->after);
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
    watch->last_group = part->home;
    if (watch__reads_spans(part)) {
        watch__range_begun(part, message, ready);
    } else if (!part->placed) {
        part->placed = true;
        part->after = message->after;
        part->given = message->after;
        part->asked_ms = message->time_ms;
        part->prepared = message->prepared;
        watch->unplaced--;
    } else if (message->lost) {
        watch__stop_awaiting(part);
        watch__report_loss(part, message->after, ready);
    }
    if (message->prefix_version != 0) {
        pass(part, message->after);
        watch__note_prefixes(part, message);
    }
    if (watch->is_journal) {
        watch__grow_journal(watch, message->shard_count);
    }
    /* A loss in mid-stream may hide a split, and only the answer to a request counts the shards. */
    if (watch->is_journal && message->lost && message->shard_count == 0 &&
        part->shard >= watch->hash_count) {
        watch__part_start(part);
    }
    watch__check_opened(watch, ready);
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
    for (uint32_t i = 0; i < watch->parts.count; i++) {
        struct watch_part *part = watch->parts.items[i];
        if (part->id != 0) {
            watch__send(part->group, part, true);
        }
        if (part->active) {
            watch__part_wait(watch->room, part, UINT64_MAX);
        }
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
    take_changes(group, message, ready);
    if (message->told_count > 0) {
        take_positions(group, message->told, message->told_count);
    }
    return false;
}
