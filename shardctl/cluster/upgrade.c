/* upgrade: which groups have finished one, and the word that ends the way back. A group's level says
 * what its log and files may hold; it rises to what all its members read, on that word, or by itself if
 * all of them run with --no-allow-downgrade. Thread: main. */
#include "shardctl/view.h"

#include "proto/methods.h"
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define LEVEL_PAUSE_NS (100 * NS_PER_MS)

enum stand {
    STAND_DONE,
    STAND_RISES, /* by itself, in a moment */
    STAND_KEPT,
    STAND_OLDER,  /* a member runs an older version */
    STAND_SILENT, /* a member does not answer, or nobody leads */
};
static const char *const stand_names[] = {"done", "rises", "kept", "older", "silent"};

struct group_stand {
    uint64_t id; /* 0: the controllers */
    enum stand stand;
    bool has_leader;
    uint32_t level;
    uint32_t reads;      /* what all members that answer can read */
    uint64_t replica_id; /* that it hangs on; 0: none */
    char version[VERSION_BYTES_MAX];
};

/* What the newest program in the cluster reads: all are to come to that. */
static uint32_t newest_level(const struct view *view)
{
    uint32_t newest = 1; /* servers that tell no level are older than this command */
    for (size_t i = 0; i < view->count; i++) {
        const struct msg_status_response *status = view->replicas[i].status;
        if (view->replicas[i].error == 0 && status->reads_level > newest) {
            newest = status->reads_level;
        }
    }
    return newest;
}

static struct group_stand look_at(const struct view *view, uint64_t group_id)
{
    struct group_stand group = {.id = group_id, .stand = STAND_SILENT, .reads = newest_level(view)};
    const struct view_replica *leader = view_leader(view, group_id);
    if (leader == NULL) {
        return group;
    }
    group.has_leader = true;
    group.level = leader->status->level;
    group.stand = group.level < group.reads ? STAND_RISES : STAND_DONE;
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        if (replica->group_id != group_id) {
            continue;
        }
        enum stand stand = replica->error != 0                                 ? STAND_SILENT
                           : replica->status->reads_level < newest_level(view) ? STAND_OLDER
                           : replica->status->keeps_level && group.stand != STAND_DONE ? STAND_KEPT
                                                                                       : STAND_DONE;
        if (replica->error == 0 && replica->status->reads_level < group.reads) {
            group.reads = replica->status->reads_level;
        }
        if (stand > group.stand) {
            group.stand = stand;
            group.replica_id = replica->id;
            (void)snprintf(group.version, sizeof(group.version), "%s",
                           replica->error == 0 ? replica->status->version : "");
        }
    }
    return group;
}

static const char *describe(const struct group_stand *group, char out[200])
{
    unsigned long long replica = group->replica_id;
    switch (group->stand) {
    case STAND_DONE:
        return "done";
    case STAND_RISES:
        return "finalizing";
    case STAND_KEPT:
        return "runs the new version; a downgrade is still possible";
    case STAND_OLDER:
        (void)snprintf(out, 200, "replica %llu runs an older version (%s)", replica,
                       group->version);
        return out;
    case STAND_SILENT:
        if (!group->has_leader) {
            return "no leader, so the versions of the replicas are unknown";
        }
        (void)snprintf(out, 200,
                       replica == 0 ? "a replica does not answer, so its version is unknown"
                                    : "replica %llu does not answer, so its version is unknown",
                       replica);
        return out;
    }
    return "";
}

/* The controllers, and all groups that have not left. gives *out. */
static int take_stands(struct ctl *ctl, struct group_stand **out, size_t *count)
{
    struct view view;
    uint64_t each_ns = ctl->timeout_ns < 2 * NS_PER_S ? ctl->timeout_ns : 2 * NS_PER_S;
    int code = view_take(ctl, each_ns, VIEW_PLAIN, &view);
    *count = 0;
    if (code == CTL_DONE) {
        *out = mem_calloc(view.config->group_count + 1, sizeof(**out));
        (*out)[(*count)++] = look_at(&view, 0);
        for (uint32_t i = 0; i < view.config->group_count; i++) {
            if (!view.config->groups[i].departed) {
                (*out)[(*count)++] = look_at(&view, view.config->groups[i].id);
            }
        }
    }
    view_deinit(&view);
    return code;
}

static const char *group_name(const struct group_stand *group, char out[32])
{
    if (group->id == 0) {
        return "controllers";
    }
    (void)snprintf(out, 32, "group %llu", (unsigned long long)group->id);
    return out;
}

static void tell(const struct ctl *ctl, const struct group_stand *groups, size_t count)
{
    json_t *list = json_array();
    bool is_kept = false;
    for (size_t i = 0; i < count; i++) {
        char text[200], name[32];
        const char *words = describe(&groups[i], text);
        is_kept = is_kept || groups[i].stand == STAND_KEPT;
        (void)json_array_append_new(
            list, json_pack("{s:I, s:s, s:I, s:I, s:I, s:s}", "id", (json_int_t)groups[i].id,
                            "state", stand_names[groups[i].stand], "level",
                            (json_int_t)groups[i].level, "reads_level", (json_int_t)groups[i].reads,
                            "replica", (json_int_t)groups[i].replica_id, "text", words));
        if (!ctl->json) {
            printf("%-12s %s\n", group_name(&groups[i], name), words);
        }
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:O}", "outcome", "done", "groups", list));
    } else if (is_kept) {
        printf("\nRun 'shardctl upgrade finish' to enable the new features. You cannot downgrade "
               "afterwards.\nRedis gateways are not listed here; older ones must stop at that "
               "point.\n");
    }
    json_decref(list);
}

static int finish_group(struct ctl *ctl, const struct group_stand *group)
{
    const struct msg_finish_upgrade_request finish = {.cluster_id = ctl->cluster_id};
    struct buf request = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = 0;
    msg_finish_upgrade_request_encode(&finish, &request);
    int code = ctl_call_group(ctl, group->id, NULL, METHOD_ADMIN_FINISH_UPGRADE, &request, &error,
                              text, sizeof(text));
    return code == CTL_DONE && error != 0 ? ctl_fail_error(ctl, error, false, text) : code;
}

/* The group that prevents finalizing, or NULL. One with an older replica comes first, then one with a
 * silent replica, then one without a leader. */
static const struct group_stand *find_blocker(const struct group_stand *groups, size_t count)
{
    const struct group_stand *blocker = NULL;
    for (size_t i = 0; i < count; i++) {
        if (groups[i].stand == STAND_OLDER) {
            return &groups[i];
        }
        if (groups[i].stand == STAND_SILENT &&
            (blocker == NULL || (!blocker->has_leader && groups[i].has_leader))) {
            blocker = &groups[i];
        }
    }
    return blocker;
}

/* Asks the leaders whose turn it is to finalize. The controllers come first: until then they ignore a
 * group that says that it can take jobs. After the first success, failures are not printed. */
static int finish_groups(struct ctl *ctl, const struct group_stand *groups, size_t count,
                         bool *has_begun)
{
    size_t due = groups[0].stand == STAND_DONE ? count : 1;
    int code = CTL_DONE;
    for (size_t i = 0; i < due && code == CTL_DONE; i++) {
        if (groups[i].stand == STAND_KEPT) {
            code = finish_group(ctl, &groups[i]);
            *has_begun = *has_begun || code == CTL_DONE;
            ctl->quiet = *has_begun;
        }
    }
    return code;
}

/* Repeats until every group's level has risen, because a leader can change in between, and a replica
 * can be slow to answer. The first accepted request is irreversible, so no later failure may be
 * reported as "not done". */
static int finish(struct ctl *ctl)
{
    const struct timespec pause = {.tv_nsec = (long)LEVEL_PAUSE_NS};
    uint64_t deadline_ns = ctl_deadline_ns(ctl);
    bool has_begun = false;
    while (true) {
        struct group_stand *groups = NULL;
        size_t count = 0;
        char text[200], name[32];
        ctl->quiet = has_begun;
        int code = take_stands(ctl, &groups, &count);
        bool is_late = clock_now_ns(ctl->clock) >= deadline_ns;
        const struct group_stand *blocker = find_blocker(groups, count);
        if (blocker != NULL && (blocker->stand == STAND_OLDER || is_late)) {
            code = ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", group_name(blocker, name),
                            describe(blocker, text));
        } else if (blocker == NULL && code == CTL_DONE) {
            code = finish_groups(ctl, groups, count, &has_begun);
        }
        ctl->quiet = false;
        bool is_done = code == CTL_DONE;
        for (size_t i = 0; i < count; i++) {
            is_done = is_done && groups[i].stand == STAND_DONE;
        }
        if (is_done) {
            tell(ctl, groups, count);
        }
        free(groups);
        if (is_done || (code != CTL_DONE && !has_begun)) {
            return code;
        }
        if (is_late) {
            return ctl_fail(ctl, CTL_UNKNOWN,
                            "%s; the upgrade may be partly finalized, so do not downgrade, and "
                            "repeat this command",
                            code == CTL_DONE ? "timed out" : ctl_last_failure());
        }
        (void)nanosleep(&pause, NULL);
    }
}

static int show(struct ctl *ctl)
{
    struct group_stand *groups = NULL;
    size_t count = 0;
    int code = take_stands(ctl, &groups, &count);
    if (code == CTL_DONE) {
        tell(ctl, groups, count);
    }
    free(groups);
    return code;
}

int ctl_upgrade(struct ctl *ctl, int argc, char **argv)
{
    const struct ctl_spec spec = {
        .name = "upgrade",
        .subcommands = CTL_NAMES("status", "finish"),
        .summary = "show the progress of an upgrade, or finalize it",
        .usage = "status|finish",
        .examples = "shardctl upgrade status\n"
                    "shardctl upgrade finish",
        .details = "Until you run 'shardctl upgrade finish', upgraded groups write only formats "
                   "that the previous\n"
                   "version can read, and they refuse requests that need new features. During that "
                   "time you can\n"
                   "downgrade, one replica at a time.\n\n"
                   "'finish' fails while any replica is unreachable or runs an older version.",
        .positional_min = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        bool finishes = strcmp(words[0], "finish") == 0;
        if (!finishes && strcmp(words[0], "status") != 0) {
            code = ctl_usage(ctl, "unknown action '%s': use status or finish", words[0]);
        } else {
            code = ctl_connect(ctl);
        }
        if (code == CTL_DONE) {
            code = finishes ? finish(ctl) : show(ctl);
        }
    }
    free(words);
    return code;
}
