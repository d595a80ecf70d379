/* status: what the servers say of themselves. Thread: main. */
#include "base/terminal/terminal.h"
#include "base/threads/thread.h"
#include "shardctl/backup/schedule/schedule.h"
#include "shardctl/node/report.h"
#include "shardctl/status/advice.h"
#include "shardctl/status/judge.h"
#include "shardctl/status/ranges.h"
#include "shardctl/status/scrub.h"
#include "shardctl/status/verdict.h"
#include "shardctl/view.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Hash shards only. */
static uint32_t count_owned(const struct config *config, uint64_t owner)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config->map->hash_count; i++) {
        count += config->owners[i] == owner;
    }
    return count;
}

static bool is_moving(const struct config *config, uint64_t group_id,
                      const struct msg_shard_status *shard)
{
    return (shard->state == SHARD_PULLING || shard->state == SHARD_FROZEN ||
            shard->state == SHARD_DROPPING) &&
           !view_shard_is_settled(config, group_id, shard);
}

/* Shards nobody owns, whose data this group keeps for the next one that joins. */
static uint32_t count_kept(const struct config *config, uint64_t group_id,
                           const struct view_replica *leader)
{
    uint32_t count = 0;
    for (uint32_t i = 0; leader != NULL && i < leader->status->shard_count; i++) {
        const struct msg_shard_status *shard = &leader->status->shards[i];
        count += shard->state == SHARD_FROZEN && view_shard_is_settled(config, group_id, shard);
    }
    return count;
}

/* ---- for programs ---- */

json_t *view_replica_json(const struct view_replica *replica)
{
    json_t *json =
        json_pack("{s:I, s:s}", "id", (json_int_t)replica->id, "address", replica->address);
    const struct msg_status_response *status = replica->status;
    if (replica->error != 0) {
        (void)json_object_set_new(json, "error", json_string(err_name(replica->error)));
        (void)json_object_set_new(
            json, "message",
            json_string(replica->text[0] != '\0' ? replica->text : err_text(replica->error)));
        return json;
    }
    (void)json_object_update_new(
        json,
        json_pack("{s:s, s:s, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I}", "role", status->role,
                  "version", status->version, "term", (json_int_t)status->term, "leader",
                  (json_int_t)status->leader_id, "commit", (json_int_t)status->commit, "applied",
                  (json_int_t)status->applied, "log_first", (json_int_t)status->log_first,
                  "log_last", (json_int_t)status->log_last, "log_bytes",
                  (json_int_t)status->log_bytes, "config", (json_int_t)status->config_number));
    (void)json_object_set_new(json, "attention", json_string(status->attention));
    (void)json_object_update_new(json, json_pack("{s:b, s:b}", "exposed_plaintext",
                                                 status->exposed_plaintext, "exposed_without_auth",
                                                 status->exposed_without_auth));
    if (status->foundation != 0) { /* in hexadecimal: many programs read numbers as doubles */
        char foundation[24];
        (void)snprintf(foundation, sizeof(foundation), "%016llx",
                       (unsigned long long)status->foundation);
        (void)json_object_set_new(json, "foundation", json_string(foundation));
    }
    if (status->disk_total_bytes != 0) {
        (void)json_object_update_new(
            json, json_pack("{s:I, s:I}", "disk_free_bytes", (json_int_t)status->disk_free_bytes,
                            "disk_total_bytes", (json_int_t)status->disk_total_bytes));
    }
    return json;
}

static json_t *replicas_json(const struct view *view, uint64_t group_id)
{
    json_t *array = json_array();
    for (size_t i = 0; i < view->count; i++) {
        if (view->replicas[i].group_id == group_id) {
            json_t *json = view_replica_json(&view->replicas[i]);
            (void)json_object_set_new(json, "member",
                                      json_boolean(view_is_member(view, &view->replicas[i])));
            (void)json_array_append_new(array, json);
        }
    }
    return array;
}

static json_t *moving_json(const struct config *config, uint64_t group_id,
                           const struct view_replica *leader)
{
    json_t *array = json_array();
    for (uint32_t i = 0; leader != NULL && i < leader->status->shard_count; i++) {
        const struct msg_shard_status *shard = &leader->status->shards[i];
        if (is_moving(config, group_id, shard)) {
            (void)json_array_append_new(
                array, json_pack("{s:I, s:s, s:I, s:I}", "shard", (json_int_t)shard->shard, "state",
                                 shard_state_name(shard->state), "config",
                                 (json_int_t)shard->config_number, "moved_bytes",
                                 (json_int_t)shard->moved_bytes));
        }
    }
    return array;
}

static void sizes(const struct view_replica *leader, uint64_t *keys, uint64_t *bytes)
{
    *keys = 0;
    *bytes = 0;
    for (uint32_t i = 0; leader != NULL && i < leader->status->shard_count; i++) {
        *keys += leader->status->shards[i].keys;
        *bytes += leader->status->shards[i].bytes;
    }
}

static void print_json(const struct ctl *ctl, const struct view *view, const json_t *verdict)
{
    const struct config *config = view->config;
    json_t *groups = json_array();
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        const struct view_replica *leader = view_leader(view, group->id);
        uint64_t keys;
        uint64_t bytes;
        sizes(leader, &keys, &bytes);
        json_t *json = json_pack(
            "{s:I, s:b, s:I, s:I, s:I, s:s, s:o, s:o, s:I}", "id", (json_int_t)group->id,
            "departed", group->departed, "shards", (json_int_t)count_owned(config, group->id),
            "keys", (json_int_t)keys, "bytes", (json_int_t)bytes, "leader",
            leader != NULL ? leader->address : "", "replicas", replicas_json(view, group->id),
            "moving", moving_json(config, group->id, leader), "kept",
            (json_int_t)count_kept(config, group->id, leader));
        if (leader != NULL) {
            (void)json_object_set_new(json, "scrub", scrub_json(&leader->status->scrub));
        }
        (void)json_array_append_new(groups, json);
    }
    struct settling settling = view_settling(view);
    ctl_print_json(json_pack(
        "{s:s, s:O, s:s, s:I, s:I, s:b, s:I, s:o, s:o, s:O*, s:O*, s:O*, s:O*}", "health",
        json_text(verdict, "health"), "reasons", json_object_get(verdict, "reasons"), "cluster",
        ctl->cluster != NULL ? ctl->cluster : json_text(verdict, "cluster"), "config",
        (json_int_t)config->number, "shard_count", (json_int_t)config->map->hash_count, "settled",
        settling_is_over(&settling), "shards_moving", (json_int_t)settling.shards_moving,
        "controllers", replicas_json(view, 0), "groups", groups, "backups",
        json_object_get(verdict, "backups"), "ranges", json_object_get(verdict, "ranges"), "faults",
        json_object_get(verdict, "faults"), "notes", json_object_get(verdict, "notes")));
}

/* ---- for people ---- */

static void print_replicas(const struct view *view, uint64_t group_id, bool controller)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        char size[32];
        if (replica->group_id != group_id) {
            continue;
        }
        if (replica->error != 0) {
            printf("  %-4llu %-24s %s%s\n", (unsigned long long)replica->id, replica->address,
                   replica->text[0] != '\0' ? replica->text : err_text(replica->error),
                   view_is_member(view, replica) ? "" : " (no longer a member)");
            continue;
        }
        const struct msg_status_response *status = replica->status;
        printf("  %-4llu %-24s %-10s term %-6llu applied %-10llu log %-10s",
               (unsigned long long)replica->id, replica->address, status->role,
               (unsigned long long)status->term, (unsigned long long)status->applied,
               ctl_size_text(status->log_bytes, size));
        if (!controller) {
            printf(" config %llu", (unsigned long long)status->config_number);
        }
        if (!view_is_member(view, replica)) {
            printf(" (no longer a member)");
        }
        (void)fputc('\n', stdout);
        if (status->attention[0] != '\0') {
            printf("       needs attention: %s\n", status->attention);
        }
    }
}

static void print_moving(const struct config *config, uint64_t group_id,
                         const struct view_replica *leader)
{
    enum { SHOWN_MAX = 8 };
    uint32_t shown = 0;
    uint32_t more = 0;
    for (uint32_t i = 0; leader != NULL && i < leader->status->shard_count; i++) {
        const struct msg_shard_status *shard = &leader->status->shards[i];
        char size[32];
        if (!is_moving(config, group_id, shard)) {
            continue;
        }
        if (shown == SHOWN_MAX) {
            more++;
            continue;
        }
        shown++;
        printf("  shard %u is %s", shard->shard, shard_state_name(shard->state));
        if (shard->state == SHARD_PULLING) {
            printf(", %s so far", ctl_size_text(shard->moved_bytes, size));
        }
        (void)fputc('\n', stdout);
    }
    if (more > 0) {
        printf("  and %u more shard%s moving\n", more, more == 1 ? " is" : "s are");
    }
    uint32_t kept = count_kept(config, group_id, leader);
    if (kept > 0) {
        printf("  keeps %u unassigned shard%s frozen until a group joins\n", kept,
               kept == 1 ? "" : "s");
    }
}

static void print_range_count(const struct config *config, uint64_t group_id)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config->map->order_count; i++) {
        count += config->owners[config->map->order[i]] == group_id;
    }
    if (config->map->prefix_count > 0) {
        printf("%u range%s, ", count, count == 1 ? "" : "s");
    }
}

static void print_tables(const struct ctl *ctl, const struct view *view, const json_t *verdict)
{
    const struct config *config = view->config;
    struct settling settling = view_settling(view);
    const char *name = ctl->cluster != NULL ? ctl->cluster : json_text(verdict, "cluster");
    report_print_health(verdict);
    if (json_object_get(verdict, "nodes") != NULL) {
        report_print_nodes(verdict);
        schedule_print(verdict);
    }
    printf("cluster %s, config %llu, %u shard%s, %u group%s: ",
           name[0] != '\0' ? name : "(unnamed)", (unsigned long long)config->number,
           config->map->hash_count, config->map->hash_count == 1 ? "" : "s",
           view_size(view).group_count, view_size(view).group_count == 1 ? "" : "s");
    if (settling_is_over(&settling)) {
        printf("settled\n");
    } else {
        printf("%u shard%s moving, groups without a leader: %u\n", settling.shards_moving,
               settling.shards_moving == 1 ? "" : "s", settling.groups_silent);
    }
    printf("controllers\n");
    print_replicas(view, 0, true);
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        const struct view_replica *leader = view_leader(view, group->id);
        uint64_t keys;
        uint64_t bytes;
        char size[32];
        sizes(leader, &keys, &bytes);
        if (leader == NULL && view_may_be_gone(config, group) && settling_is_over(&settling)) {
            printf("group %llu has left, and its servers are no longer needed\n",
                   (unsigned long long)group->id);
            continue;
        }
        printf("group %llu, %u shard%s, ", (unsigned long long)group->id,
               count_owned(config, group->id), count_owned(config, group->id) == 1 ? "" : "s");
        print_range_count(config, group->id);
        if (leader != NULL) {
            printf("about %llu key%s, %s", (unsigned long long)keys, keys == 1 ? "" : "s",
                   ctl_size_text(bytes, size));
        } else {
            printf("no leader answers");
        }
        printf("%s\n", group->departed ? ", has left" : "");
        print_replicas(view, group->id, false);
        print_moving(config, group->id, leader);
        if (leader != NULL) {
            char text[SCRUB_TEXT_BYTES_MAX];
            printf("  %s\n", scrub_text(&leader->status->scrub, text));
        }
    }
    status_ranges_print(json_object_get(verdict, "ranges"), config);
    struct findings notes = {0};
    judge_unfinished(view, &notes);
    judge_exposure(view, NULL, &notes);
    for (size_t i = 0; i < notes.count; i++) {
        printf("note: %s\n", notes.items[i].text);
    }
    findings_deinit(&notes);
}

/* Without a leader there is no config, but the operator needs to see which controllers are down. */
static void print_controllers(struct ctl *ctl, uint64_t timeout_ns)
{
    struct view view;
    view_controllers(ctl, timeout_ns, &view);
    if (view_any_controller_answers(&view)) {
        printf("unavailable: the controllers have no leader, so new clients cannot connect\n");
        printf("controllers\n");
        print_replicas(&view, 0, true);
    }
    view_deinit(&view);
}

int ctl_status(struct ctl *ctl, int argc, char **argv)
{
    bool watch = false;
    uint64_t interval_ns = NS_PER_S;
    const struct flag rows[] = {
        {"watch", FLAG_BOOL, &watch, 0, 0, false, NULL, NULL,
         "Refresh the status until interrupted."},
        {"interval", FLAG_DURATION, &interval_ns, 100 * NS_PER_MS, 3600 * NS_PER_S, false, NULL,
         "TIME", "With --watch: the time between refreshes."},
    };
    const struct ctl_spec spec = {
        .name = "status",
        .summary = "show the cluster's health, nodes, groups and migrations",
        .usage = "",
        .examples = "shardctl status\n"
                    "shardctl status --watch --interval=5s\n"
                    "shardctl status --json",
        .flags = rows,
        .flag_count = 2,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (!ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        free(words);
        return code;
    }
    free(words);
    bool shown = false; /* then --watch goes on without an answer: a leader is being elected */
    code = ctl_connect(ctl);
    while (code == CTL_DONE) {
        struct view view;
        uint64_t each_ns = ctl->timeout_ns < 2 * NS_PER_S ? ctl->timeout_ns : 2 * NS_PER_S;
        int taken = view_take(ctl, each_ns, VIEW_SIZES | VIEW_RANGES, &view);
        code = watch && shown && taken == CTL_UNREACHABLE ? CTL_DONE : taken;
        if (taken == CTL_DONE) {
            json_t *verdict = verdict_create(ctl, &view);
            bool is_paused = json_flag(json_object_get(verdict, "settings"), "paused");
            (void)json_object_update_new(
                verdict,
                json_pack("{s:o*}", "ranges", status_ranges_create(ctl, &view, is_paused)));
            shown = true;
            if (watch && !ctl->json && isatty(STDOUT_FILENO)) {
                terminal_control(STDOUT_FILENO, "\033[H\033[2J");
            }
            if (ctl->json) {
                print_json(ctl, &view, verdict);
            } else {
                print_tables(ctl, &view, verdict);
            }
            json_decref(verdict);
        } else if (taken == CTL_UNREACHABLE && !ctl->json) {
            print_controllers(ctl, each_ns);
            advice_print(ctl, NULL);
        }
        view_deinit(&view);
        if (code != CTL_DONE || !watch || fflush(stdout) != 0) {
            break;
        }
        thread_sleep_ns(interval_ns);
    }
    return code;
}
