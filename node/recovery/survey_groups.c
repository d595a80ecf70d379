/* Decides which groups have lost their majority, and which surviving replica has the best log. */
#include "node/recovery/survey.h"

#include "base/threads/thread.h"
#include "proto/instance_id.h"
#include "proto/methods.h"

#include <inttypes.h>

#define STATUS_NS      (2 * NS_PER_S)
#define SLOW_STATUS_NS (30 * NS_PER_S)
#define LEADER_NS      (120 * NS_PER_S)

static void free_status(struct msg_status_response *status)
{
    if (status != NULL) {
        msg_status_response_deinit(status);
    }
    free(status);
}

/* gives; NULL unless that very replica answers. */
static struct msg_status_response *fetch_status(const struct survey *survey, const char *address,
                                                struct replica_name name, uint64_t timeout_ns)
{
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    struct rpc_channel *channel = NULL;
    struct buf request = {0};
    struct buf reply = {0};
    msg_status_request_encode(
        &(struct msg_status_request){.without_sizes = true, .with_ranges = true, .with_map = true},
        &request);
    int error = rpc_channel_create(survey->rpc, address, &channel);
    if (error == 0) {
        error = rpc_call_wait(channel, METHOD_ADMIN_STATUS, &request,
                              clock_now_ns(clock_system()) + timeout_ns, &reply, NULL, 0);
        rpc_channel_destroy(channel);
    }
    error = error != 0 ? error : msg_status_response_decode(buf_view(&reply), status);
    buf_deinit(&request);
    buf_deinit(&reply);
    if (error != 0 || status->header.error != 0 || status->group_id != name.group_id ||
        status->replica_id != name.id) {
        free_status(status);
        return NULL;
    }
    return status;
}

struct msg_status_response *survey_ask_leader(const struct survey *survey,
                                              const struct config_group *group)
{
    for (uint32_t i = 0; i < group->replica_count; i++) {
        const struct replica_name name = {.group_id = group->id, .id = group->replicas[i].id};
        struct msg_status_response *status =
            fetch_status(survey, group->replicas[i].address, name, STATUS_NS);
        if (status != NULL && strcmp(status->role, "leader") == 0) {
            return status;
        }
        free_status(status);
    }
    return NULL;
}

static bool leads(const struct survey_replica *replica)
{
    return replica->status != NULL && strcmp(replica->status->role, "leader") == 0;
}

/* Returns the leader, or else the replica that knows most; NULL: none answers. */
static const struct survey_replica *refresh(const struct survey *survey,
                                            const struct survey_group *group, uint64_t timeout_ns)
{
    const struct survey_replica *best = NULL;
    for (size_t i = 0; i < group->replica_count; i++) {
        struct survey_replica *replica = &group->replicas[i];
        free_status(replica->status);
        replica->status = replica->aside == NULL || replica == group->best
                              ? fetch_status(survey, replica->address, replica->name, timeout_ns)
                              : NULL;
        if (replica->status != NULL &&
            !recovery__has_id(survey->superseded, replica->status->foundation) &&
            (best == NULL || leads(replica) > leads(best) ||
             (leads(replica) == leads(best) && replica->status->commit > best->status->commit))) {
            best = replica;
        }
    }
    return best;
}

const struct survey_replica *survey_await_leader(const struct survey *survey,
                                                 const struct survey_group *group)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + LEADER_NS;
    uint64_t goal = 0;
    while (clock_now_ns(clock_system()) < deadline_ns) {
        const struct survey_replica *leader = refresh(survey, group, STATUS_NS);
        if (leader != NULL && leads(leader)) {
            goal = goal != 0 ? goal : leader->status->log_last;
            if (leader->status->applied >= goal) {
                return leader;
            }
        }
        thread_sleep_ns(200 * NS_PER_MS);
    }
    server_main_complain("group %" PRIu64 " elects no leader; see the log of node %s", group->id,
                         group->best->node);
    return NULL;
}

static const struct survey_replica *find(const struct survey_group *group, uint64_t id)
{
    for (size_t i = 0; i < group->replica_count; i++) {
        if (group->replicas[i].name.id == id && group->replicas[i].aside == NULL) {
            return &group->replicas[i];
        }
    }
    return NULL;
}

bool survey_has_majority(const struct survey_group *group)
{
    return group->surviving_count * 2 > group->voter_count;
}

bool survey_was_recovered(const struct survey *survey, const struct survey_replica *replica)
{
    uint64_t id = replica->status != NULL ? replica->status->foundation
                                          : recovery__id(replica->log, "instance");
    for (size_t i = 0; i < json_array_size(survey->superseded); i++) {
        uint64_t former = (uint64_t)json_integer_value(json_array_get(survey->superseded, i));
        if (((former ^ id) & INSTANCE_ID_LINEAGE_MASK) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- running replicas ---- */

static void count_running(const struct survey *survey, struct survey_group *group,
                          uint64_t timeout_ns)
{
    group->best = refresh(survey, group, timeout_ns);
    group->voter_count = 0;
    group->surviving_count = 0;
    const struct msg_status_response *best = group->best != NULL ? group->best->status : NULL;
    for (uint32_t i = 0; best != NULL && i < best->member_count; i++) {
        const struct survey_replica *replica = find(group, best->members[i].id);
        bool is_intact = replica != NULL && replica->status != NULL &&
                         replica->status->foundation == best->foundation &&
                         replica->status->attention[0] == '\0';
        bool follows = replica != NULL && leads(group->best) && best->members[i].active;
        group->voter_count += !best->members[i].learner;
        group->surviving_count += !best->members[i].learner && (is_intact || follows);
    }
}

static bool check_gone(const struct survey *survey, const struct survey_group *group, uint64_t id,
                       const char *address)
{
    struct msg_status_response *status =
        find(group, id) == NULL
            ? fetch_status(survey, address, (struct replica_name){group->id, id}, STATUS_NS)
            : NULL;
    if (status == NULL) {
        return true;
    }
    server_main_complain("the replica at %s answers, but belongs to no node that does; name its "
                         "node with --nodes, or stop it",
                         address);
    free_status(status);
    return false;
}

/* A member may be run by hand, or by a node that hangs or that the survey has missed. */
static bool check_others_gone(const struct survey *survey, const struct survey_group *group)
{
    bool are_gone = true;
    const struct msg_status_response *best = group->best != NULL ? group->best->status : NULL;
    for (uint32_t i = 0; best != NULL && i < best->member_count && are_gone; i++) {
        are_gone = check_gone(survey, group, best->members[i].id, best->members[i].address);
    }
    const json_t *controllers = json_object_get(survey->state, "controllers");
    for (size_t i = 0; group->id == 0 && i < json_array_size(controllers) && are_gone; i++) {
        const json_t *member = json_array_get(controllers, i);
        are_gone = check_gone(survey, group, json_uint(member, "id"), json_text(member, "address"));
    }
    return are_gone;
}

/* ---- logs ---- */

/* Raft's order, among logs of the same history. */
static bool is_better(const json_t *log, const json_t *other)
{
    if (recovery__id(log, "instance") != recovery__id(other, "instance")) {
        return recovery__id(log, "former") == recovery__id(other, "instance");
    }
    if (json_flag(log, "split") != json_flag(other, "split")) {
        return json_flag(other, "split");
    }
    return raft_position_before(
        (struct raft_position){.index = json_uint(other, "index"),
                               .term = json_uint(other, "term")},
        (struct raft_position){.index = json_uint(log, "index"), .term = json_uint(log, "term")});
}

/* Replicas in use are compared first. One loses to a copy that was set aside only if it was still
 * receiving the log from before the recovery. */
static bool replaces(const struct survey_replica *replica, const struct survey_replica *best)
{
    if (replica->aside == NULL || best->aside != NULL) {
        return is_better(replica->log, best->log);
    }
    return recovery__id(best->log, "former") == recovery__id(replica->log, "former") &&
           json_uint(best->log, "index") < json_uint(replica->log, "index");
}

static void count_stored(struct survey_group *group)
{
    const json_t *best = group->best != NULL ? group->best->log : NULL;
    const json_t *voters = json_object_get(best, "voters");
    group->voter_count = (uint32_t)json_array_size(voters);
    group->surviving_count = 0;
    for (size_t i = 0; i < group->voter_count; i++) {
        const json_t *voter = json_array_get(voters, i);
        const struct survey_replica *replica = find(group, json_uint(voter, "id"));
        uint64_t incarnation = recovery__id(voter, "incarnation");
        group->surviving_count +=
            replica != NULL && !json_flag(replica->log, "reverted") &&
            recovery__id(replica->log, "instance") == recovery__id(best, "instance") &&
            (incarnation == 0 || incarnation == recovery__id(replica->log, "incarnation"));
    }
}

static bool inspect_logs(struct survey *survey, struct survey_group *group)
{
    group->best = NULL;
    for (size_t i = 0; i < group->replica_count; i++) {
        struct survey_replica *replica = &group->replicas[i];
        replica->log =
            survey_step(survey, replica->node, "inspect",
                        json_pack("{s:s*, s:I, s:I}", "aside", replica->aside, "group",
                                  (json_int_t)group->id, "id", (json_int_t)replica->name.id));
        if (replica->log == NULL) {
            return false;
        }
        if (replica->aside == NULL &&
            recovery__has_id(survey->superseded, recovery__id(replica->log, "instance"))) {
            (void)json_object_set_new(replica->log, "flaw", json_string("is superseded"));
        }
        if (json_object_get(replica->log, "flaw") == NULL &&
            (group->best == NULL || replaces(replica, group->best))) {
            group->best = replica;
        }
    }
    count_stored(group);
    return true;
}

/* ---- groups ---- */

static int compare_replicas(const void *a, const void *b)
{
    const struct survey_replica *x = a;
    const struct survey_replica *y = b;
    if (x->name.group_id != y->name.group_id) {
        return x->name.group_id > y->name.group_id ? 1 : -1;
    }
    int by_use = (x->aside != NULL) - (y->aside != NULL);
    return by_use != 0 ? by_use : (x->name.id > y->name.id) - (x->name.id < y->name.id);
}

/* A node may still store a replica of a group that was retired. */
static bool is_in_use(const struct survey *survey, uint64_t group_id)
{
    const json_t *groups = json_object_get(survey->report, "groups");
    bool is_listed = survey->report == NULL;
    for (size_t i = 0; i < json_array_size(groups); i++) {
        is_listed |= json_uint(json_array_get(groups, i), "id") == group_id;
    }
    return is_listed;
}

/* A copy that was set aside may have outlived its group by years. */
static bool has_left(const struct survey *survey, uint64_t group_id)
{
    struct roles rules;
    json_t *fields = json_pack("{s:O*}", "rules", survey->rules);
    bool is_absent = recovery__rules(fields, &rules) == 0 && rules.hosts.count > 0;
    for (uint32_t i = 0; is_absent && i < rules.hosts.count; i++) {
        is_absent =
            rules.hosts.items[i].group_id != group_id || rules.hosts.items[i].left_version != 0;
    }
    roles_deinit(&rules);
    json_decref(fields);
    return is_absent;
}

static void add_replicas(struct survey *survey, const char *node, const json_t *stored)
{
    for (size_t i = 0; i < json_array_size(stored); i++) {
        const json_t *item = json_array_get(stored, i);
        struct survey_replica replica = {.name = {json_uint(item, "group"), json_uint(item, "id")},
                                         .node = node,
                                         .aside =
                                             json_string_value(json_object_get(item, "aside"))};
        topology_address(node, (uint32_t)json_uint(item, "port"), replica.address);
        if (is_in_use(survey, replica.name.group_id) &&
            (replica.aside == NULL || !has_left(survey, replica.name.group_id))) {
            ARRAY_PUSH(&survey->replicas, replica);
        }
    }
}

static void list_replicas(struct survey *survey)
{
    const char *address;
    json_t *node;
    json_object_foreach(survey->nodes, address, node)
    {
        add_replicas(survey, address, json_object_get(json_object_get(node, "node"), "replicas"));
        add_replicas(survey, address, json_object_get(node, "aside"));
    }
    if (survey->replicas.count > 0) {
        qsort(survey->replicas.items, survey->replicas.count, sizeof(struct survey_replica),
              compare_replicas);
    }
}

bool survey_groups(struct survey *survey)
{
    list_replicas(survey);
    ARRAY_PUSH(&survey->groups, (struct survey_group){.replicas = survey->replicas.items});
    for (size_t i = 0; i < survey->replicas.count; i++) {
        struct survey_replica *replica = &survey->replicas.items[i];
        if (survey->groups.items[survey->groups.count - 1].id != replica->name.group_id) {
            ARRAY_PUSH(&survey->groups,
                       (struct survey_group){.id = replica->name.group_id, .replicas = replica});
        }
        survey->groups.items[survey->groups.count - 1].replica_count++;
    }
    for (size_t i = 0; i < survey->groups.count; i++) {
        struct survey_group *group = &survey->groups.items[i];
        count_running(survey, group, STATUS_NS);
        if (!survey_has_majority(group)) { /* a group that is only slow must not be restarted */
            count_running(survey, group, SLOW_STATUS_NS);
        }
        if (!survey_has_majority(group) &&
            (!check_others_gone(survey, group) || !inspect_logs(survey, group))) {
            return false;
        }
        while (survey_has_majority(group) &&
               group->replicas[group->replica_count - 1].aside != NULL) {
            group->replica_count--;
        }
    }
    return true;
}

json_t *survey_create_controller(struct survey *survey, const char *node, json_t *request)
{
    const struct survey_group *group = &survey->groups.items[0];
    json_t *ids = json_array();
    for (size_t i = 0; i < group->replica_count; i++) {
        if (group->replicas[i].aside == NULL) {
            (void)json_array_append_new(ids, json_integer((json_int_t)group->replicas[i].name.id));
        }
    }
    (void)json_object_update_new(request,
                                 json_pack("{s:o, s:s*}", "surveyed", ids, "aside",
                                           group->best != NULL ? group->best->aside : NULL));
    if (json_flag(request, "abandon_shards")) {
        json_t *kept = json_array();
        for (size_t i = 1; i < survey->groups.count; i++) {
            if (survey->groups.items[i].best != NULL) {
                (void)json_array_append_new(kept,
                                            json_integer((json_int_t)survey->groups.items[i].id));
            }
        }
        (void)json_object_set_new(request, "kept", kept);
    }
    return survey_step(survey, node, "create-controller", request);
}

void survey_deinit(struct survey *survey)
{
    for (size_t i = 0; i < survey->replicas.count; i++) {
        free_status(survey->replicas.items[i].status);
        json_decref(survey->replicas.items[i].log);
    }
    ARRAY_DEINIT(&survey->replicas);
    ARRAY_DEINIT(&survey->groups);
    json_decref(survey->nodes);
    json_decref(survey->lost);
    json_decref(survey->doubts);
    json_decref(survey->rules);
    json_decref(survey->records);
    json_decref(survey->superseded);
    json_decref(survey->report);
    *survey = (struct survey){.rpc = survey->rpc, .state = survey->state};
}
