/* join, leave, move, query: what the controllers decide. Thread: main. */
#include "shardctl/cluster/dry_run.h"
#include "shardctl/cluster/join_check.h"
#include "shardctl/ctl.h"
#include "shardctl/settle.h"
#include "shardctl/view.h"

#include "proto/methods.h"
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* Flags of every change. */
struct change_flags {
    bool wait;
    uint64_t wait_timeout_ns;
    bool force;
    bool dry_run;
};

static struct msg_request_header change_header(struct ctl *ctl)
{
    struct msg_request_header header = {.cluster_id = ctl->cluster_id};
    controller_client_next_ids(ctl->controller, &header.client_id, &header.sequence);
    header.acked_below = header.sequence;
    return header;
}

/* takes `request`'s memory */
static int change(struct ctl *ctl, enum msg_change kind, struct buf *request,
                  const struct change_flags *flags)
{
    static const char *const methods[] = {[MSG_CHANGE_JOIN] = METHOD_CONTROLLER_JOIN,
                                          [MSG_CHANGE_LEAVE] = METHOD_CONTROLLER_LEAVE,
                                          [MSG_CHANGE_MOVE] = METHOD_CONTROLLER_MOVE};
    if (flags->dry_run) {
        int shown = dry_run_show(ctl, kind, buf_view(request));
        buf_deinit(request);
        return shown;
    }
    struct msg_change_response response;
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    int error = ctl_call(ctl, methods[kind], request, &reply, text, sizeof(text));
    if (error == 0) {
        error = msg_change_response_decode(buf_view(&reply), &response);
    }
    buf_deinit(&reply);
    buf_deinit(request);
    if (error != 0) {
        return ctl_fail_error(ctl, error, false, text);
    }
    if (flags->wait) {
        int code = settle_wait(ctl, flags->wait_timeout_ns, true);
        if (code != CTL_DONE) {
            return code;
        }
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:I}", "outcome", "done", "config",
                                 (json_int_t)response.config_number));
    } else {
        printf("config %llu%s\n", (unsigned long long)response.config_number,
               flags->wait ? ", no shard is moving" : "");
    }
    return CTL_DONE;
}

/* "GID=addr,addr" or with ids "GID=1@addr,2@addr". */
static int parse_group(const struct ctl *ctl, const char *word, struct config_group *out)
{
    char number[32];
    const char *equals = strchr(word, '=');
    size_t size = equals != NULL ? (size_t)(equals - word) : 0;
    if (equals == NULL || size == 0 || size >= sizeof(number)) {
        return ctl_usage(ctl, "'%s' is not GROUP=HOST:PORT,HOST:PORT,...", word);
    }
    memcpy(number, word, size);
    number[size] = '\0';
    if (!ctl_number(ctl, number, "group", &out->id)) {
        return CTL_USAGE;
    }
    if (out->id == 0) {
        return ctl_usage(ctl, "group 0 is reserved for the controllers; groups start at 1");
    }
    for (const char *at = equals + 1;;) {
        char part[ADDRESS_BYTES_MAX + 32];
        size = strcspn(at, ",");
        if (out->replica_count == GROUP_REPLICAS_MAX) {
            return ctl_usage(ctl, "group %llu has more than %d replicas",
                             (unsigned long long)out->id, GROUP_REPLICAS_MAX);
        }
        (void)snprintf(part, sizeof(part), "%.*s", (int)(size < sizeof(part) ? size : 0), at);
        struct config_replica *replica = &out->replicas[out->replica_count++];
        char *sign = strchr(part, '@');
        const char *address = sign != NULL ? sign + 1 : part;
        replica->id = out->replica_count;
        if (sign != NULL) {
            *sign = '\0';
            if (!ctl_number(ctl, part, "replica", &replica->id)) {
                return CTL_USAGE;
            }
        }
        if (parse_address(address) != 0 || strlen(address) >= sizeof(replica->address)) {
            return ctl_usage(ctl, "'%s' in '%s' is not HOST:PORT%s", address, word,
                             address_hint(address));
        }
        (void)snprintf(replica->address, sizeof(replica->address), "%.*s",
                       (int)sizeof(replica->address) - 1, address);
        if (at[size] == '\0') {
            return CTL_DONE;
        }
        at += size + 1;
    }
}

/* Whether this answer is one of the group; CTL_UNREACHABLE: it is none, or there is no leader yet. */
static int judge_replica(const struct ctl *ctl, const struct config_group *group,
                         const struct view_replica *replica)
{
    if (replica->error == ERR_WRONG_CLUSTER) {
        return ctl_fail(ctl, CTL_NOT_DONE, "%s belongs to another cluster", replica->address);
    }
    if (replica->error != 0) {
        return CTL_UNREACHABLE;
    }
    if (replica->status->group_id != group->id) {
        return ctl_fail(ctl, CTL_NOT_DONE, "%s is a server of group %llu, not of %llu",
                        replica->address, (unsigned long long)replica->status->group_id,
                        (unsigned long long)group->id);
    }
    return replica->status->leader_id != 0 ? CTL_DONE : CTL_UNREACHABLE;
}

static int look_at_group(struct ctl *ctl, const struct config_group *group)
{
    struct view_replica replicas[GROUP_REPLICAS_MAX] = {0};
    uint64_t each_ns = ctl->timeout_ns < NS_PER_S ? ctl->timeout_ns : NS_PER_S;
    int code = CTL_UNREACHABLE;
    for (uint32_t i = 0; i < group->replica_count; i++) {
        (void)snprintf(replicas[i].address, sizeof(replicas[i].address), "%s",
                       group->replicas[i].address);
    }
    view_ask(ctl, each_ns, VIEW_PLAIN, replicas, group->replica_count);
    for (uint32_t i = 0; i < group->replica_count; i++) {
        int one = code == CTL_NOT_DONE ? code : judge_replica(ctl, group, &replicas[i]);
        code = one == CTL_UNREACHABLE ? code : one;
        view_replica_deinit(&replicas[i]);
    }
    return code;
}

/* Shards for a group that is not there would wait for it, however long: people should mean that. */
static int check_runs(struct ctl *ctl, const struct config_group *group, uint64_t deadline_ns)
{
    const struct timespec pause = {.tv_nsec = 100 * (long)NS_PER_MS};
    int code;
    while ((code = look_at_group(ctl, group)) == CTL_UNREACHABLE &&
           clock_now_ns(ctl->clock) < deadline_ns) {
        (void)nanosleep(&pause, NULL);
    }
    return code != CTL_UNREACHABLE
               ? code
               : ctl_fail(ctl, CTL_NOT_DONE,
                          "group %llu has no leader that answers, so it cannot receive shards; "
                          "start its servers, or use --force to let the migrations wait for it",
                          (unsigned long long)group->id);
}

static int run_join(struct ctl *ctl, char **words, int count, const struct change_flags *flags)
{
    struct msg_join_request join = {.groups =
                                        mem_calloc((size_t)count, sizeof(struct config_group))};
    int code = CTL_DONE;
    for (int i = 0; i < count && code == CTL_DONE; i++) {
        code = parse_group(ctl, words[i], &join.groups[join.group_count++]);
    }
    if (code == CTL_DONE) {
        code = ctl_connect(ctl);
    }
    uint64_t deadline_ns = ctl_deadline_ns(ctl);
    for (size_t i = 0; i < join.group_count && code == CTL_DONE && !flags->force; i++) {
        code = check_runs(ctl, &join.groups[i], deadline_ns);
    }
    for (size_t i = 0; i < join.group_count && code == CTL_DONE; i++) {
        code = join_check(ctl, &join.groups[i], flags->force);
    }
    if (code == CTL_DONE) {
        struct buf request = {0};
        join.header = change_header(ctl);
        join.ahead = !flags->dry_run; /* a plan shows where shards will be in the end */
        msg_join_request_encode(&join, &request);
        code = change(ctl, MSG_CHANGE_JOIN, &request, flags);
    }
    free(join.groups);
    return code;
}

/* The groups that would take shards: `to`, or with 0 all but those that leave. */
static int check_receivers(struct ctl *ctl, uint64_t to, const struct msg_leave_request *leave)
{
    struct config *config = NULL;
    uint64_t deadline_ns = ctl_deadline_ns(ctl);
    int code = ctl_query(ctl, UINT64_MAX, &config);
    for (uint32_t i = 0; code == CTL_DONE && i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        bool takes = !group->departed && (to == 0 || to == group->id);
        for (size_t k = 0; leave != NULL && k < leave->group_count; k++) {
            takes = takes && leave->group_ids[k] != group->id;
        }
        if (takes) {
            code = check_runs(ctl, group, deadline_ns);
        }
    }
    config_free(config);
    return code;
}

/* What people must not do now, since nothing else would stop them. */
static void tell_what_leave_needs(struct ctl *ctl, bool waited)
{
    struct config *config = NULL;
    ctl->quiet = true;
    bool known = ctl_query(ctl, UINT64_MAX, &config) == CTL_DONE;
    ctl->quiet = false;
    bool is_last = known;
    for (uint32_t i = 0; known && i < config->group_count; i++) {
        is_last = is_last && config->groups[i].departed;
    }
    if (is_last) {
        fprintf(stderr, "note: the groups that left hold the only copy of the data; keep their "
                        "disks until another group has joined and fetched it\n");
    } else if (!waited) {
        fprintf(stderr,
                "note: keep the servers of the leaving groups running until 'shardctl wait' "
                "reports that no shard is moving; the other groups copy the data from them\n");
    }
    config_free(config);
}

static int run_leave(struct ctl *ctl, char **words, int count, const struct change_flags *flags)
{
    struct msg_leave_request *leave = mem_calloc(1, sizeof(*leave));
    int code = CTL_DONE;
    leave->force = flags->force;
    for (int i = 0; i < count && code == CTL_DONE; i++) {
        code = ctl_number(ctl, words[i], "group", &leave->group_ids[leave->group_count++])
                   ? CTL_DONE
                   : CTL_USAGE;
    }
    if (code == CTL_DONE) {
        code = ctl_connect(ctl);
    }
    if (code == CTL_DONE && !flags->force) {
        code = check_receivers(ctl, 0, leave);
    }
    if (code == CTL_DONE) {
        struct buf request = {0};
        leave->header = change_header(ctl);
        leave->ahead = !flags->dry_run;
        msg_leave_request_encode(leave, &request);
        code = change(ctl, MSG_CHANGE_LEAVE, &request, flags);
        if (code == CTL_DONE && !flags->dry_run) {
            tell_what_leave_needs(ctl, flags->wait);
        }
    }
    free(leave);
    return code;
}

static int run_move(struct ctl *ctl, char **words, int count, const struct change_flags *flags)
{
    (void)count;
    struct msg_move_request move = {0};
    uint64_t shard = 0;
    if (!ctl_number(ctl, words[0], "shard", &shard) ||
        !ctl_number(ctl, words[1], "group", &move.group_id)) {
        return CTL_USAGE;
    }
    if (shard >= SHARD_COUNT_MAX) {
        return ctl_usage(ctl, "there is no shard %s: the highest possible is %d", words[0],
                         SHARD_COUNT_MAX - 1);
    }
    int code = ctl_connect(ctl);
    if (code == CTL_DONE && !flags->force) {
        code = check_receivers(ctl, move.group_id, NULL);
    }
    if (code == CTL_DONE) {
        struct buf request = {0};
        move.shard = (uint32_t)shard;
        move.header = change_header(ctl);
        move.ahead = !flags->dry_run;
        msg_move_request_encode(&move, &request);
        code = change(ctl, MSG_CHANGE_MOVE, &request, flags);
    }
    return code;
}

static int run(struct ctl *ctl, int argc, char **argv, struct ctl_spec spec,
               int (*act)(struct ctl *ctl, char **words, int count,
                          const struct change_flags *flags),
               const char *force_help)
{
    struct change_flags flags = {.wait_timeout_ns = SETTLE_TIMEOUT_NS};
    const struct flag rows[] = {
        {"wait", FLAG_BOOL, &flags.wait, 0, 0, false, NULL, NULL,
         "Wait until all migrations have finished."},
        SETTLE_TIMEOUT_FLAG(&flags.wait_timeout_ns),
        {"force", FLAG_BOOL, &flags.force, 0, 0, false, NULL, NULL, force_help},
        {"dry-run", FLAG_BOOL, &flags.dry_run, 0, 0, false, NULL, NULL,
         "Show which shards would move, their sizes and the estimated time. Change nothing."},
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    spec.flags = rows;
    spec.flag_count = sizeof(rows) / sizeof(rows[0]);
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = act(ctl, words, count, &flags);
    }
    free(words);
    return code;
}

int ctl_join(struct ctl *ctl, int argc, char **argv)
{
    return run(
        ctl, argc, argv,
        (struct ctl_spec){
            .name = "join",
            .summary = "add groups and migrate shards to them",
            .usage = "GROUP=ADDR,ADDR,... ...",
            .examples = "shardctl join 1=10.0.0.1:7101,10.0.0.2:7101,10.0.0.3:7101 --wait\n"
                        "shardctl join 2=10.0.0.4:7101,10.0.0.5:7101,10.0.0.6:7101 --dry-run",
            .details =
                "Replicas get the IDs 1, 2, ... in the order given; write ID@ADDR to choose an "
                "ID.\n"
                "All groups in one command join in a single config, so shards move only once.\n"
                "The controllers move as few shards as possible.",
            .positional_min = 1,
            .positional_max = GROUPS_MAX},
        run_join, "Join a group that is not running yet. Migrations to it wait until it starts.");
}

int ctl_leave(struct ctl *ctl, int argc, char **argv)
{
    return run(ctl, argc, argv,
               (struct ctl_spec){.name = "leave",
                                 .summary = "remove groups and migrate their shards to the others",
                                 .usage = "GROUP ...",
                                 .examples = "shardctl leave 3 --dry-run\n"
                                             "shardctl leave 3 --wait",
                                 .details = "Keep the group's servers running until 'shardctl "
                                            "wait' reports that no shard is moving.",
                                 .positional_min = 1,
                                 .positional_max = GROUPS_MAX},
               run_leave,
               "Proceed even if a destination group is down or no group would remain. The data "
               "stays on the leaving groups until another group fetches it.");
}

int ctl_move(struct ctl *ctl, int argc, char **argv)
{
    return run(
        ctl, argc, argv,
        (struct ctl_spec){
            .name = "move",
            .summary = "move one shard to a group",
            .usage = "SHARD GROUP",
            .examples = "shardctl move 11 2 --wait",
            .details = "A later 'join' or 'leave' may move the shard again to balance the groups.",
            .positional_min = 2,
            .positional_max = 2},
        run_move, "Proceed even if the group is down. The migration waits until it starts.");
}

/* ---- query ---- */

/* Whom a shard belongs to in the end: people asked for that, and who copies and serves it until then is told
 * apart. */
static uint64_t owner_of(const struct config *config, uint32_t shard)
{
    const struct config_job *job = config_find_job(config, shard);
    return job != NULL ? job->to : config->owners[shard];
}

static json_t *jobs_json(const struct config *config)
{
    json_t *jobs = json_array();
    for (uint32_t i = 0; i < config->job_count; i++) {
        const struct config_job *job = &config->jobs[i];
        (void)json_array_append_new(
            jobs, json_pack("{s:I, s:I, s:I, s:I}", "job", (json_int_t)job->number, "shard",
                            (json_int_t)job->shard, "served_by",
                            (json_int_t)config->owners[job->shard], "to", (json_int_t)job->to));
    }
    return jobs;
}

static json_t *config_json(const struct config *config)
{
    json_t *owners = json_array();
    json_t *groups = json_array();
    json_t *range_owners = config->shard_count > config->map->hash_count ? json_array() : NULL;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        (void)json_array_append_new(shard_map_is_range(config->map, i) ? range_owners : owners,
                                    json_integer((json_int_t)owner_of(config, i)));
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        json_t *replicas = json_array();
        for (uint32_t k = 0; k < group->replica_count; k++) {
            (void)json_array_append_new(replicas, json_pack("{s:I, s:s}", "id",
                                                            (json_int_t)group->replicas[k].id,
                                                            "address", group->replicas[k].address));
        }
        (void)json_array_append_new(groups,
                                    json_pack("{s:I, s:b, s:o}", "id", (json_int_t)group->id,
                                              "departed", group->departed, "replicas", replicas));
    }
    return json_pack("{s:I, s:I, s:o, s:o, s:o, s:o*}", "number", (json_int_t)config->number,
                     "shard_count", (json_int_t)config->map->hash_count, "owners", owners, "groups",
                     groups, "jobs", jobs_json(config), "range_owners", range_owners);
}

/* "0-3 7 9-11" */
static void print_ranges(const struct config *config, uint64_t owner)
{
    const char *before = "";
    for (uint32_t i = 0; i < config->shard_count; i++) {
        if (owner_of(config, i) != owner) {
            continue;
        }
        uint32_t last = i;
        while (last + 1 < config->shard_count && owner_of(config, last + 1) == owner) {
            last++;
        }
        if (last > i) {
            printf("%s%u-%u", before, i, last);
        } else {
            printf("%s%u", before, i);
        }
        before = " ";
        i = last;
    }
    (void)fputc('\n', stdout);
}

static uint32_t count_owned(const struct config *config, uint64_t owner)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        count += owner_of(config, i) == owner;
    }
    return count;
}

static void print_config(const struct config *config)
{
    printf("config %llu, %u shard%s, %u group%s\n", (unsigned long long)config->number,
           config->shard_count, config->shard_count == 1 ? "" : "s", config->group_count,
           config->group_count == 1 ? "" : "s");
    if (config->group_count > 0) {
        printf("%7s %7s  %s\n", "GROUP", "COUNT", "SHARDS");
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        printf("%7llu %7u  ", (unsigned long long)group->id, count_owned(config, group->id));
        if (group->departed) {
            printf("has left; some of its data has not been migrated yet\n");
        } else if (group->leaving) {
            printf("leaves when its shards have been migrated\n");
        } else {
            print_ranges(config, group->id);
        }
        for (uint32_t k = 0; k < group->replica_count; k++) {
            printf("%16s %llu@%s\n", "replica", (unsigned long long)group->replicas[k].id,
                   group->replicas[k].address);
        }
    }
    if (count_owned(config, 0) > 0) {
        printf("%7s %7u  ", "nobody", count_owned(config, 0));
        print_ranges(config, 0);
    }
    if (config->map->prefix_count > 0) {
        printf("shards from %u on belong to ordered prefixes; see 'shardctl ordered list'\n",
               config->map->hash_count);
    }
    if (config->job_count > 0) {
        printf("%u shard%s still served by the previous group; see 'shardctl moves'\n",
               config->job_count, config->job_count == 1 ? " is" : "s are");
    }
}

/* The same as ctl_query(); of a number that is not there yet it tells the newest. */
static int query_config(struct ctl *ctl, uint64_t number, struct config **out)
{
    struct config *newest = NULL;
    int code = ctl_query(ctl, UINT64_MAX, &newest);
    if (code != CTL_DONE || number == UINT64_MAX) {
        *out = newest;
        return code;
    }
    code = number <= newest->number
               ? ctl_query(ctl, number, out)
               : ctl_fail(ctl, CTL_NOT_FOUND, "there is no config %llu; the newest is %llu",
                          (unsigned long long)number, (unsigned long long)newest->number);
    config_free(newest);
    return code;
}

int ctl_query_command(struct ctl *ctl, int argc, char **argv)
{
    uint64_t number = UINT64_MAX;
    const char *wanted = "newest";
    const struct flag rows[] = {
        {"config", FLAG_STRING, &wanted, 0, 0, false, NULL, "N",
         "Show the config with this number instead of the latest."},
    };
    const struct ctl_spec spec = {
        .name = "query",
        .summary = "show the shard map: which group owns each shard",
        .usage = "",
        .examples = "shardctl query\n"
                    "shardctl query --config=3 --json",
        .flags = rows,
        .flag_count = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    struct config *config = NULL;
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        if (strcmp(wanted, "newest") != 0 && parse_uint(wanted, &number) != 0) {
            code = ctl_usage(ctl, "--config=%s: must be a decimal number", wanted);
        }
        if (code == CTL_DONE) {
            code = ctl_connect(ctl);
        }
        if (code == CTL_DONE) {
            code = query_config(ctl, number, &config);
        }
        if (code == CTL_DONE && ctl->json) {
            ctl_print_json(config_json(config));
        } else if (code == CTL_DONE) {
            print_config(config);
        }
        config_free(config);
    }
    free(words);
    return code;
}
