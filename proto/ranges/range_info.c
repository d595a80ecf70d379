/* The encoding is u8 paused, varint target_bytes, hot_per_second, merge_after_ms and count, then for
 * each event: u8 kind, u8 why, u32 from, u32 to, varint group, varint config_number. */
#include "proto/ranges/range_info.h"

#include <string.h>

void range_info_init(struct range_info *info)
{
    *info = (struct range_info){.settings = {.target_bytes = RANGE_TARGET_BYTES_DEFAULT,
                                             .hot_per_second = RANGE_HOT_PER_SECOND_DEFAULT,
                                             .merge_after_ms = RANGE_MERGE_AFTER_MS_DEFAULT}};
}

void range_info_add(struct range_info *info, struct range_event event)
{
    if (info->event_count == RANGE_EVENTS_MAX) {
        memmove(info->events, info->events + 1, --info->event_count * sizeof(event));
    }
    info->events[info->event_count++] = event;
}

const char *range_event_name(const struct range_event *event)
{
    static const char *const names[] = {[RANGE_EVENT_SPLIT] = "split",
                                        [RANGE_EVENT_MERGE] = "merge",
                                        [RANGE_EVENT_ADDED] = "add",
                                        [RANGE_EVENT_NOT_EMPTY] = "add-not-empty",
                                        [RANGE_EVENT_TIMED_OUT] = "add-timed-out"};
    return names[event->kind];
}

const char *range_event_reason(const struct range_event *event)
{
    return event->why == CONFIG_JOB_MOVE ? "manual" : config_job_why_name(event->why);
}

void range_info_encode(const struct range_info *info, struct buf *out)
{
    put_u8(out, info->settings.paused ? 1 : 0);
    put_varint(out, info->settings.target_bytes);
    put_varint(out, info->settings.hot_per_second);
    put_varint(out, info->settings.merge_after_ms);
    put_varint(out, info->event_count);
    for (uint32_t i = 0; i < info->event_count; i++) {
        const struct range_event *event = &info->events[i];
        put_u8(out, (uint8_t)event->kind);
        put_u8(out, (uint8_t)event->why);
        put_u32(out, event->from);
        put_u32(out, event->to);
        put_varint(out, event->group);
        put_varint(out, event->config_number);
    }
}

int range_info_decode(struct bytes bytes, struct range_info *out)
{
    range_info_init(out);
    if (bytes.size == 0) {
        return 0;
    }
    struct reader reader = reader_of(bytes);
    out->settings.paused = get_u8(&reader) != 0;
    out->settings.target_bytes = get_varint(&reader);
    out->settings.hot_per_second = get_varint(&reader);
    out->settings.merge_after_ms = get_varint(&reader);
    for (uint64_t count = get_varint(&reader); out->event_count < count;) {
        uint8_t kind = get_u8(&reader);
        if (count > RANGE_EVENTS_MAX || kind < RANGE_EVENT_SPLIT || kind > RANGE_EVENT_TIMED_OUT) {
            return ERR_PROTOCOL;
        }
        struct range_event *event = &out->events[out->event_count++];
        event->kind = (enum range_event_kind)kind;
        event->why = (enum config_job_why)get_u8(&reader);
        event->from = get_u32(&reader);
        event->to = get_u32(&reader);
        event->group = get_varint(&reader);
        event->config_number = get_varint(&reader);
    }
    return reader_done(&reader) ? 0 : ERR_PROTOCOL;
}
