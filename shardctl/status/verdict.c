/* See verdict.h. */
#include "shardctl/status/verdict.h"

#include "shardctl/node/report.h"

#include <inttypes.h>
#include <string.h>

/* Without spares, unless a redacted map makes ranges look like them. */
static uint32_t count_owned(const struct config *config, uint64_t owner)
{
    const struct config_group *group = config_find_group(config, owner);
    bool may_hide_ranges = config->map->view != 0 && group != NULL && !group->departed;
    uint32_t count = 0;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        count += config->owners[i] == owner &&
                 (may_hide_ranges || !key_interval_is_empty(shard_map_keys(config->map, i)));
    }
    return count;
}

static void list_outages(const struct view *view, json_t *reasons)
{
    const struct config *config = view->config;
    if (count_owned(config, 0) > 0) {
        (void)json_array_append_new(
            reasons, json_sprintf("%u shards are not assigned to a group", count_owned(config, 0)));
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        uint64_t id = config->groups[i].id;
        if (count_owned(config, id) > 0 && view_leader(view, id) == NULL) {
            (void)json_array_append_new(reasons,
                                        json_sprintf("no leader of group %" PRIu64 " answers", id));
        }
    }
}

static void list_faults(const struct view *view, json_t *reasons)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        const struct config_group *group = config_find_group(view->config, replica->group_id);
        const char *fault = replica->error != 0 ? "does not answer" : replica->status->attention;
        const struct view_replica *leader = view_leader(view, replica->group_id);
        for (uint32_t k = 0; leader != NULL && k < leader->status->member_count; k++) {
            const struct msg_member *member = &leader->status->members[k];
            if (fault[0] == '\0' && member->id == replica->id && !member->active) {
                fault = "has no contact with its leader";
            }
        }
        if (fault[0] != '\0' && view_is_member(view, replica) &&
            (group == NULL || !view_may_be_gone(view->config, group))) {
            (void)json_array_append_new(reasons, json_sprintf("%s %s", replica->address, fault));
        }
    }
}

/* Corruption does not stop a group, so neither of the above shows it. */
static void list_corruption(const struct view *view, json_t *reasons)
{
    for (uint32_t i = 0; i < view->config->group_count; i++) {
        uint64_t id = view->config->groups[i].id;
        const struct view_replica *leader = view_leader(view, id);
        if (leader != NULL && (leader->status->scrub.difference_count > 0 ||
                               leader->status->scrub.mismatch_count > 0)) {
            (void)json_array_append_new(
                reasons,
                json_sprintf("group %" PRIu64 " has corrupt rows; run 'shardctl health'", id));
        }
    }
}

json_t *verdict_create(struct ctl *ctl, const struct view *view)
{
    json_t *reasons = json_array();
    json_t *report = NULL;
    list_outages(view, reasons);
    bool is_unavailable = json_array_size(reasons) > 0;
    if (ctl->controller_members[0] != '\0') {
        ctl->quiet = true;
        (void)report_fetch(ctl, &report);
        ctl->quiet = false;
    }
    if (report != NULL &&
        (!is_unavailable || strcmp(json_text(report, "health"), "unavailable") == 0)) {
        json_decref(reasons);
        return report;
    }
    list_faults(view, reasons);
    list_corruption(view, reasons);
    if (report == NULL && ctl->controller_members[0] != '\0') {
        (void)json_array_append_new(reasons, json_string(VERDICT_NO_REPORT));
    }
    const char *health = is_unavailable                 ? "unavailable"
                         : json_array_size(reasons) > 0 ? "degraded"
                                                        : "healthy";
    report = report != NULL ? report : json_object();
    (void)json_object_update_new(report,
                                 json_pack("{s:s, s:o}", "health", health, "reasons", reasons));
    return report;
}
