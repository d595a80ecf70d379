/* health: judges the replicas, looks again while something may pass by itself, and says what is
 * left. Thread: main. */
#include "base/containers/array.h"
#include "shardctl/node/report.h"
#include "shardctl/status/advice.h"
#include "shardctl/status/judge.h"
#include "shardctl/status/scrub.h"
#include "shardctl/status/verdict.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#define HEALTH_ASK_NS   (2 * NS_PER_S)    /* for one server's answer */
#define SAY_WHY_NS      (200 * NS_PER_MS) /* to hear once more why no controller answers */
#define HEALTH_PAUSE_NS (100 * NS_PER_MS)

struct goal {
    uint64_t group_id;
    uint64_t commit;
};

/* What each group had committed at the first look, by the word of whoever knew most: a replica that
 * follows gets there, and a leader that does not leads another history. */
struct goals {
    ARRAY(struct goal) list;
    /* A replica is behind a goal that was set in this round. That proves nothing yet, because the
     * replicas answer at different times. */
    bool needs_another_round;
};

static uint64_t most_committed(const struct view *view, uint64_t group_id)
{
    const struct view_replica *leader = view_leader(view, group_id);
    uint64_t foundation = leader != NULL ? leader->status->foundation : 0;
    uint64_t commit = 0;
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        if (replica->group_id != group_id || replica->error != 0 ||
            replica->status->group_id != group_id) {
            continue;
        }
        /* Of a group that is known to be another one, nothing follows for this one. */
        bool is_other = foundation != 0 && replica->status->foundation != 0 &&
                        replica->status->foundation != foundation;
        if (!is_other && replica->status->commit > commit) {
            commit = replica->status->commit;
        }
    }
    return commit;
}

static bool is_any_behind(const struct view *view, uint64_t group_id, uint64_t commit)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        if (replica->group_id == group_id && replica->error == 0 &&
            replica->status->applied < commit) {
            return true;
        }
    }
    return false;
}

static uint64_t goal_of(struct goals *goals, const struct view *view, uint64_t group_id)
{
    for (size_t i = 0; i < goals->list.count; i++) {
        if (goals->list.items[i].group_id == group_id) {
            return goals->list.items[i].commit;
        }
    }
    uint64_t commit = most_committed(view, group_id);
    if (commit == 0) {
        return 0; /* a later round sets the goal */
    }
    goals->needs_another_round |= is_any_behind(view, group_id, commit);
    ARRAY_PUSH(&goals->list, (struct goal){group_id, commit});
    return commit;
}

static void look_at_group_of(struct ctl *ctl, const char *address, uint64_t each_ns,
                             struct goals *goals, struct view *view, struct findings *findings)
{
    view_around(ctl, address, each_ns, view);
    if (view->replicas[0].error == 0 && !view_is_node(&view->replicas[0])) {
        uint64_t group_id = view->replicas[0].group_id;
        judge_group(view, group_id, goal_of(goals, view, group_id), findings);
    }
}

/* CTL_DONE, or said already. */
static int look_at_all(struct ctl *ctl, uint64_t each_ns, struct goals *goals, struct view *view,
                       struct findings *findings)
{
    ctl->quiet = true; /* where one controller answers, more can be said than that none leads */
    int code = view_take(ctl, each_ns, VIEW_PLAIN, view);
    ctl->quiet = false;
    if (code != CTL_DONE) {
        view_deinit(view);
        view_controllers(ctl, each_ns, view);
        if (!view_any_controller_answers(view)) {
            ctl->timeout_ns = SAY_WHY_NS;
            return ctl_query(ctl, UINT64_MAX, &view->config);
        }
    }
    findings->is_on_nodes =
        ctl->controller_members[0] != '\0' || (code != CTL_DONE && advice_reaches_node(ctl));
    judge_group(view, 0, goal_of(goals, view, 0), findings);
    judge_config(view, findings);
    for (uint32_t i = 0; view->config != NULL && i < view->config->group_count; i++) {
        const struct config_group *group = &view->config->groups[i];
        if (!view_may_be_gone(view->config, group)) {
            judge_group(view, group->id, goal_of(goals, view, group->id), findings);
        }
    }
    return CTL_DONE;
}

/* Repeats the check while a problem may be transient. The last round ends after `lag_ns`. */
static int look_well(struct ctl *ctl, const char *address, uint64_t lag_ns, struct view *view,
                     struct findings *findings)
{
    const struct timespec pause = {.tv_nsec = (long)HEALTH_PAUSE_NS};
    uint64_t deadline_ns = clock_now_ns(ctl->clock) + lag_ns;
    uint64_t each_ns = ctl->timeout_ns < HEALTH_ASK_NS ? ctl->timeout_ns : HEALTH_ASK_NS;
    struct goals goals = {0};
    int code;
    for (;;) {
        bool may_pass;
        code = CTL_DONE;
        *findings = (struct findings){0};
        goals.needs_another_round = false;
        if (address != NULL) {
            look_at_group_of(ctl, address, each_ns, &goals, view, findings);
        } else {
            code = look_at_all(ctl, each_ns, &goals, view, findings);
        }
        if (code != CTL_DONE || findings_problems(findings, address, &may_pass) == 0 || !may_pass ||
            (clock_now_ns(ctl->clock) >= deadline_ns && !goals.needs_another_round)) {
            break;
        }
        findings_deinit(findings);
        view_deinit(view);
        (void)nanosleep(&pause, NULL);
    }
    ARRAY_DEINIT(&goals.list);
    return code;
}

static void look_at_faults(struct ctl *ctl, struct findings *findings)
{
    json_t *report = NULL;
    ctl->quiet = true;
    if (report_fetch(ctl, &report) != CTL_DONE) {
        findings_add_problem(findings, VERDICT_NO_REPORT);
    }
    ctl->quiet = false;
    const json_t *faults = json_object_get(report, "faults");
    for (size_t i = 0; i < json_array_size(faults); i++) {
        findings_add_problem(findings, json_text(json_array_get(faults, i), "text"));
    }
    json_decref(report);
}

/* ---- telling ---- */

/* "group 1, replica 2 (host:port) ..." */
static void finding_text(const struct finding *finding, char *out, size_t size)
{
    char group[48] = "the controller group";
    char replica[ADDRESS_BYTES_MAX + 48] = "";
    if (finding->group_id == FINDING_OF_ALL) {
        (void)snprintf(out, size, "%s", finding->text);
        return;
    }
    if (finding->group_id != 0) {
        (void)snprintf(group, sizeof(group), "group %llu", (unsigned long long)finding->group_id);
    }
    if (finding->replica_id != 0) {
        (void)snprintf(replica, sizeof(replica), ", replica %llu (%s)",
                       (unsigned long long)finding->replica_id, finding->address);
    } else if (finding->address[0] != '\0') {
        (void)snprintf(replica, sizeof(replica), ", %s", finding->address);
    }
    (void)snprintf(out, size, "%s%s: %s", group, replica, finding->text);
}

static json_t *findings_json(const struct findings *findings, const char *address, bool notes)
{
    json_t *array = json_array();
    for (size_t i = 0; i < findings->count; i++) {
        const struct finding *finding = &findings->items[i];
        if (finding->is_note == notes && finding_is_of(finding, address)) {
            json_t *group = finding->group_id == FINDING_OF_ALL
                                ? json_null()
                                : json_integer((json_int_t)finding->group_id);
            (void)json_array_append_new(array,
                                        json_pack("{s:o, s:I, s:s, s:s}", "group", group, "replica",
                                                  (json_int_t)finding->replica_id, "address",
                                                  finding->address, "text", finding->text));
        }
    }
    return array;
}

/* Problems and notes on standard error; the first problem into `first`. */
static void tell_findings(const struct ctl *ctl, const struct findings *findings,
                          const char *address, char *first, size_t first_size)
{
    for (size_t i = 0; i < findings->count; i++) {
        const struct finding *finding = &findings->items[i];
        char text[FINDING_BYTES_MAX + 256];
        if (!finding_is_of(finding, address)) {
            continue;
        }
        finding_text(finding, text, sizeof(text));
        if (finding->is_note) {
            fprintf(stderr, "note: %s\n", text);
            continue;
        }
        fprintf(stderr, "error: %s: %s\n", ctl->command, text);
        if (first[0] == '\0') {
            (void)snprintf(first, first_size, "%s", text);
        }
    }
}

/* When each group's replicas last compared their rows, by the word of its leader: as the elements of `out`, or printed
 * where that is NULL. */
static void tell_scrubs(const struct view *view, json_t *out)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        char text[SCRUB_TEXT_BYTES_MAX];
        if (replica->error != 0 || replica->group_id == 0 ||
            view_leader(view, replica->group_id) != replica) {
            continue;
        }
        if (out == NULL) {
            printf("group %llu: %s\n", (unsigned long long)replica->group_id,
                   scrub_text(&replica->status->scrub, text));
        } else {
            json_t *scrub = scrub_json(&replica->status->scrub);
            (void)json_object_set_new(scrub, "group", json_integer((json_int_t)replica->group_id));
            (void)json_array_append_new(out, scrub);
        }
    }
}

static void print_ranges(const struct view *view)
{
    const struct shard_map *map = view->config != NULL ? view->config->map : NULL;
    if (map != NULL && map->prefix_count > 0) {
        printf("%u range%s in %u ordered prefix%s\n", map->order_count,
               map->order_count == 1 ? "" : "s", map->prefix_count,
               map->prefix_count == 1 ? "" : "es");
    }
}

static int tell(struct ctl *ctl, const char *address, const struct view *view,
                const struct findings *findings)
{
    bool may_pass;
    bool well = findings_problems(findings, address, &may_pass) == 0;
    char first[FINDING_BYTES_MAX + 256] = "";
    (void)fflush(stdout);
    tell_findings(ctl, findings, address, first, sizeof(first));
    if (ctl->json) {
        json_t *json = address != NULL ? view_replica_json(&view->replicas[0]) : json_object();
        if (!well || address == NULL) {
            (void)json_object_set_new(json, "outcome", json_string(well ? "done" : "not_done"));
        }
        if (!well) {
            (void)json_object_set_new(json, "message", json_string(first));
        }
        (void)json_object_set_new(json, "healthy", json_boolean(well));
        (void)json_object_set_new(json, "problems", findings_json(findings, address, false));
        (void)json_object_set_new(json, "notes", findings_json(findings, address, true));
        if (view->config != NULL && view->config->map->prefix_count > 0) {
            (void)json_object_set_new(json, "range_count",
                                      json_integer(view->config->map->order_count));
        }
        json_t *scrubs = json_array();
        tell_scrubs(view, scrubs);
        (void)json_object_set_new(json, "scrubs", scrubs);
        ctl_print_json(json);
    } else if (well && address != NULL && view_is_node(&view->replicas[0])) {
        printf("%s: node, with all replicas caught up\n", address);
    } else if (well && address != NULL) {
        const struct msg_status_response *status = view->replicas[0].status;
        printf("%s: %s, term %llu, applied %llu\n", address, status->role,
               (unsigned long long)status->term, (unsigned long long)status->applied);
    } else if (well) {
        struct view_size size = view_size(view);
        printf("healthy: %u server%s, %u group%s\n", size.server_count,
               size.server_count == 1 ? "" : "s", size.group_count,
               size.group_count == 1 ? "" : "s");
        print_ranges(view);
        tell_scrubs(view, NULL);
    }
    return well ? CTL_DONE : CTL_NOT_DONE;
}

/* The server itself gave no status: that is all there is to say. */
static int tell_silent(struct ctl *ctl, const struct view_replica *replica)
{
    if (replica->error == ERR_WRONG_CLUSTER && ctl->cluster != NULL) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "the server at %s does not belong to cluster '%s'; check --cluster",
                        replica->address, ctl->cluster);
    }
    return ctl_fail(ctl, replica->error == ERR_WRONG_CLUSTER ? CTL_NOT_DONE : CTL_UNREACHABLE,
                    "%s: %s", replica->address,
                    replica->text[0] != '\0' ? replica->text : err_text(replica->error));
}

/* The image's health check takes the field "healthy" as proof that the node has answered. */
static int report_unhealthy_node(struct ctl *ctl, const char *address, const char *attention)
{
    char text[FINDING_BYTES_MAX + 256];
    (void)snprintf(text, sizeof(text), "node %s: %s", address, attention);
    fprintf(stderr, "error: %s: %s\n", ctl->command, text);
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:o?, s:b}", "outcome", "not_done", "message",
                                 json_string(text), "healthy", false));
    }
    return CTL_NOT_DONE;
}

static int judge(struct ctl *ctl, const char *address, uint64_t lag_ns)
{
    struct view view = {0};
    struct findings findings = {0};
    if (address != NULL && (ctl->controllers == NULL || ctl->controllers[0] == '\0')) {
        ctl->controllers = address; /* for the connection only */
    }
    ctl->asks_one_server = address != NULL;
    int code = ctl_connect(ctl);
    if (code == CTL_DONE) {
        code = look_well(ctl, address, lag_ns, &view, &findings);
    }
    if (code == CTL_DONE && address != NULL && view.replicas[0].error != 0) {
        code = tell_silent(ctl, &view.replicas[0]);
        if (ctl->tls_ca == NULL && strstr(view.replicas[0].text, "TLS") != NULL) {
            fprintf(stderr, "note: the connection used no TLS; to use your profile, add the node "
                            "to its file 'controllers'\n");
        }
    } else if (code == CTL_DONE && address != NULL && view_is_node(&view.replicas[0]) &&
               view.replicas[0].status->attention[0] != '\0') {
        code = report_unhealthy_node(ctl, address, view.replicas[0].status->attention);
    } else if (code == CTL_DONE) {
        if (address == NULL && view.config != NULL && findings.is_on_nodes) {
            look_at_faults(ctl, &findings);
        }
        judge_exposure(&view, address, &findings);
        code = tell(ctl, address, &view, &findings);
    }
    if (address == NULL && (code == CTL_UNREACHABLE || (code != CTL_DONE && view.count > 0))) {
        advice_print(ctl, &view);
    }
    findings_deinit(&findings);
    view_deinit(&view);
    return code;
}

int ctl_health(struct ctl *ctl, int argc, char **argv)
{
    uint64_t lag_ns = 2 * NS_PER_S;
    const struct flag rows[] = {
        {"lag", FLAG_DURATION, &lag_ns, 0, 3600 * NS_PER_S, false, NULL, "TIME",
         "How far a replica may lag behind its leader, and how long an election may take."},
    };
    const struct ctl_spec spec = {
        .name = "health",
        .summary = "check the health of all servers, or of one",
        .usage = "[ADDR]",
        .examples = "shardctl health\n"
                    "shardctl health 10.0.0.1:7101",
        .details =
            "A replica is healthy if its leader lists it as a member, it keeps up with the log, it "
            "has its\n"
            "data, its rows match those of its peers, and 10% or 10 GiB of its disk is free.\n\n"
            "The exit code is 0 if all replicas are healthy, and a cluster of nodes has no fault, "
            "such as a\n"
            "gateway or a backup that fails. Otherwise it is 1, and the command prints one line "
            "per problem\n"
            "that says what to do.\n\n"
            "With ADDR, the command checks one server. It also queries that server's leader and "
            "peers, but\n"
            "needs no controllers. The exit code is 6 if the server does not answer. A node is "
            "healthy if\n"
            "it is in contact with the controllers, all its replicas have caught up, and no "
            "gateway fails.",
        .flags = rows,
        .flag_count = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        if (count > 0 && (parse_address(words[0]) != 0 || strlen(words[0]) >= ADDRESS_BYTES_MAX)) {
            code = ctl_usage(ctl, "'%s' is not HOST:PORT%s", words[0], address_hint(words[0]));
        } else {
            code = judge(ctl, count > 0 ? words[0] : NULL, lag_ns);
        }
    }
    free(words);
    return code;
}
