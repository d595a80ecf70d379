/* balance: moves shards so that groups have even shares of what is stored and asked. Looks at the servers twice,
 * since operations a second are a difference, shows what would come of it, and asks for the moves, which are
 * jobs like any other. Thread: main. */
#include "base/threads/thread.h"
#include "cluster/policy/balance_plan.h"
#include "shardctl/cluster/moves.h"

#include "proto/methods.h"
#include <stdlib.h>
#include <string.h>

#define ANSWER_NS (5 * NS_PER_S) /* for one server's: it counts what its shards hold */

struct balance {
    struct ctl *ctl;
    struct view looks[2];
    size_t group_count; /* those that can take shards */
    uint64_t *groups;   /* their ids */
    uint32_t shard_count;
    struct balance_shard *before;
    struct balance_shard *after;
    size_t move_count;
    struct balance_move *moves;
    bool by_itself; /* the controllers do it, too */
};

/* ---- what there is ---- */

static const struct view_replica *former(const struct view *view,
                                         const struct view_replica *replica)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *other = &view->replicas[i];
        if (other->error == 0 && other->group_id == replica->group_id && other->id == replica->id) {
            return other;
        }
    }
    return NULL;
}

static uint64_t operations_of(const struct view_replica *replica, uint32_t shard)
{
    for (uint32_t i = 0; i < replica->status->shard_count; i++) {
        if (replica->status->shards[i].shard == shard) {
            return replica->status->shards[i].operations;
        }
    }
    return 0;
}

/* What one server answered a second, by its own clock; a counter that has gone back began anew. */
static void add_operations(struct balance *balance, const struct view_replica *now)
{
    const struct view_replica *then = former(&balance->looks[0], now);
    if (then == NULL || now->error != 0 || now->group_id == 0 ||
        then->status->operations.clock_ns == 0 ||
        now->status->operations.clock_ns <= then->status->operations.clock_ns) {
        return;
    }
    double seconds =
        (double)(now->status->operations.clock_ns - then->status->operations.clock_ns) /
        (double)NS_PER_S;
    for (uint32_t i = 0; i < now->status->shard_count; i++) {
        const struct msg_shard_status *shard = &now->status->shards[i];
        uint64_t was = operations_of(then, shard->shard);
        if (shard->shard < balance->shard_count && shard->operations > was) {
            balance->before[shard->shard].per_second += (double)(shard->operations - was) / seconds;
        }
    }
}

static size_t index_of(const struct balance *balance, uint64_t group_id)
{
    size_t i = 0;
    while (i < balance->group_count && balance->groups[i] != group_id) {
        i++;
    }
    return i;
}

static int take_groups(struct balance *balance, const struct config *config)
{
    balance->groups = mem_calloc((size_t)config->group_count + 1, sizeof(*balance->groups));
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        if (group->departed || group->leaving) {
            continue;
        }
        if (view_leader(&balance->looks[1], group->id) == NULL) {
            return ctl_fail(
                balance->ctl, CTL_NOT_DONE,
                "cannot measure the load of group %llu: no leader responds; run 'shardctl health'",
                (unsigned long long)group->id);
        }
        balance->groups[balance->group_count++] = group->id;
    }
    return balance->group_count > 0
               ? CTL_DONE
               : ctl_fail(balance->ctl, CTL_NOT_DONE,
                          "the cluster has no groups; add one with 'shardctl join'");
}

/* Shards that nobody owns, or that a leaving group has, are no business of this command. */
static int take_shards(struct balance *balance, const struct config *config)
{
    balance->shard_count = config->shard_count;
    balance->before = mem_calloc(config->shard_count, sizeof(*balance->before));
    for (uint32_t i = 0; i < config->shard_count; i++) {
        const struct config_job *job = config_find_job(config, i);
        struct balance_shard *shard = &balance->before[i];
        const struct view_replica *leader = view_leader(&balance->looks[1], config->owners[i]);
        shard->group = index_of(balance, job != NULL ? job->to : config->owners[i]);
        shard->stays = job != NULL;
        if (config->owners[i] == 0 || shard->group == balance->group_count) {
            return ctl_fail(balance->ctl, CTL_NOT_DONE,
                            "shard %u is not assigned to a group that stays in the cluster; check "
                            "'shardctl query'",
                            i);
        }
        for (uint32_t k = 0; leader != NULL && k < leader->status->shard_count; k++) {
            if (leader->status->shards[k].shard == i) {
                shard->bytes = leader->status->shards[k].bytes;
            }
        }
    }
    for (size_t i = 0; i < balance->looks[1].count; i++) {
        if (balance->looks[1].replicas[i].error == 0) {
            add_operations(balance, &balance->looks[1].replicas[i]);
        }
    }
    return CTL_DONE;
}

static int look(struct balance *balance, uint64_t interval_ns)
{
    int code = view_take(balance->ctl, ANSWER_NS, VIEW_OPERATIONS, &balance->looks[0]);
    if (code == CTL_DONE) {
        thread_sleep_ns(interval_ns);
        code = view_take(balance->ctl, ANSWER_NS, VIEW_OPERATIONS | VIEW_SIZES, &balance->looks[1]);
    }
    const struct config *config = balance->looks[1].config;
    code = code == CTL_DONE ? take_groups(balance, config) : code;
    return code == CTL_DONE ? take_shards(balance, config) : code;
}

/* ---- what would come of it ---- */

static void sum_group(const struct balance *balance, const struct balance_shard *shards,
                      size_t group, struct balance_shard *out)
{
    *out = (struct balance_shard){0};
    for (uint32_t i = 0; i < balance->shard_count; i++) {
        if (shards[i].group == group) {
            out->bytes += shards[i].bytes;
            out->per_second += shards[i].per_second;
        }
    }
}

static void print_text(const struct balance *balance, uint32_t hot)
{
    char size[32];
    char later[32];
    for (size_t i = 0; i < balance->move_count; i++) {
        const struct balance_move *move = &balance->moves[i];
        const struct balance_shard *shard = &balance->before[move->shard];
        if (i == 0) {
            printf("%5s %6s %6s %12s %8s\n", "shard", "from", "to", "size", "ops/s");
        }
        printf("%5u %6llu %6llu %12s %8.0f\n", move->shard,
               (unsigned long long)balance->groups[move->from],
               (unsigned long long)balance->groups[move->to], ctl_size_text(shard->bytes, size),
               shard->per_second);
    }
    printf("%5s %12s %12s %10s %10s\n", "group", "size", "then", "ops/s", "then");
    for (size_t i = 0; i < balance->group_count; i++) {
        struct balance_shard now, then;
        sum_group(balance, balance->before, i, &now);
        sum_group(balance, balance->after, i, &then);
        printf("%5llu %12s %12s %10.0f %10.0f\n", (unsigned long long)balance->groups[i],
               ctl_size_text(now.bytes, size), ctl_size_text(then.bytes, later), now.per_second,
               then.per_second);
    }
    if (hot != UINT32_MAX) {
        printf("shard %u is a hot spot (%.0f operations per second) that no migration can relieve; "
               "spread its keys over more {tags}\n",
               hot, balance->before[hot].per_second);
    }
}

static json_t *groups_json(const struct balance *balance)
{
    json_t *groups = json_array();
    for (size_t i = 0; i < balance->group_count; i++) {
        struct balance_shard now, then;
        sum_group(balance, balance->before, i, &now);
        sum_group(balance, balance->after, i, &then);
        (void)json_array_append_new(
            groups, json_pack("{s:I, s:I, s:I, s:f, s:f}", "group", (json_int_t)balance->groups[i],
                              "bytes", (json_int_t)now.bytes, "bytes_then", (json_int_t)then.bytes,
                              "operations_per_second", now.per_second, "operations_per_second_then",
                              then.per_second));
    }
    return groups;
}

static void print_json(const struct balance *balance, uint32_t hot, bool dry_run)
{
    json_t *moves = json_array();
    for (size_t i = 0; i < balance->move_count; i++) {
        const struct balance_move *move = &balance->moves[i];
        (void)json_array_append_new(
            moves, json_pack("{s:I, s:I, s:I, s:I, s:f}", "shard", (json_int_t)move->shard, "from",
                             (json_int_t)balance->groups[move->from], "to",
                             (json_int_t)balance->groups[move->to], "bytes",
                             (json_int_t)balance->before[move->shard].bytes,
                             "operations_per_second", balance->before[move->shard].per_second));
    }
    ctl_print_json(json_pack("{s:b, s:b, s:o, s:o, s:o}", "dry_run", (int)dry_run, "auto",
                             (int)balance->by_itself, "moves", moves, "groups",
                             groups_json(balance), "hot_shard",
                             hot != UINT32_MAX ? json_integer(hot) : json_null()));
}

/* ---- doing it ---- */

static int ask_move(const struct balance *balance, const struct balance_move *planned)
{
    struct ctl *ctl = balance->ctl;
    struct msg_move_request move = {.header = {.cluster_id = ctl->cluster_id},
                                    .shard = planned->shard,
                                    .group_id = balance->groups[planned->to],
                                    .ahead = true,
                                    .balances = true};
    struct msg_change_response response = {0};
    struct buf request = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    controller_client_next_ids(ctl->controller, &move.header.client_id, &move.header.sequence);
    move.header.acked_below = move.header.sequence;
    msg_move_request_encode(&move, &request);
    int error = ctl_call(ctl, METHOD_CONTROLLER_MOVE, &request, &reply, text, sizeof(text));
    error = error != 0 ? error : msg_change_response_decode(buf_view(&reply), &response);
    buf_deinit(&reply);
    buf_deinit(&request);
    return error == 0 ? CTL_DONE : ctl_fail_error(ctl, error, false, text);
}

static int switch_auto(struct ctl *ctl, bool on)
{
    struct msg_change_jobs_request request = {.action = MSG_JOB_BALANCE, .on = on};
    uint64_t number = 0;
    int code = ctl_connect(ctl);
    code = code == CTL_DONE ? moves_ask_change(ctl, &request, &number) : code;
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_pack("{s:s, s:b}", "outcome", "done", "auto", (int)on));
    } else if (code == CTL_DONE) {
        printf("%s\n", on ? "automatic balancing is on" : "automatic balancing is off");
    }
    return code;
}

static int ask_auto(struct ctl *ctl, bool *on)
{
    struct msg_query_response response;
    int code = ctl_query_more(ctl, (struct msg_query_request){.latest = true}, &response);
    *on = response.balances;
    msg_query_response_deinit(&response);
    return code;
}

/* Of a switch whose value alone does not tell: whether it was named. */
static bool is_named(int argc, char **argv, const char *name)
{
    size_t size = strlen(name);
    for (int i = 0; i < argc && strcmp(argv[i], "--") != 0; i++) {
        const char *flag = strncmp(argv[i], "--no-", 5) == 0 ? argv[i] + 5
                           : strncmp(argv[i], "--", 2) == 0  ? argv[i] + 2
                                                             : "";
        if (strncmp(flag, name, size) == 0 && (flag[size] == '\0' || flag[size] == '=')) {
            return true;
        }
    }
    return false;
}

static int run(struct balance *balance, uint64_t interval_ns, bool dry_run)
{
    int code = ctl_connect(balance->ctl);
    code = code == CTL_DONE ? ask_auto(balance->ctl, &balance->by_itself) : code;
    code = code == CTL_DONE ? look(balance, interval_ns) : code;
    if (code != CTL_DONE) {
        return code;
    }
    balance->after = mem_dup(balance->before, balance->shard_count * sizeof(struct balance_shard));
    balance->moves = mem_calloc(balance->shard_count, sizeof(*balance->moves));
    balance->move_count =
        balance_plan(balance->after, balance->shard_count, balance->group_count, balance->moves);
    uint32_t hot = balance_hot(balance->before, balance->shard_count, balance->group_count);
    if (balance->ctl->json) {
        print_json(balance, hot, dry_run);
    } else {
        print_text(balance, hot);
    }
    for (size_t i = 0; i < balance->move_count && !dry_run && code == CTL_DONE; i++) {
        code = ask_move(balance, &balance->moves[i]);
    }
    if (code == CTL_DONE && !balance->ctl->json) {
        printf("%s\n", balance->move_count == 0 ? "no migration would improve the balance"
                       : dry_run                ? "nothing was changed"
                                 : "migrations started; follow them with 'shardctl moves'");
    }
    if (code == CTL_DONE && !balance->ctl->json && balance->by_itself) {
        printf("automatic balancing is on; turn it off with 'shardctl balance --auto=off'\n");
    }
    return code;
}

int ctl_balance(struct ctl *ctl, int argc, char **argv)
{
    bool dry_run = false;
    bool by_itself = false;
    uint64_t interval_ns = 5 * NS_PER_S;
    const struct flag rows[] = {
        {"dry-run", FLAG_BOOL, &dry_run, 0, 0, false, NULL, NULL,
         "Show the planned migrations and their effect without starting them."},
        {"interval", FLAG_DURATION, &interval_ns, 100 * NS_PER_MS, 3600 * NS_PER_S, false, NULL,
         "TIME", "How long to measure the load before planning."},
        {"auto", FLAG_BOOL, &by_itself, 0, 0, false, NULL, NULL,
         "Turn on automatic balancing; --auto=off turns it off."},
    };
    const struct ctl_spec spec = {
        .name = "balance",
        .summary = "balance data size and load across groups",
        .usage = "",
        .examples = "shardctl balance --dry-run\n"
                    "shardctl balance --interval=1m\n"
                    "shardctl balance --auto",
        .details = "'join' and 'leave' balance the number of shards. This command balances bytes "
                   "stored and\n"
                   "operations per second. A later 'join' or 'leave' may move the shards again.\n\n"
                   "With --auto, the controllers check every five minutes and move shards when a "
                   "group is more\n"
                   "than 20% above its share. They wait while a migration is in progress or a "
                   "replica is unhealthy.",
        .flags = rows,
        .flag_count = 3,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    bool parsed = ctl_parse(ctl, &spec, argc, argv, words, &count, &code);
    free(words);
    if (parsed && is_named(argc, argv, "auto")) {
        return dry_run ? ctl_usage(ctl, "--auto cannot be combined with --dry-run")
                       : switch_auto(ctl, by_itself);
    }
    if (!parsed) {
        return code;
    }
    struct balance balance = {.ctl = ctl};
    code = run(&balance, interval_ns, dry_run);
    view_deinit(&balance.looks[0]);
    view_deinit(&balance.looks[1]);
    free(balance.groups);
    free(balance.before);
    free(balance.after);
    free(balance.moves);
    return code;
}
