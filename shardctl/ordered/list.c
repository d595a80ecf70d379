/* `ordered list`: the prefixes, their ranges, the settings and recent changes. */
#include "shardctl/ordered/ordered_internal.h"

#include <inttypes.h>

enum { EVENTS_PRINTED_MAX = 10 };

/* Sets `name`, or `name`_base64 if the key is not text or an encoding was requested. */
static void set_key(json_t *object, const char *name, struct bytes key, enum encoding encoding)
{
    json_t *text = encoding == ENCODING_PLAIN ? ctl_json_text(key) : NULL;
    char field[32];
    (void)snprintf(field, sizeof(field), "%s%s", name, text == NULL ? "_base64" : "");
    if (text == NULL) {
        struct buf encoded = {0};
        encoding_encode(ENCODING_BASE64, key, &encoded);
        text = ctl_json_text(buf_view(&encoded));
        buf_deinit(&encoded);
    }
    (void)json_object_set_new(object, field, text);
}

static json_t *shard_json(const struct config *config, uint32_t shard)
{
    const struct config_job *job = config_find_job(config, shard);
    return json_pack("{s:I, s:I, s:o}", "shard", (json_int_t)shard, "group",
                     (json_int_t)config->owners[shard], "moving_to",
                     job != NULL ? json_integer((json_int_t)job->to) : json_null());
}

static json_t *prefix_json(const struct config *config, struct key_interval prefix,
                           enum encoding encoding)
{
    json_t *object = json_object();
    json_t *ranges = json_array();
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(config->map, prefix, &first);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t shard = config->map->order[first + i];
        json_t *range = shard_json(config, shard);
        set_key(range, "start", shard_map_keys(config->map, shard).start, encoding);
        set_key(range, "end", shard_map_keys(config->map, shard).end, encoding);
        (void)json_array_append_new(ranges, range);
    }
    set_key(object, "prefix", prefix.start, encoding);
    (void)json_object_set_new(object, "ranges", ranges);
    return object;
}

static json_t *number_or_null(uint64_t number)
{
    return number != 0 ? json_integer((json_int_t)number) : json_null();
}

static json_t *event_json(const struct range_event *event)
{
    return json_pack("{s:I, s:s, s:s, s:o, s:o, s:o}", "config", (json_int_t)event->config_number,
                     "kind", range_event_name(event), "reason", range_event_reason(event), "from",
                     number_or_null(event->from), "to", number_or_null(event->to), "group",
                     number_or_null(event->group));
}

static json_t *list_json(const struct config *config, const struct range_info *info,
                         enum encoding encoding)
{
    const struct shard_map *map = config->map;
    json_t *prefixes = json_array();
    json_t *spares = json_array();
    json_t *history = json_array();
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        (void)json_array_append_new(prefixes, prefix_json(config, map->prefixes[i].keys, encoding));
    }
    for (uint32_t shard = map->hash_count; shard < map->shard_count; shard++) {
        if (map->view == 0 && key_interval_is_empty(shard_map_keys(map, shard))) {
            (void)json_array_append_new(spares, shard_json(config, shard));
        }
    }
    for (uint32_t i = 0; i < info->event_count; i++) {
        (void)json_array_append_new(history, event_json(&info->events[i]));
    }
    json_t *list = json_pack("{s:I, s:b, s:I, s:I, s:I, s:o, s:o, s:o}", "config",
                             (json_int_t)config->number, "paused", info->settings.paused,
                             "range_bytes", (json_int_t)info->settings.target_bytes, "hot_ops",
                             (json_int_t)info->settings.hot_per_second, "merge_after_ms",
                             (json_int_t)info->settings.merge_after_ms, "prefixes", prefixes,
                             "spares", spares, "history", history);
    if (!key_interval_is_empty(map->fence)) {
        set_key(list, "adding", map->fence.start, encoding);
    }
    (void)json_object_set_new(list, "redacted", json_boolean(map->view != 0));
    return list;
}

/* Bounds come from applications' keys, so control characters must not reach the terminal. */
static void print_key(struct bytes key, enum encoding encoding)
{
    struct buf text = {0};
    encoding_encode(encoding, key, &text);
    for (size_t i = 0; i < text.size; i++) {
        uint8_t byte = text.data[i];
        printf(byte >= ' ' && byte <= '~' && byte != '\\' ? "%c" : "\\x%02x", byte);
    }
    buf_deinit(&text);
}

static void print_prefix(const struct config *config, struct key_interval prefix,
                         enum encoding encoding)
{
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(config->map, prefix, &first);
    print_key(prefix.start, encoding);
    printf(" has %u range%s\n%7s %7s  %s\n", count, count == 1 ? "" : "s", "SHARD", "GROUP",
           "START");
    for (uint32_t i = 0; i < count; i++) {
        uint32_t shard = config->map->order[first + i];
        const struct config_job *job = config_find_job(config, shard);
        printf("%7u %7" PRIu64 "  ", shard, config->owners[shard]);
        print_key(shard_map_keys(config->map, shard).start, encoding);
        if (job != NULL) {
            printf("  (migrating to group %" PRIu64 ": %s)", job->to,
                   config_job_why_name(job->why));
        }
        printf("\n");
    }
    printf("\n");
}

static void print_list(const struct config *config, const struct range_info *info,
                       enum encoding encoding)
{
    const struct shard_map *map = config->map;
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        print_prefix(config, map->prefixes[i].keys, encoding);
    }
    if (map->view != 0) {
        printf("ranges and bounds outside your permissions are hidden\n");
    }
    if (!key_interval_is_empty(map->fence)) {
        print_key(map->fence.start, encoding);
        printf(" is being added\n");
    } else if (map->prefix_count == 0) {
        printf("no ordered prefixes; add one with 'shardctl ordered add PREFIX'\n");
    }
    char size[32];
    printf("automatic splits and merges: %s (range size %s, hot from %" PRIu64
           " operations/s, merge after %" PRIu64 "s)\n",
           info->settings.paused ? "paused" : "on",
           ctl_size_text(info->settings.target_bytes, size), info->settings.hot_per_second,
           info->settings.merge_after_ms / 1000);
    uint32_t count = info->event_count;
    for (uint32_t i = count > EVENTS_PRINTED_MAX ? count - EVENTS_PRINTED_MAX : 0; i < count; i++) {
        const struct range_event *event = &info->events[i];
        if (event->kind == RANGE_EVENT_SPLIT || event->kind == RANGE_EVENT_MERGE) {
            printf("config %" PRIu64 ": %s from shard %u to shard %u (%s)\n", event->config_number,
                   range_event_name(event), event->from, event->to, range_event_reason(event));
        }
    }
}

int ordered__list(struct ctl *ctl, enum encoding encoding)
{
    struct msg_query_response state;
    struct range_info defaults;
    range_info_init(&defaults);
    int code =
        ctl_query_more(ctl, (struct msg_query_request){.latest = true, .with_moved = true}, &state);
    const struct range_info *info = state.ranges != NULL ? state.ranges : &defaults;
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(list_json(state.config, info, encoding));
    } else if (code == CTL_DONE) {
        print_list(state.config, info, encoding);
    }
    msg_query_response_deinit(&state);
    return code;
}
