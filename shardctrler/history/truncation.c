/* Which segments the groups still need, and the removal of the others. See history.h.
 *
 * A segment has up to 64 configs: a full one, and then differences. A group that needs a config
 * pins its segment. With each query, a leader reports the config that its group has applied. The
 * controllers commit these reports, which release pins, and remove old segments without pins.
 *   - A group that is down pins only segments that change its shards. A fence or a new ordered
 *     prefix changes the keys of every hash shard.
 *   - The destination of an unfinished migration cannot apply the next config, so its pin stays.
 *   - The pins of a group that has left lapse once the others have released all old segments,
 *     and thus have its data.
 *
 * A leader that asks for a truncated config gets the next one that exists. Each replica checks
 * that the skip changes none of its shards. A new group starts just before the config that gives
 * it its first shard, or at the newest. It stores only its current config.
 *
 * From 256 configs on, `config save` writes only the pinned segments and the last two. A
 * controller saves its state every 1,024 changes, which bounds the replay at startup.
 * `test_controller_start N` prints its memory and startup CPU time after N splits and merges. */
#include "shardctrler/history/history_internal.h"

#include "base/min_max.h"
#include "proto/instance_id.h"
#include "proto/node_level.h"
#include "proto/ranges/config_change.h"
#include <stdlib.h>

enum {
    RECENT_SEGMENTS_MIN = 2,
    UNTOUCHED_CONFIGS = 256, /* a shorter history is not worth a log entry */
};

static void add_pin(struct history_segment *segment, const struct config_group *group,
                    uint64_t number)
{
    if (group == NULL) {
        return;
    }
    const struct history_pin pin = {.group_id = group->id,
                                    .lineage = group->foundation & INSTANCE_ID_LINEAGE_MASK,
                                    .first = number,
                                    .last = number};
    for (size_t i = 0; i < segment->pins.count; i++) {
        struct history_pin *known = &segment->pins.items[i];
        if (known->group_id == pin.group_id && known->lineage == pin.lineage) {
            known->last = number;
            return;
        }
    }
    ARRAY_PUSH(&segment->pins, pin);
}

void history__pin(struct history *history, const struct config *config)
{
    struct history_segment *segment = &history->segments.items[history->segments.count - 1];
    const struct config *before = history->latest;
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        if (config_changes_shard(before, config, shard)) {
            add_pin(segment, config_find_group(before, config_holder(before, shard)),
                    config->number);
            add_pin(segment, config_find_group(config, config_holder(config, shard)),
                    config->number);
        }
    }
}

static bool is_instance(const struct history_pin *pin, uint64_t instance_id)
{
    return pin->lineage == 0 || instance_id == 0 ||
           pin->lineage == (instance_id & INSTANCE_ID_LINEAGE_MASK);
}

/* With `listed`, only the groups of that config count. */
static bool is_pinned(const struct history_segment *segment, const struct config *listed)
{
    for (size_t i = 0; i < segment->pins.count; i++) {
        const struct history_pin *pin = &segment->pins.items[i];
        const struct config_group *group =
            listed != NULL ? config_find_group(listed, pin->group_id) : NULL;
        if (!pin->is_released &&
            (listed == NULL || (group != NULL && is_instance(pin, group->foundation)))) {
            return true;
        }
    }
    return false;
}

/* ---- skipping ---- */

/* The config before the first one that changes the group's shards. */
static uint64_t find_start(const struct history *history, uint64_t group_id)
{
    for (size_t i = 0; i < history->segments.count; i++) {
        const struct history_segment *segment = &history->segments.items[i];
        for (size_t j = 0; j < segment->pins.count; j++) {
            if (segment->pins.items[j].group_id == group_id) {
                return segment->pins.items[j].first - 1;
            }
        }
    }
    return history->latest->number;
}

uint64_t history_skip(const struct history *history, uint64_t number, uint64_t group_id)
{
    if (number == 1 && group_id != 0) {
        uint64_t start = find_start(history, group_id);
        number = max_of(number, start);
    }
    for (size_t i = 0; i < history->segments.count; i++) {
        const struct history_segment *segment = &history->segments.items[i];
        if (number < segment->first + segment->count &&
            (group_id != 0 || !history->is_unlimited ||
             history->latest->number < UNTOUCHED_CONFIGS ||
             i + RECENT_SEGMENTS_MIN >= history->segments.count || is_pinned(segment, NULL))) {
            return max_of(number, segment->first);
        }
    }
    return number;
}

/* ---- truncating ---- */

void history_report_encode(const struct history_report *report, struct buf *out)
{
    put_varint(out, report->group_id);
    put_u64(out, report->instance_id);
    put_varint(out, report->applied);
}

struct reports {
    ARRAY(struct history_report) list;
};

static void decode_reports(struct bytes bytes, struct reports *out)
{
    struct reader reader = reader_of(bytes);
    while (reader_left(&reader) > 0 && out->list.count < HISTORY_REPORTS_MAX) {
        struct history_report report = {.group_id = get_varint(&reader)};
        report.instance_id = get_u64(&reader);
        report.applied = get_varint(&reader);
        if (reader.failed) {
            return;
        }
        ARRAY_PUSH(&out->list, report);
    }
}

/* A group applies a config only once it has the shards of the previous one. A recovered group may
 * report less than before, which restores its pins. */
static bool is_released(const struct history_pin *pin, const struct reports *reports)
{
    uint64_t applied = UINT64_MAX;
    for (size_t i = 0; i < reports->list.count; i++) {
        const struct history_report *report = &reports->list.items[i];
        if (report->group_id == pin->group_id && is_instance(pin, report->instance_id)) {
            applied = min_of(applied, report->applied);
        }
    }
    return applied == UINT64_MAX ? pin->is_released : applied > pin->last;
}

/* Whether a pin changes. Those of the last segment may still grow, so they stay. */
static bool update_pins(const struct history *history, struct bytes encoded, bool is_dry_run)
{
    struct reports reports = {0};
    bool changes = false;
    decode_reports(encoded, &reports);
    for (size_t i = 0; i + 1 < history->segments.count; i++) {
        struct history_segment *segment = &history->segments.items[i];
        for (size_t j = 0; j < segment->pins.count; j++) {
            struct history_pin *pin = &segment->pins.items[j];
            bool released = is_released(pin, &reports);
            changes |= released != pin->is_released;
            pin->is_released = is_dry_run ? pin->is_released : released;
        }
    }
    ARRAY_DEINIT(&reports.list);
    return changes;
}

static bool all_can_skip(const struct config *config)
{
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (!config->groups[i].departed && config->groups[i].level < NODE_LEVEL_V0_4) {
            return false;
        }
    }
    return true;
}

/* The number of segments before the recent ones. */
static size_t count_old(const struct history *history)
{
    if (history_complete_from(history) == 0 && !all_can_skip(history->latest)) {
        return 0;
    }
    size_t count = history->segments.count - 1;
    size_t configs = 0;
    size_t bytes = 0;
    while (count > 0 && configs < HISTORY_RECENT_CONFIGS && bytes < HISTORY_RECENT_BYTES) {
        count--;
        configs += history->segments.items[count].count;
        bytes += history->segments.items[count].records.size;
    }
    return count;
}

/* A removed group may never report again. Its pins lapse once every group of the first recent config
 * has passed the old ones, because those groups then have all data. */
static bool have_pins_lapsed(const struct history *history, size_t old_count)
{
    struct config *listed = NULL;
    bool lapsed = old_count > 0 &&
                  history_get(history, history->segments.items[old_count].first, &listed) == 0;
    for (size_t i = 0; lapsed && i < old_count; i++) {
        lapsed = !is_pinned(&history->segments.items[i], listed);
    }
    config_free(listed);
    return lapsed;
}

bool history_wants_truncation(const struct history *history, struct bytes reports)
{
    if (history->latest->number < UNTOUCHED_CONFIGS) {
        return false;
    }
    size_t old_count = count_old(history);
    for (size_t i = 0; i < old_count; i++) {
        if (!is_pinned(&history->segments.items[i], NULL)) {
            return true;
        }
    }
    return !history->is_unlimited || update_pins(history, reports, true) ||
           have_pins_lapsed(history, old_count);
}

void history_truncate(struct history *history, struct bytes reports)
{
    history->is_unlimited = true;
    (void)update_pins(history, reports, false);
    size_t old_count = count_old(history);
    bool lapsed = have_pins_lapsed(history, old_count);
    size_t kept = 0;
    for (size_t i = 0; i < history->segments.count; i++) {
        struct history_segment *segment = &history->segments.items[i];
        if (i >= old_count || (!lapsed && is_pinned(segment, NULL))) {
            history->segments.items[kept++] = *segment;
        } else {
            buf_deinit(&segment->records);
            ARRAY_DEINIT(&segment->pins);
        }
    }
    history->segments.count = kept;
}
