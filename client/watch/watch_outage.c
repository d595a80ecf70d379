/* Tracks how long the parts of a watch have been without a leader. See watch_internal.h. */
#include "client/watch/watch_internal.h"

#define OUTAGE_NS (SKV_WATCH_OUTAGE_MS * NS_PER_MS)

static void schedule_check(struct watch_room *room, uint64_t due_ns)
{
    if (room->outage_check_ns == 0 || due_ns < room->outage_check_ns) {
        room->outage_check_ns = due_ns;
        watch__set_timer(room, due_ns);
    }
}

void watch__disconnected(struct watch_part *part, uint64_t since_ns)
{
    if (part->disconnected_ns == 0) {
        part->disconnected_ns = since_ns;
        schedule_check(part->watch->room, since_ns + OUTAGE_NS);
    }
}

static void begin_outage(struct skv_watch *watch, uint64_t since_ns, struct skv_watch **ready)
{
    if (watch->outage_count++ == 0) {
        watch->outage_since_ns = since_ns;
        watch__wake(watch, ready);
    }
}

void watch__note_stale_map(struct skv_watch *watch, bool is_stale, struct skv_watch **ready)
{
    uint64_t now_ns = clock_now_ns(watch->room->client->clock);
    if (!watch__lacks_shards(watch)) {
        if (watch->in_map_outage && --watch->outage_count == 0) {
            watch__wake(watch, ready);
        }
        watch->in_map_outage = false;
        watch->stale_map_ns = 0;
    } else if (is_stale && watch->stale_map_ns == 0) {
        watch->stale_map_ns = now_ns;
    } else if (is_stale && !watch->in_map_outage && now_ns >= watch->stale_map_ns + OUTAGE_NS) {
        watch->in_map_outage = true;
        begin_outage(watch, watch->stale_map_ns, ready);
    }
}

void watch__connected(struct watch_part *part, struct skv_watch **ready)
{
    if (part->in_outage && --part->watch->outage_count == 0) {
        watch__wake(part->watch, ready);
    }
    part->in_outage = false;
    part->disconnected_ns = 0;
}

void watch__check_outages(struct watch_room *room, uint64_t now_ns, struct skv_watch **ready)
{
    if (room->outage_check_ns == 0) {
        return;
    }
    if (now_ns < room->outage_check_ns) {
        watch__set_timer(room, room->outage_check_ns);
        return;
    }
    room->outage_check_ns = 0;
    for (uint32_t i = 0; i < room->parts.count; i++) {
        struct watch_part *part = room->parts.items[i];
        if (part == NULL || part->disconnected_ns == 0 || part->in_outage) {
            continue;
        }
        if (now_ns < part->disconnected_ns + OUTAGE_NS) {
            schedule_check(room, part->disconnected_ns + OUTAGE_NS);
            continue;
        }
        part->in_outage = true;
        begin_outage(part->watch, part->disconnected_ns, ready);
    }
}

uint64_t skv_watch_outage_ms(struct skv_watch *watch)
{
    struct watch_room *room = watch->room;
    if (client__is_inherited(room->client)) {
        return 0;
    }
    pthread_mutex_lock(&room->mutex);
    uint64_t outage_ns =
        watch->outage_count > 0 ? clock_now_ns(room->client->clock) - watch->outage_since_ns : 0;
    pthread_mutex_unlock(&room->mutex);
    return outage_ns / NS_PER_MS;
}
