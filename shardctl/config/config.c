/* config save, restore and rebuild: the controllers' configs outside of the controllers, and back into
 * new ones. Thread: main.
 *
 * What is sent is what config_plan.h makes of the saved configs and of what the groups say; the
 * controllers take it whole or not at all, and only in the place of what was shown here. */
#include "shardctl/access/roles_lost.h"
#include "shardctl/config/config_file.h"
#include "shardctl/config/config_groups.h"

#include "base/vfs/vfs.h"
#include "cluster/policy/roles.h"
#include "proto/methods.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define FILE_BYTES_MAX    (4ull * 1024 * 1024 * 1024)
#define REQUEST_BYTES_MAX (11ull * 1024 * 1024) /* one command of the controllers' log has 12 MiB */

enum { GONE_MAX = 64 };

struct config_flags {
    const char *from;
    const char *without;
    uint64_t gone[GONE_MAX]; /* what `without` names */
    size_t gone_count;
    bool dry_run;
    bool force;
};

/* ---- save ------------------------------------------------------------------------------------ */

/* The newest configs and those that a group still needs, of one and the same controllers. */
static int fetch(struct ctl *ctl, struct config_file *out)
{
    struct config *newest = NULL;
    int code = ctl_query(ctl, UINT64_MAX, &newest);
    if (code != CTL_DONE) {
        return code;
    }
    if (newest->number == 0) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "the controllers have no config yet: nothing to save");
    }
    *out = (struct config_file){.cluster_id = ctl->cluster_id, .foundation = newest->foundation};
    for (uint64_t number = 1; code == CTL_DONE && number <= newest->number; number++) {
        struct msg_query_response response;
        code = ctl_query_more(ctl, (struct msg_query_request){.number = number, .may_skip = true},
                              &response);
        struct config *config = code == CTL_DONE ? config_clone(response.config) : NULL;
        msg_query_response_deinit(&response);
        if (code == CTL_DONE && config->foundation != newest->foundation) {
            config_free(config);
            code = ctl_fail(ctl, CTL_NOT_DONE,
                            "the controllers were replaced while this command ran; nothing was "
                            "saved, try again");
        } else if (code == CTL_DONE) {
            out->configs =
                mem_realloc(out->configs, (out->config_count + 1) * sizeof(*out->configs));
            out->configs[out->config_count++] = config;
            number = config->number;
        }
    }
    config_free(newest);
    return code;
}

static int read_file(const struct ctl *ctl, const char *path, struct config_file *out)
{
    char why[TEXT_BYTES_MAX] = "";
    struct buf bytes;
    buf_init(&bytes);
    int error = vfs_read_all(vfs_system(), path, FILE_BYTES_MAX, &bytes);
    if (error == 0) {
        error = config_file_decode(buf_view(&bytes), out, why, sizeof(why));
    }
    buf_deinit(&bytes);
    return error == 0 ? CTL_DONE
                      : ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", path,
                                 why[0] != '\0' ? why : err_text(error));
}

/* A save that runs every night must not replace good configs by those of controllers that lost
 * theirs. */
static int check_former(const struct ctl *ctl, const char *path, const struct config_file *file)
{
    struct config_file former;
    bool exists = false;
    if (vfs_system()->exists(vfs_system()->context, path, &exists) != 0 || !exists) {
        return CTL_DONE; /* writing it says what is wrong */
    }
    int code = read_file(ctl, path, &former);
    if (code != CTL_DONE) {
        return code;
    }
    uint64_t former_newest = former.configs[former.config_count - 1]->number;
    uint64_t newest = file->configs[file->config_count - 1]->number;
    if (former_newest > newest || (former.foundation != 0 && file->foundation != 0 &&
                                   former.foundation != file->foundation)) {
        code = ctl_fail(ctl, CTL_NOT_DONE,
                        "refusing to overwrite %s: it holds configs up to %" PRIu64
                        " from other controllers, and these controllers are at config %" PRIu64
                        "; choose another file",
                        path, former_newest, newest);
    }
    config_file_deinit(&former);
    return code;
}

static int write_file(const struct ctl *ctl, const char *path, const struct config_file *file)
{
    char dir[VFS_PATH_BYTES_MAX] = ".";
    const char *slash = strrchr(path, '/');
    const char *name = slash != NULL ? slash + 1 : path;
    if (slash != NULL && (size_t)(slash - path) < sizeof(dir)) {
        (void)snprintf(dir, sizeof(dir), "%.*s", slash == path ? 1 : (int)(slash - path), path);
    }
    struct buf bytes;
    buf_init(&bytes);
    config_file_encode(file, &bytes);
    int error =
        name[0] == '\0' ? ERR_INVALID : vfs_write_atomic(vfs_system(), dir, name, buf_view(&bytes));
    buf_deinit(&bytes);
    return error == 0 ? CTL_DONE : ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", path, err_text(error));
}

static int run_save(struct ctl *ctl, const char *path)
{
    struct config_file file = {0};
    int code = ctl_connect(ctl);
    if (code == CTL_DONE) {
        code = fetch(ctl, &file);
    }
    for (uint32_t i = 0; code == CTL_DONE && i < file.config_count; i++) {
        if (file.configs[i]->map->view != 0) {
            code = ctl_fail(ctl, CTL_NOT_DONE,
                            "the configs contain range bounds, so saving them needs permission to "
                            "read all keys");
        }
    }
    if (code == CTL_DONE) {
        code = check_former(ctl, path, &file);
    }
    if (code == CTL_DONE) {
        code = write_file(ctl, path, &file);
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_pack("{s:s, s:I, s:s}", "outcome", "done", "config",
                                 (json_int_t)file.configs[file.config_count - 1]->number, "file",
                                 path));
    } else if (code == CTL_DONE) {
        printf("saved configs up to %" PRIu64 " to %s\n",
               file.configs[file.config_count - 1]->number, path);
    }
    config_file_deinit(&file);
    return code;
}

/* ---- plan ------------------------------------------------------------------------------------ */

/* Answers of one moment do not always fit each other while shards go on moving, and leaders are
 * elected: so asked again until they do, or the time is over. */
static int make_plan(struct ctl *ctl, const struct config_flags *flags,
                     const struct config_file *saved, const struct config *present,
                     struct config_plan *out, struct roles *lost)
{
    const struct timespec pause = {.tv_nsec = 300 * (long)NS_PER_MS};
    uint64_t deadline_ns = ctl_deadline_ns(ctl);
    size_t most_groups = 0;
    for (;;) {
        struct config_groups groups;
        const struct config *newest =
            saved->config_count > 0 ? saved->configs[saved->config_count - 1] : NULL;
        int code = config_groups_ask(ctl, flags->from, newest, present, &groups);
        if (code == CTL_DONE) {
            struct plan_input input = {.groups = groups.groups,
                                       .group_count = groups.group_count,
                                       .saved = saved->configs,
                                       .saved_count = saved->config_count,
                                       .gone = flags->gone,
                                       .gone_count = flags->gone_count,
                                       .present = present};
            config_plan_make(&input, out);
        }
        bool good =
            code != CTL_DONE || (groups.leaderless == 0 && !config_plan_has(out, PLAN_MISSING));
        /* A group that has answered before is probably just slow, so it gets a second timeout. */
        most_groups = groups.group_count > most_groups ? groups.group_count : most_groups;
        uint64_t extra_ns = groups.group_count < most_groups ? ctl->timeout_ns : 0;
        uint64_t now_ns = clock_now_ns(ctl->clock);
        bool is_last = good || (now_ns >= deadline_ns && now_ns - deadline_ns >= extra_ns);
        if (is_last && code == CTL_DONE) {
            code = roles_lost_find(ctl, &groups.view, lost);
        }
        config_groups_deinit(&groups);
        if (is_last) {
            return code;
        }
        config_plan_deinit(out);
        (void)nanosleep(&pause, NULL);
    }
}

static uint32_t count_owned(const struct config *config, uint64_t id)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        count += config->owners[i] == id;
    }
    return count;
}

static void show_plan(const struct config_plan *plan)
{
    if (plan->config_count > 0) {
        const struct config *newest = plan->configs[plan->config_count - 1];
        printf("config %" PRIu64 ", %" PRIu32 " shard%s", newest->number, newest->shard_count,
               newest->shard_count == 1 ? "" : "s");
        for (uint32_t i = 0; i < newest->group_count; i++) {
            printf(", group %" PRIu64 ": %" PRIu32 "%s", newest->groups[i].id,
                   count_owned(newest, newest->groups[i].id),
                   newest->groups[i].departed ? " (leaving)" : "");
        }
        if (plan->shards_moving > 0) {
            printf("; migrating: %" PRIu32, plan->shards_moving);
        }
        printf("\n");
    }
    for (size_t i = 0; i < plan->problem_count; i++) {
        printf("%s: %s\n", plan->problems[i].kind == PLAN_NOTE ? "note" : "problem",
               plan->problems[i].text);
    }
    if (plan->problems_found > plan->problem_count) {
        printf("and %zu more\n", plan->problems_found - plan->problem_count);
    }
    if (plan->shards_missing > 0) {
        printf("shards that no group holds are unavailable, and start empty when assigned to a "
               "group; if there are more groups, name a replica of each with --from\n");
    }
}

static json_t *plan_json(const struct config_plan *plan, const struct roles *lost,
                         const char *outcome)
{
    json_t *problems = json_array();
    for (size_t i = 0; i < plan->problem_count; i++) {
        (void)json_array_append_new(problems, json_string(plan->problems[i].text));
    }
    uint64_t number = plan->config_count > 0 ? plan->configs[plan->config_count - 1]->number : 0;
    return json_pack("{s:s, s:I, s:I, s:I, s:o, s:o}", "outcome", outcome, "config",
                     (json_int_t)number, "shards_missing", (json_int_t)plan->shards_missing,
                     "shards_moving", (json_int_t)plan->shards_moving, "problems", problems,
                     "rights", roles_lost_json(lost));
}

/* ---- into the controllers -------------------------------------------------------------------- */

/* The newest config that they have now, and that is to be given up: gives *present. */
static int check_present(struct ctl *ctl, const struct config_flags *flags,
                         const struct config_file *saved, struct config **present)
{
    int code = ctl_query(ctl, UINT64_MAX, present);
    if (code != CTL_DONE) {
        return code;
    }
    uint64_t number = (*present)->number;
    uint64_t newest =
        saved->config_count > 0 ? saved->configs[saved->config_count - 1]->number : UINT64_MAX;
    if (number >= newest && saved->foundation != 0 && saved->foundation == (*present)->foundation) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "nothing to restore: the file was saved from these controllers, which "
                        "still have configs up to %" PRIu64,
                        number);
    }
    if (number > 0 && !flags->force && !flags->dry_run) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "the controllers already have configs up to %" PRIu64
                        "; check them with 'shardctl query', and use --force to discard them",
                        number);
    }
    if (saved->config_count == 0 && flags->from == NULL && (*present)->group_count == 0) {
        return ctl_usage(
            ctl,
            "the controllers know no groups; name a replica of each group with --from=ADDR,...");
    }
    return CTL_DONE;
}

/* The words that were asked for, on standard input. */
static int confirm(const struct ctl *ctl, const struct config_plan *plan, uint64_t present)
{
    char wanted[128];
    char line[128] = "";
    int size = snprintf(wanted, sizeof(wanted), "config %" PRIu64,
                        plan->configs[plan->config_count - 1]->number);
    if (present > 0) {
        size +=
            snprintf(wanted + size, sizeof(wanted) - (size_t)size, " instead of %" PRIu64, present);
    }
    if (plan->shards_missing > 0) {
        (void)snprintf(wanted + size, sizeof(wanted) - (size_t)size, " without %" PRIu32 " shards",
                       plan->shards_missing);
    }
    (void)fflush(stdout);
    fprintf(stderr, "Type '%s' to do it: ", wanted);
    (void)fflush(stderr);
    if (fgets(line, sizeof(line), stdin) != NULL) {
        line[strcspn(line, "\r\n")] = '\0';
    }
    return strcmp(line, wanted) == 0
               ? CTL_DONE
               : ctl_fail(ctl, CTL_NOT_DONE, "not confirmed: nothing was changed");
}

/* As many of the configs as fit into one command: the oldest go first, as long as no group needs
 * them. */
static int encode(const struct ctl *ctl, const struct config_plan *plan,
                  struct msg_restore_request *request, struct buf *bytes)
{
    struct bytes *views = mem_calloc(plan->config_count, sizeof(*views));
    struct buf *parts = mem_calloc(plan->config_count, sizeof(*parts));
    size_t total = 0;
    size_t first = plan->config_count;
    while (first > 0 && total < REQUEST_BYTES_MAX) {
        first--;
        config_encode(plan->configs[first], &parts[first]);
        views[first] = buf_view(&parts[first]);
        total += parts[first].size + 8;
    }
    first += total >= REQUEST_BYTES_MAX;
    bool fits = first < plan->config_count &&
                (first == 0 || plan->configs[first]->number <= plan->needed_from);
    if (fits) {
        request->configs = views + first;
        request->config_count = (uint32_t)(plan->config_count - first);
        msg_restore_request_encode(request, bytes);
    }
    for (size_t i = 0; i < plan->config_count; i++) {
        buf_deinit(&parts[i]);
    }
    free(parts);
    free(views);
    return fits ? CTL_DONE
                : ctl_fail(ctl, CTL_NOT_DONE,
                           "the configs from %" PRIu64 " on are too large for one command",
                           plan->needed_from);
}

static int send_plan(struct ctl *ctl, const struct config_plan *plan, uint64_t present)
{
    struct msg_restore_request request = {
        .header = {.cluster_id = ctl->cluster_id}, .keeps_ranges = true, .replaces = present};
    struct buf bytes = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    controller_client_next_ids(ctl->controller, &request.header.client_id,
                               &request.header.sequence);
    request.header.acked_below = request.header.sequence;
    int code = encode(ctl, plan, &request, &bytes);
    if (code == CTL_DONE) {
        int error = ctl_call(ctl, METHOD_CONTROLLER_RESTORE, &bytes, &reply, text, sizeof(text));
        code = error == 0 ? CTL_DONE : ctl_fail_error(ctl, error, false, text);
    }
    buf_deinit(&bytes);
    buf_deinit(&reply);
    return code;
}

static int reclaim(struct ctl *ctl, const struct plan_reclaim *item)
{
    struct buf request = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = 0;
    msg_reclaim_request_encode(&(struct msg_reclaim_request){ctl->cluster_id, item->lost_group},
                               &request);
    int code = ctl_call_group(ctl, item->group, NULL, METHOD_ADMIN_RECLAIM, &request, &error, text,
                              sizeof(text));
    if (code == CTL_DONE && error == ERR_UNSUPPORTED) {
        fprintf(stderr,
                "warning: if a shard of group %" PRIu64 " stays frozen, finalize the upgrade to "
                "0.4.0 and repeat this command\n",
                item->group);
        return CTL_DONE;
    }
    return code == CTL_DONE && error != 0 ? ctl_fail_error(ctl, error, false, text) : code;
}

static int carry_out(struct ctl *ctl, const struct config_flags *flags, bool from_groups,
                     const struct config_plan *plan, const struct roles *lost, uint64_t present)
{
    int code = CTL_DONE;
    if (!ctl->json) {
        show_plan(plan);
        roles_lost_show(lost);
    }
    if (plan->config_count == 0) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot build a consistent config: %s",
                        plan->problem_count > 0 ? plan->problems[0].text : "");
    }
    if (flags->dry_run) {
        if (ctl->json) {
            ctl_print_json(plan_json(plan, lost, "dry_run"));
        } else {
            printf("dry run: the controllers, which have config %" PRIu64 ", were not changed\n",
                   present);
        }
        return CTL_DONE;
    }
    if (from_groups || present > 0 || config_plan_has(plan, PLAN_MISSING)) {
        code = confirm(ctl, plan, present);
    }
    /* These first: whatever fails then, the same command can be typed again. */
    if (code == CTL_DONE) {
        code = roles_lost_restore(ctl, lost);
    }
    if (code == CTL_DONE) {
        code = send_plan(ctl, plan, present);
    }
    /* Afterwards, because the controllers must know the groups' addresses. */
    for (size_t i = 0; i < plan->reclaims.count && code == CTL_DONE; i++) {
        code = reclaim(ctl, &plan->reclaims.items[i]);
    }
    if (code == CTL_DONE && plan->configs[plan->config_count - 1]->map->prefix_count > 0) {
        fprintf(stderr, "note: new controllers split and merge ranges with the default settings; "
                        "repeat any 'shardctl ordered set' and 'shardctl ordered pause'\n");
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(plan_json(plan, lost, "done"));
    } else if (code == CTL_DONE) {
        printf("done: groups and clients continue from config %" PRIu64 "\n",
               plan->configs[plan->config_count - 1]->number);
    }
    return code;
}

static int check_file(const struct ctl *ctl, const char *path, const struct config_file *file)
{
    if (file->config_count == 0) {
        return ctl_fail(ctl, CTL_NOT_DONE, "%s has no config", path);
    }
    return file->cluster_id != 0 && ctl->cluster_id != 0 && file->cluster_id != ctl->cluster_id
               ? ctl_fail(ctl, CTL_NOT_DONE, "%s was saved from a cluster other than '%s'", path,
                          ctl->cluster != NULL ? ctl->cluster : ctl->controllers)
               : CTL_DONE;
}

/* `path` NULL: from what the groups say alone. */
static int run_restore(struct ctl *ctl, const char *path, const struct config_flags *flags)
{
    struct config_file file = {0};
    struct config_plan *plan = mem_calloc(1, sizeof(*plan));
    struct config *present = NULL;
    struct roles lost;
    roles_init(&lost);
    int code = ctl_connect(ctl);
    if (code == CTL_DONE && path != NULL) {
        code = read_file(ctl, path, &file);
        code = code == CTL_DONE ? check_file(ctl, path, &file) : code;
    }
    if (code == CTL_DONE) {
        code = check_present(ctl, flags, &file, &present);
    }
    if (code == CTL_DONE) {
        code = make_plan(ctl, flags, &file, present, plan, &lost);
    }
    if (code == CTL_DONE) {
        code = carry_out(ctl, flags, path == NULL, plan, &lost, present->number);
    }
    config_plan_deinit(plan);
    free(plan);
    roles_deinit(&lost);
    config_free(present);
    config_file_deinit(&file);
    return code;
}

static int parse_without(const struct ctl *ctl, struct config_flags *flags)
{
    for (const char *at = flags->without; at != NULL && at[0] != '\0';) {
        char word[32];
        size_t size = strcspn(at, ",");
        (void)snprintf(word, sizeof(word), "%.*s", (int)(size < sizeof(word) ? size : 0), at);
        if (flags->gone_count == GONE_MAX) {
            return ctl_usage(ctl, "--without names more than %d groups", GONE_MAX);
        }
        if (!ctl_number(ctl, word, "group", &flags->gone[flags->gone_count++])) {
            return CTL_USAGE;
        }
        at += at[size] == ',' ? size + 1 : size;
    }
    return CTL_DONE;
}

static int run(struct ctl *ctl, char **words, int count, struct config_flags *flags)
{
    bool save = strcmp(words[0], "save") == 0;
    bool restore = strcmp(words[0], "restore") == 0;
    bool rebuild = strcmp(words[0], "rebuild") == 0;
    if (!save && !restore && !rebuild) {
        return ctl_usage(ctl, "unknown action '%s': use save, restore or rebuild", words[0]);
    }
    if (count != (rebuild ? 1 : 2)) {
        return ctl_usage(ctl, "usage: shardctl config %s%s", words[0],
                         rebuild ? " [--from=ADDR,...]" : " FILE");
    }
    if (save && (flags->from != NULL || flags->without != NULL || flags->dry_run || flags->force)) {
        return ctl_usage(ctl,
                         "'config save' does not accept --from, --without, --dry-run or --force");
    }
    if (!rebuild && flags->without != NULL) {
        return ctl_usage(ctl, "--without applies only to 'config rebuild'");
    }
    if (parse_without(ctl, flags) != CTL_DONE) {
        return CTL_USAGE;
    }
    return save ? run_save(ctl, words[1]) : run_restore(ctl, restore ? words[1] : NULL, flags);
}

int ctl_config(struct ctl *ctl, int argc, char **argv)
{
    struct config_flags flags = {0};
    const struct flag rows[] = {
        {"from", FLAG_STRING, &flags.from, 0, 0, false, NULL, "ADDR,...",
         "With rebuild: at least one replica of each group. With restore: replicas to query in "
         "addition to those in the file."},
        {"without", FLAG_STRING, &flags.without, 0, 0, false, NULL, "GROUP,...",
         "With rebuild: groups that are permanently lost, with their data. The other groups stop "
         "waiting for them."},
        {"dry-run", FLAG_BOOL, &flags.dry_run, 0, 0, false, NULL, NULL,
         "Show the resulting config without changing the controllers."},
        {"force", FLAG_BOOL, &flags.force, 0, 0, false, NULL, NULL,
         "Discard the controllers' existing configs, even if groups already use them."},
    };
    const struct ctl_spec spec = {
        .name = "config",
        .subcommands = CTL_NAMES("save", "restore", "rebuild"),
        .summary = "save, restore or rebuild the controllers' configs",
        .usage = "save FILE | restore FILE | rebuild [--from=ADDR,...]",
        .examples = "shardctl config save configs.jsonl\n"
                    "shardctl config restore configs.jsonl\n"
                    "shardctl config rebuild --from=10.0.0.1:7101,10.0.0.4:7101 --dry-run",
        .details =
            "Actions:\n"
            "  save     Write the configs to FILE, with a checksum. Run this daily.\n"
            "  restore  Load FILE into newly bootstrapped controllers that have no configs.\n"
            "  rebuild  Reconstruct the configs from the groups, without a file. The command "
            "queries the\n"
            "           groups in --from and all groups that the controllers list.\n\n"
            "'restore' and 'rebuild' also recover users, roles and quotas from the groups, which "
            "keep serving\n"
            "requests. If the result discards anything or differs from the original, both ask for "
            "a\n"
            "confirmation phrase on standard input.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 2,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run(ctl, words, count, &flags);
    }
    free(words);
    return code;
}
