/* moves: which shards are on their way, and how far; and what people want of the jobs that bring them.
 * Thread: main. */
#include "shardctl/cluster/moves.h"

#include "base/terminal/terminal.h"
#include "proto/methods.h"
#include "shardctl/cluster/moves_history.h"
#include "shardctl/cluster/moves_time.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define MOVES_STATUS_NS (2 * NS_PER_S) /* for one server's answer */

static int compare_shard(const void *key, const void *element)
{
    uint32_t shard = *(const uint32_t *)key;
    uint32_t other = ((const struct msg_shard_status *)element)->shard;
    return shard < other ? -1 : shard > other;
}

/* Servers tell their shards by ascending number. */
static const struct msg_shard_status *status_of(const struct view *view, uint64_t group,
                                                uint32_t shard)
{
    const struct view_replica *leader = view_leader(view, group);
    if (leader == NULL || leader->status->shard_count == 0) {
        return NULL;
    }
    return bsearch(&shard, leader->status->shards, leader->status->shard_count,
                   sizeof(leader->status->shards[0]), compare_shard);
}

struct state {
    const char *text;
    const char *waits_for;
    bool copies;
};

static struct state waits(const char *what, const char *text)
{
    return (struct state){.text = text, .waits_for = what};
}

static void set_state(struct move *move, struct state state)
{
    move->state = state.text;
    move->waits_for = state.waits_for;
    move->copies = state.copies;
}

/* Both groups are at it; either may tell nothing of the shard. */
static struct state copy_state(const struct msg_shard_status *there,
                               const struct msg_shard_status *here, bool served)
{
    uint32_t delays = (there != NULL ? there->delays : 0) | (here != NULL ? here->delays : 0);
    if ((delays & MSG_DELAY_FULL) != 0 && served) { /* what is frozen is taken all the same */
        return waits("room", "waiting: the destination group's disks are full");
    }
    if ((delays & MSG_DELAY_UPGRADE) != 0) {
        return waits("upgrade", "waiting: the destination group must be upgraded");
    }
    if ((delays & MSG_DELAY_UNCONFIRMED) != 0) {
        return waits("confirmation", "waiting: the source replicas have not verified the rows");
    }
    if ((delays & MSG_DELAY_OUTRUN) != 0) {
        return waits("writers", "writes outpace the copy and may be throttled");
    }
    if ((delays & MSG_DELAY_CHANGES) != 0) {
        return served ? waits("changes", "copying recent writes, still serving")
                      : (struct state){.text = "handing over"};
    }
    return (struct state){.text = served ? "copying, still serving" : "handing over",
                          .copies = true};
}

/* What the new owner says and what the old one says, in one. */
static struct state state_of(const struct msg_shard_status *there,
                             const struct msg_shard_status *here, bool answers)
{
    if (!answers) {
        return waits("destination", "waiting: the destination group does not answer");
    }
    if (there == NULL || there->state != SHARD_PULLING) {
        bool moved = there != NULL && there->state == SHARD_SERVING;
        return (struct state){.text = moved ? "moved; the old copy is being deleted"
                                            : "about to begin"};
    }
    if (here == NULL) {
        return waits("source", "waiting: the source group does not answer");
    }
    return copy_state(there, here, here->state == SHARD_SERVING);
}

/* Of a job, whose new group tells the shard as absent. */
static struct state job_state(const struct view *view, const struct config_job *job,
                              const struct msg_shard_status *there, uint64_t from)
{
    const struct view_replica *leader = view_leader(view, job->to);
    if (job->paused) {
        return waits("resume", "paused");
    }
    if (leader == NULL) {
        return waits("destination", "waiting: the destination group does not answer");
    }
    if (view_leader(view, from) == NULL) {
        return waits("source", "waiting: the source group does not answer");
    }
    if (leader->status->config_number < job->since) {
        return waits("config", "waiting: the destination group has an older config");
    }
    if (there != NULL && there->state != SHARD_ABSENT) {
        return waits("deletion", "waiting: the destination group is deleting an older copy");
    }
    struct state state = copy_state(there, status_of(view, from, job->shard), true);
    bool begun = there != NULL && there->moved_bytes > 0;
    return begun || state.waits_for != NULL ? state : (struct state){.text = "about to begin"};
}

static void describe_job(const struct view *view, const struct config_job *job, struct move *out)
{
    uint64_t from = view->config->owners[job->shard];
    const struct msg_shard_status *there = status_of(view, job->to, job->shard);
    const struct msg_shard_status *here = status_of(view, from, job->shard);
    *out = (struct move){.shard = job->shard,
                         .from = from,
                         .to = job->to,
                         .job = job,
                         .copied = there != NULL ? there->moved_bytes : 0,
                         .total = here != NULL ? here->bytes : 0};
    set_state(out, job_state(view, job, there, from));
}

bool move_find(const struct view *view, uint32_t shard, struct move *out)
{
    const struct config *config = view->config;
    const struct config_job *job = config_find_job(config, shard);
    if (job != NULL) {
        describe_job(view, job, out);
        return true;
    }
    *out = (struct move){.shard = shard, .to = config->owners[shard]};
    const struct msg_shard_status *there = status_of(view, out->to, shard);
    const struct msg_shard_status *here = NULL;
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct msg_shard_status *at = status_of(view, config->groups[i].id, shard);
        if (config->groups[i].id != out->to && at != NULL && at->state != SHARD_ABSENT) {
            here = at;
            out->from = config->groups[i].id;
        }
    }
    bool pulls = there != NULL && there->state == SHARD_PULLING;
    if (out->to == 0 || (here == NULL && !pulls)) {
        return false;
    }
    out->from = pulls && there->peer_group != 0 ? there->peer_group : out->from;
    set_state(out, state_of(there, here, view_leader(view, out->to) != NULL));
    out->copied = pulls ? there->moved_bytes : 0;
    out->waiting_ms = pulls && here != NULL ? here->waiting_ms : 0;
    out->total = here != NULL && here->state != SHARD_DROPPING ? here->bytes : 0;
    return true;
}

const char *move_progress(const struct move *move, char out[MOVE_PROGRESS_BYTES])
{
    char copied[32];
    char total[32];
    if (move->copied == 0) {
        return "-";
    }
    (void)snprintf(out, MOVE_PROGRESS_BYTES, "%s%s%s", ctl_size_text(move->copied, copied),
                   move->total > 0 ? " of " : "",
                   move->total > 0 ? ctl_size_text(move->total, total) : "");
    return out;
}

static void print_limits(const struct config *config)
{
    char size[32];
    if (config->copy_bytes_per_s == CONFIG_COPY_FULL_SPEED) {
        printf("migrations are not throttled for client traffic; undo this with 'shardctl moves "
               "limit none'\n");
    } else if (config->copy_bytes_per_s != 0) {
        printf("migration rate limit for each group: %s/s\n",
               ctl_size_text(config->copy_bytes_per_s, size));
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        if (!group->departed && group->copy_from_bytes_per_s != 0) {
            printf("migration rate limit from group %llu: %s/s\n", (unsigned long long)group->id,
                   ctl_size_text(group->copy_from_bytes_per_s, size));
        }
        if (!group->departed && group->copy_to_bytes_per_s != 0) {
            printf("migration rate limit to group %llu: %s/s\n", (unsigned long long)group->id,
                   ctl_size_text(group->copy_to_bytes_per_s, size));
        }
    }
}

/* Of groups that have one. */
static json_t *limits_json(const struct config *config)
{
    json_t *limits = json_array();
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        if (!group->departed &&
            (group->copy_from_bytes_per_s != 0 || group->copy_to_bytes_per_s != 0)) {
            (void)json_array_append_new(
                limits, json_pack("{s:I, s:I, s:I}", "group", (json_int_t)group->id,
                                  "from_bytes_per_s", (json_int_t)group->copy_from_bytes_per_s,
                                  "to_bytes_per_s", (json_int_t)group->copy_to_bytes_per_s));
        }
    }
    return limits;
}

static void print_pace(const struct move_pace *pace, uint64_t total)
{
    char rate[40] = "-";
    char text[32];
    uint64_t number = 0;
    if (move_pace_rate(pace, &number)) {
        (void)snprintf(rate, sizeof(rate), "%s/s", ctl_size_text(number, text));
    }
    printf("%12s %7s", rate,
           move_pace_left(pace, total, &number) ? moves_time_text(number, text) : "-");
}

static void add_pace(json_t *move, const struct move_pace *pace, uint64_t total)
{
    uint64_t number = 0;
    (void)json_object_set_new(move, "bytes_per_s",
                              move_pace_rate(pace, &number) ? json_integer((json_int_t)number)
                                                            : json_null());
    (void)json_object_set_new(
        move, "seconds_left",
        move_pace_left(pace, total, &number) ? json_integer((json_int_t)number) : json_null());
}

static void print_text(const struct view *view, const struct move_pace *paces)
{
    uint32_t count = 0;
    for (uint32_t shard = 0; shard < view->config->shard_count; shard++) {
        struct move move;
        char progress[MOVE_PROGRESS_BYTES];
        if (!move_find(view, shard, &move)) {
            continue;
        }
        if (count++ == 0) {
            printf("%5s %6s %6s %5s %-11s  %-24s %12s %7s  %s\n", "shard", "from", "to", "id",
                   "why", "copied", "rate", "eta", "state");
        }
        char number[24] = "-";
        if (move.job != NULL) {
            (void)snprintf(number, sizeof(number), "%llu", (unsigned long long)move.job->number);
        }
        printf("%5u %6llu %6llu %5s %-11s  %-24s ", shard, (unsigned long long)move.from,
               (unsigned long long)move.to, number,
               move.job != NULL ? config_job_why_name(move.job->why) : "-",
               move_progress(&move, progress));
        print_pace(&paces[shard], move.total);
        printf("  %s", move.state);
        if (move.waiting_ms != 0) {
            printf(", requests blocked for %llu ms", (unsigned long long)move.waiting_ms);
        }
        printf("\n");
    }
    if (count == 0) {
        printf("no shard is moving\n");
    }
    print_limits(view->config);
}

static void print_json(const struct view *view, const struct move_pace *paces)
{
    json_t *moves = json_array();
    for (uint32_t shard = 0; shard < view->config->shard_count; shard++) {
        struct move move;
        if (!move_find(view, shard, &move)) {
            continue;
        }
        json_t *one = json_pack("{s:i, s:I, s:I, s:s, s:I, s:I, s:I}", "shard", (int)shard, "from",
                                (json_int_t)move.from, "to", (json_int_t)move.to, "state",
                                move.state, "copied_bytes", (json_int_t)move.copied, "total_bytes",
                                (json_int_t)move.total, "waiting_ms", (json_int_t)move.waiting_ms);
        (void)json_object_set_new(
            one, "waits_for", move.waits_for != NULL ? json_string(move.waits_for) : json_null());
        add_pace(one, &paces[shard], move.total);
        if (move.job != NULL) {
            (void)json_object_set_new(one, "job", json_integer((json_int_t)move.job->number));
            (void)json_object_set_new(one, "why", json_string(config_job_why_name(move.job->why)));
            (void)json_object_set_new(one, "paused", json_boolean(move.job->paused));
        }
        (void)json_array_append_new(moves, one);
    }
    ctl_print_json(json_pack("{s:I, s:o, s:I, s:o}", "config", (json_int_t)view->config->number,
                             "moves", moves, "limit_bytes_per_s",
                             (json_int_t)view->config->copy_bytes_per_s, "group_limits",
                             limits_json(view->config)));
}

/* True when something is being copied. */
static bool look_at_paces(const struct view *view, uint64_t now_ns, struct move_pace *paces)
{
    bool copies = false;
    for (uint32_t shard = 0; shard < view->config->shard_count; shard++) {
        struct move move;
        bool moves = move_find(view, shard, &move);
        move_pace_look(&paces[shard], moves ? &move : NULL, now_ns);
        copies = copies || (moves && move.copies);
    }
    return copies;
}

static void show(const struct ctl *ctl, const struct view *view, const struct move_pace *paces,
                 bool anew)
{
    if (ctl->json) {
        print_json(view, paces);
        return;
    }
    if (anew && isatty(STDOUT_FILENO)) {
        terminal_control(STDOUT_FILENO, "\033[H\033[2J");
    }
    print_text(view, paces);
}

/* ---- cancel, pause, resume ---- */

static bool action_of(const char *word, enum msg_job_action *out)
{
    static const struct {
        const char *word;
        enum msg_job_action action;
    } actions[] = {
        {"cancel", MSG_JOB_CANCEL}, {"pause", MSG_JOB_PAUSE}, {"resume", MSG_JOB_RESUME}};
    for (size_t i = 0; i < sizeof(actions) / sizeof(actions[0]); i++) {
        if (strcmp(word, actions[i].word) == 0) {
            *out = actions[i].action;
            return true;
        }
    }
    return false;
}

int moves_ask_change(struct ctl *ctl, struct msg_change_jobs_request *request,
                     uint64_t *config_number)
{
    struct msg_change_response response = {0};
    struct buf bytes = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    request->header.cluster_id = ctl->cluster_id;
    controller_client_next_ids(ctl->controller, &request->header.client_id,
                               &request->header.sequence);
    request->header.acked_below = request->header.sequence;
    msg_change_jobs_request_encode(request, &bytes);
    int error = ctl_call(ctl, METHOD_CONTROLLER_CHANGE_JOBS, &bytes, &reply, text, sizeof(text));
    error = error != 0 ? error : msg_change_response_decode(buf_view(&reply), &response);
    buf_deinit(&reply);
    buf_deinit(&bytes);
    if (error != 0) {
        return ctl_fail_error(ctl, error, false, text);
    }
    *config_number = response.config_number;
    return CTL_DONE;
}

static int send_change(struct ctl *ctl, struct msg_change_jobs_request *request)
{
    uint64_t number = 0;
    int code = moves_ask_change(ctl, request, &number);
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_pack("{s:s, s:I}", "outcome", "done", "config", (json_int_t)number));
    } else if (code == CTL_DONE) {
        printf("config %llu\n", (unsigned long long)number);
    }
    return code;
}

/* Of which group's shards a limit holds; both 0: of each. */
struct limited {
    uint64_t from;
    uint64_t to;
};

static int set_limit(struct ctl *ctl, char **words, int count, const struct limited *limited)
{
    struct msg_change_jobs_request request = {
        .action = MSG_JOB_LIMIT, .from_group = limited->from, .to_group = limited->to};
    bool right = count == 2 && (strcmp(words[1], "none") == 0 || strcmp(words[1], "0") == 0 ||
                                parse_bytes_per_s(words[1], &request.copy_bytes_per_s) == 0);
    if (limited->from != 0 && limited->to != 0) {
        return ctl_usage(ctl,
                         "--from and --to cannot be combined; set each limit with its own command");
    }
    if (count == 2 && strcmp(words[1], "max") == 0) {
        if (limited->from != 0 || limited->to != 0) {
            return ctl_usage(ctl, "'moves limit max' applies to all groups; omit --from and --to");
        }
        request.copy_bytes_per_s = CONFIG_COPY_FULL_SPEED;
    } else if (!right) {
        return ctl_usage(ctl, "'moves limit' requires a rate such as 50MB/s, 'none' or 'max'");
    }
    int code = ctl_connect(ctl);
    return code == CTL_DONE ? send_change(ctl, &request) : code;
}

static int change_jobs(struct ctl *ctl, char **words, int count, const struct limited *limited)
{
    if (strcmp(words[0], "limit") == 0) {
        return set_limit(ctl, words, count, limited);
    }
    if (limited->from != 0 || limited->to != 0) {
        return ctl_usage(ctl, "--from and --to apply only to 'moves limit'");
    }
    if (strcmp(words[0], "history") == 0) {
        return moves_history(ctl, words + 1, count - 1);
    }
    if (strcmp(words[0], "undo") == 0) {
        return moves_undo(ctl, words + 1, count - 1);
    }
    struct msg_change_jobs_request request = {.jobs = mem_calloc((size_t)count, sizeof(uint64_t))};
    int code = CTL_DONE;
    if (!action_of(words[0], &request.action)) {
        code = ctl_usage(ctl,
                         "there is no 'moves %s'; use cancel, pause, resume, limit, "
                         "history or undo",
                         words[0]);
    }
    for (int i = 1; i < count && code == CTL_DONE; i++) {
        code = ctl_number(ctl, words[i], "migration ID", &request.jobs[request.job_count++])
                   ? CTL_DONE
                   : CTL_USAGE;
    }
    code = code == CTL_DONE ? ctl_connect(ctl) : code;
    code = code == CTL_DONE ? send_change(ctl, &request) : code;
    free(request.jobs);
    return code;
}

static int watch_moves(struct ctl *ctl, bool again)
{
    struct move_pace *paces = mem_calloc(SHARD_COUNT_MAX, sizeof(*paces));
    int code = ctl_connect(ctl);
    bool shown = false;
    for (bool first = true; code == CTL_DONE && (again || !shown); first = false) {
        if (!first) {
            (void)nanosleep(&(struct timespec){.tv_sec = 1}, NULL);
        }
        struct view view;
        uint64_t asked_ns = clock_now_ns(ctl->clock); /* the end waits for who is dead */
        code = view_take(ctl, MOVES_STATUS_NS, VIEW_SIZES, &view);
        bool copies = code == CTL_DONE && look_at_paces(&view, asked_ns, paces);
        if (code == CTL_DONE && !(first && copies)) { /* a rate takes two looks */
            show(ctl, &view, paces, shown);
            shown = true;
        }
        view_deinit(&view);
        if (again && fflush(stdout) != 0) {
            code = CTL_NOT_DONE; /* nobody reads it any more */
        }
    }
    free(paces);
    return code;
}

int ctl_moves(struct ctl *ctl, int argc, char **argv)
{
    bool watch = false;
    struct limited limited = {0};
    const struct flag flags[] = {
        {"watch", FLAG_BOOL, &watch, 0, 0, false, NULL, NULL,
         "Refresh the list every second until interrupted."},
        {"from", FLAG_UINT, &limited.from, 0, 0, false, NULL, "GROUP",
         "With limit: limit the total rate of migrations from this group."},
        {"to", FLAG_UINT, &limited.to, 0, 0, false, NULL, "GROUP",
         "With limit: limit the rate of migrations to this group."},
    };
    const struct ctl_spec spec = {
        .name = "moves",
        .subcommands = CTL_NAMES("cancel", "pause", "resume", "limit", "history", "undo"),
        .summary = "show and control shard migrations",
        .usage = "[cancel|pause|resume [ID ...] | limit RATE|none|max | history [COUNT] | undo ID]",
        .examples = "shardctl moves --watch\n"
                    "shardctl moves cancel 7\n"
                    "shardctl moves limit 50MB/s\n"
                    "shardctl moves history 10",
        .details = "A migration copies a shard to another group. The source group serves the shard "
                   "until the copy\n"
                   "is nearly complete, then hands it over. Without an action, the command lists "
                   "the migrations.\n\n"
                   "Actions:\n"
                   "  cancel   Cancel migrations before their handover. The shards stay in the "
                   "source group.\n"
                   "  pause    Pause migrations.\n"
                   "  resume   Resume paused migrations.\n"
                   "  limit    Set each group's rate limit for current and future migrations; 0 or "
                   "none removes it.\n"
                   "           Migrations also slow down when they delay clients; max turns that "
                   "off too.\n"
                   "  history  List past migrations and how long each handover blocked requests.\n"
                   "  undo     Move the shard of a completed migration back, including all later "
                   "writes.\n\n"
                   "Without an ID, cancel, pause and resume apply to all migrations. Pause and\n"
                   "resume then also apply to automatic splits and merges of ranges.",
        .positional_max = SHARD_COUNT_MAX,
        .flags = flags,
        .flag_count = 3,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = count > 0 ? change_jobs(ctl, words, count, &limited) : watch_moves(ctl, watch);
    }
    free(words);
    return code;
}
