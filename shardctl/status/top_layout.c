/* The lines of `shardctl top`, for people and for programs: see top_screen.h. */
#include "shardctl/status/top_screen.h"

#include "backup/formats/encoding.h"

#include <string.h>

/* ---- for people ---- */

struct lines {
    struct buf *out;
    const struct top_page *page;
    uint32_t count;
    /* of `out`: behind the last line that fits above one that says how many follow */
    size_t cut_at;
};

/* Cut at the page's width, between characters of UTF-8. */
__attribute__((format(printf, 2, 3))) static void line(struct lines *lines, const char *format, ...)
{
    char text[1024];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    size_t size = strlen(text);
    while (size > 0 && text[size - 1] == ' ') {
        size--;
    }
    if (lines->page->width > 0 && size > lines->page->width) {
        size = lines->page->width;
        while (size > 0 && ((unsigned char)text[size] & 0xc0) == 0x80) {
            size--;
        }
    }
    buf_append(lines->out, text, size);
    buf_append(lines->out, "\n", 1);
    lines->count++;
    if (lines->count < lines->page->height) {
        lines->cut_at = lines->out->size;
    }
}

enum { CELL_BYTES = 32 };

static const char *rate_text(const struct top_rates *rates, double per_second, char out[CELL_BYTES])
{
    (void)snprintf(out, CELL_BYTES, rates->known ? "%.0f" : "-", per_second);
    return out;
}

/* "0.21 <1": the mean, and what 99 of 100 were within. */
static const char *times_text(const struct top_times *times, char out[CELL_BYTES])
{
    if (times->per_second <= 0) {
        return "-";
    }
    if (times->within_ms < 0) {
        (void)snprintf(out, CELL_BYTES, "%.2f  >10000", times->mean_ms);
    } else {
        (void)snprintf(out, CELL_BYTES, "%.2f %7.4g", times->mean_ms, times->within_ms);
    }
    return out;
}

static void put_rates(struct lines *lines, const char *name, const char *leader,
                      const struct top_rates *rates, const char *rest)
{
    char reads[CELL_BYTES], writes[CELL_BYTES], failed[CELL_BYTES];
    char read_times[CELL_BYTES], write_times[CELL_BYTES];
    line(lines, "%5s %6s %9s %9s %8s  %15s  %15s %s", name, leader,
         rate_text(rates, rates->reads.per_second, reads),
         rate_text(rates, rates->writes.per_second, writes),
         rate_text(rates, rates->failed, failed), times_text(&rates->reads, read_times),
         times_text(&rates->writes, write_times), rest);
}

static void put_groups(struct lines *lines, const struct top_screen *screen)
{
    uint64_t keys = 0, bytes = 0;
    char rest[96], size[32];
    line(lines, "%5s %6s %9s %9s %8s  %15s  %15s %6s %10s %10s", "GROUP", "LEADER", "READS/S",
         "WRITES/S", "FAILED/S", "READ MS     99%", "WRITE MS    99%", "SHARDS", "KEYS", "SIZE");
    for (size_t i = 0; i < screen->group_count; i++) {
        const struct top_group *group = &screen->groups[i];
        char name[CELL_BYTES], leader[CELL_BYTES] = "none";
        (void)snprintf(name, sizeof(name), "%llu", (unsigned long long)group->id);
        if (group->leader_id != 0) {
            (void)snprintf(leader, sizeof(leader), "%llu", (unsigned long long)group->leader_id);
        }
        (void)snprintf(rest, sizeof(rest), "%6u %10llu %10s", group->shards,
                       (unsigned long long)group->keys, ctl_size_text(group->bytes, size));
        put_rates(lines, name, leader, &group->rates, rest);
        keys += group->keys;
        bytes += group->bytes;
    }
    if (screen->group_count > 1) {
        (void)snprintf(rest, sizeof(rest), "%6u %10llu %10s", screen->shard_count,
                       (unsigned long long)keys, ctl_size_text(bytes, size));
        put_rates(lines, "all", "", &screen->all, rest);
    }
}

static void put_replicas(struct lines *lines, const struct top_screen *screen)
{
    line(lines, "%s", "");
    line(lines, "%5s %7s  %-24s %-10s %10s %10s  %s", "GROUP", "REPLICA", "ADDRESS", "ROLE", "LAG",
         "LOG", "NOTE");
    for (size_t i = 0; i < screen->replica_count; i++) {
        const struct top_replica *replica = &screen->replicas[i];
        char group[CELL_BYTES] = "ctl", id[CELL_BYTES] = "-", lag[CELL_BYTES] = "-", size[32] = "-";
        if (replica->group_id != 0) {
            (void)snprintf(group, sizeof(group), "%llu", (unsigned long long)replica->group_id);
        }
        if (replica->id != 0) {
            (void)snprintf(id, sizeof(id), "%llu", (unsigned long long)replica->id);
        }
        if (replica->has_lag) {
            (void)snprintf(lag, sizeof(lag), "%llu", (unsigned long long)replica->lag);
        }
        if (strcmp(replica->role, "-") != 0) {
            (void)ctl_size_text(replica->log_bytes, size);
        }
        line(lines, "%5s %7s  %-24s %-10s %10s %10s  %s", group, id, replica->address,
             replica->role, lag, size, replica->note);
    }
}

/* Whoever may write keys must not write to this terminal. */
static const char *key_text(struct bytes key, char out[4 * HOT_KEY_BYTES_MAX + 1])
{
    char *at = out;
    for (size_t i = 0; i < key.size; i++) {
        bool plain = key.data[i] >= ' ' && key.data[i] < 0x7f && key.data[i] != '\\';
        at += sprintf(at, plain ? "%c" : "\\x%02x", key.data[i]);
    }
    *at = '\0';
    return out;
}

static void put_keys(struct lines *lines, const struct top_screen *screen)
{
    if (screen->key_count > 0) {
        line(lines, "%s", "");
        line(lines, "%12s %12s  %s", "GROUP", "OPERATIONS/S", "HOT KEY");
    }
    for (size_t i = 0; i < screen->key_count; i++) {
        char text[4 * HOT_KEY_BYTES_MAX + 1];
        const struct msg_hot_key *hot = &screen->keys[i].hot;
        line(lines, "%12llu %12.0f  %s", (unsigned long long)screen->keys[i].group_id,
             screen->keys[i].per_second, key_text(bytes_of(hot->key, hot->key_size), text));
    }
}

/* Where the time went, in the order of its heading; a read has no such steps. */
static const char *parts_text(const struct msg_slow_call *call, char out[4 * CELL_BYTES])
{
    const struct msg_slow_parts *parts = &call->parts;
    if (!call->has_parts) {
        (void)snprintf(out, 4 * CELL_BYTES, "%8s %8s %8s %8s", "-", "-", "-", "-");
    } else {
        (void)snprintf(out, 4 * CELL_BYTES, "%8llu %8llu %8llu %8llu",
                       (unsigned long long)parts->gathered_ms,
                       (unsigned long long)parts->own_disk_ms,
                       (unsigned long long)parts->majority_ms, (unsigned long long)parts->apply_ms);
    }
    return out;
}

static void put_slow(struct lines *lines, const struct top_screen *screen)
{
    if (screen->slow_count > 0) {
        line(lines, "%s", "");
        line(lines, "%5s %5s %9s %8s %8s %8s %8s %8s  %-13s %s", "GROUP", "SHARD", "AGO", "SLOW MS",
             "GATHERED", "OWN DISK", "MAJORITY", "APPLY", "OPERATION", "KEY");
    }
    for (size_t i = 0; i < screen->slow_count; i++) {
        const struct msg_slow_call *call = &screen->slow[i].call;
        char parts[4 * CELL_BYTES], key[4 * HOT_KEY_BYTES_MAX + 1], more[CELL_BYTES] = "";
        char operation[SLOW_OPERATION_BYTES_MAX + CELL_BYTES];
        if (call->operation_count > 1) { /* came together with it */
            (void)snprintf(more, sizeof(more), " +%u", call->operation_count - 1);
        }
        (void)snprintf(operation, sizeof(operation), "%s%s", call->operation, more);
        line(lines, "%5llu %5u %7llu s %8llu %s  %-13s %s",
             (unsigned long long)screen->slow[i].group_id, call->shard,
             (unsigned long long)call->ago_ms / 1000, (unsigned long long)call->took_ms,
             parts_text(call, parts), operation,
             key_text(bytes_of(call->key, call->key_size), key));
    }
}

static void put_shards(struct lines *lines, const struct top_screen *screen)
{
    if (screen->busy_count > 0) {
        line(lines, "%s", "");
        line(lines, "%5s %6s %12s%s", "SHARD", "GROUP", "OPERATIONS/S",
             screen->range_count > 0 ? "  ORDERED PREFIX" : "");
    }
    for (size_t i = 0; i < screen->busy_count; i++) {
        const struct top_shard *shard = &screen->busy[i];
        line(lines, "%5u %6llu %12.0f%s%s", shard->shard, (unsigned long long)shard->group_id,
             shard->per_second, shard->prefix[0] != '\0' ? "  " : "", shard->prefix);
    }
    if (screen->move_count > 0) {
        line(lines, "%s", "");
        line(lines, "%5s %6s %6s  %-24s %s", "MOVES", "FROM", "TO", "COPIED", "STATE");
    }
    for (size_t i = 0; i < screen->move_count && i < TOP_MOVES_MAX; i++) {
        const struct move *move = &screen->moves[i];
        char progress[MOVE_PROGRESS_BYTES];
        line(lines, "%5u %6llu %6llu  %-24s %s", move->shard, (unsigned long long)move->from,
             (unsigned long long)move->to, move_progress(move, progress), move->state);
    }
    if (screen->move_count > TOP_MOVES_MAX) {
        line(lines, "and %zu more; see 'shardctl moves'", screen->move_count - TOP_MOVES_MAX);
    }
}

void top_screen_text(const struct top_screen *screen, const struct top_page *page, struct buf *out)
{
    struct lines lines = {.out = out, .page = page, .cut_at = out->size};
    char ranges[32] = "";
    if (screen->range_count > 0) {
        (void)snprintf(ranges, sizeof(ranges), ", %u range%s", screen->range_count,
                       screen->range_count == 1 ? "" : "s");
    }
    line(
        &lines, "cluster %s, config %llu, %u shard%s%s, %zu group%s, %zu shard%s moving%s",
        page->cluster, (unsigned long long)screen->config, screen->shard_count,
        screen->shard_count == 1 ? "" : "s", ranges, screen->group_count,
        screen->group_count == 1 ? "" : "s", screen->move_count, screen->move_count == 1 ? "" : "s",
        screen->controllers_answer ? "" : "; NO CONTROLLER ANSWERS: showing the last known config");
    line(&lines, "%s", "");
    put_groups(&lines, screen);
    put_replicas(&lines, screen);
    put_keys(&lines, screen);
    put_shards(&lines, screen);
    put_slow(&lines, screen);
    if (page->height > 0 && lines.count > page->height) {
        out->size = lines.cut_at;
        line(&lines, "(%u more lines: enlarge the window, or pipe the output to less)",
             lines.count - page->height + 1);
    }
}

/* ---- for programs ---- */

static json_t *times_json(const struct top_times *times)
{
    json_t *json =
        json_pack("{s:f, s:f}", "per_second", times->per_second, "mean_ms", times->mean_ms);
    /* null: longer than any bound */
    (void)json_object_set_new(json, "p99_below_ms",
                              times->within_ms < 0 ? json_null() : json_real(times->within_ms));
    return json;
}

/* null where nothing is known: nothing is not 0. */
static void set_rates(json_t *json, const struct top_rates *rates)
{
    (void)json_object_set_new(json, "reads",
                              rates->known ? times_json(&rates->reads) : json_null());
    (void)json_object_set_new(json, "writes",
                              rates->known ? times_json(&rates->writes) : json_null());
    (void)json_object_set_new(json, "failed_per_second",
                              rates->known ? json_real(rates->failed) : json_null());
}

static json_t *replicas_json(const struct top_screen *screen, uint64_t group_id)
{
    json_t *array = json_array();
    for (size_t i = 0; i < screen->replica_count; i++) {
        const struct top_replica *replica = &screen->replicas[i];
        if (replica->group_id != group_id) {
            continue;
        }
        json_t *json = json_pack(
            "{s:I, s:s, s:b, s:s, s:I, s:s}", "id", (json_int_t)replica->id, "address",
            replica->address, "answers", strcmp(replica->role, "-") != 0, "role", replica->role,
            "log_bytes", (json_int_t)replica->log_bytes, "note", replica->note);
        (void)json_object_set_new(
            json, "lag", replica->has_lag ? json_integer((json_int_t)replica->lag) : json_null());
        (void)json_array_append_new(array, json);
    }
    return array;
}

static void set_key(json_t *json, struct bytes bytes)
{
    const char *name = "key";
    json_t *text = ctl_json_text(bytes);
    if (text == NULL) { /* no text: as get and ls tell it */
        struct buf encoded = {0};
        encoding_encode(ENCODING_BASE64, bytes, &encoded);
        name = "key_base64";
        text = ctl_json_text(buf_view(&encoded));
        buf_deinit(&encoded);
    }
    (void)json_object_set_new(json, name, text);
}

static json_t *key_json(const struct top_key *key)
{
    json_t *json =
        json_pack("{s:I, s:f}", "group", (json_int_t)key->group_id, "per_second", key->per_second);
    set_key(json, bytes_of(key->hot.key, key->hot.key_size));
    return json;
}

static json_t *slow_json(const struct top_slow *slow)
{
    const struct msg_slow_call *call = &slow->call;
    const struct msg_slow_parts *parts = &call->parts;
    json_t *json =
        json_pack("{s:I, s:I, s:s, s:I, s:I, s:I, s:I}", "ago_ms", (json_int_t)call->ago_ms,
                  "took_ms", (json_int_t)call->took_ms, "operation", call->operation, "operations",
                  (json_int_t)call->operation_count, "shard", (json_int_t)call->shard, "group",
                  (json_int_t)slow->group_id, "replica", (json_int_t)slow->replica_id);
    (void)json_object_set_new(
        json, "parts",
        !call->has_parts
            ? json_null()
            : json_pack("{s:I, s:I, s:I, s:I}", "gathered_ms", (json_int_t)parts->gathered_ms,
                        "own_disk_ms", (json_int_t)parts->own_disk_ms, "majority_ms",
                        (json_int_t)parts->majority_ms, "apply_ms", (json_int_t)parts->apply_ms));
    if (call->key_size > 0) {
        set_key(json, bytes_of(call->key, call->key_size));
    }
    return json;
}

json_t *top_screen_json(const struct top_screen *screen)
{
    json_t *groups = json_array();
    json_t *shards = json_array();
    json_t *keys = json_array();
    json_t *slow = json_array();
    for (size_t i = 0; i < screen->group_count; i++) {
        const struct top_group *group = &screen->groups[i];
        json_t *json =
            json_pack("{s:I, s:I, s:I, s:I, s:I, s:o}", "id", (json_int_t)group->id, "leader",
                      (json_int_t)group->leader_id, "shards", (json_int_t)group->shards, "keys",
                      (json_int_t)group->keys, "bytes", (json_int_t)group->bytes, "replicas",
                      replicas_json(screen, group->id));
        set_rates(json, &group->rates);
        (void)json_array_append_new(groups, json);
    }
    for (size_t i = 0; i < screen->busy_count; i++) {
        const struct top_shard *shard = &screen->busy[i];
        (void)json_array_append_new(
            shards, json_pack("{s:I, s:I, s:f, s:s*}", "shard", (json_int_t)shard->shard, "group",
                              (json_int_t)shard->group_id, "per_second", shard->per_second,
                              "prefix", shard->prefix[0] != '\0' ? shard->prefix : NULL));
    }
    for (size_t i = 0; i < screen->key_count; i++) {
        (void)json_array_append_new(keys, key_json(&screen->keys[i]));
    }
    for (size_t i = 0; i < screen->slow_count; i++) {
        (void)json_array_append_new(slow, slow_json(&screen->slow[i]));
    }
    json_t *json =
        json_pack("{s:I, s:b, s:I, s:o, s:o, s:o, s:o, s:o}", "config", (json_int_t)screen->config,
                  "controllers_answer", screen->controllers_answer, "shards_moving",
                  (json_int_t)screen->move_count, "controllers", replicas_json(screen, 0), "groups",
                  groups, "busiest_shards", shards, "hot_keys", keys, "slow_calls", slow);
    set_rates(json, &screen->all);
    return json;
}
