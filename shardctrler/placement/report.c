/* Controller.Report: docs/reference/cluster-report.md. */
#include "shardctrler/placement/placement_internal.h"

#include "server/auth/report_view.h"
#include "shardctrler/balancer.h"

#include <inttypes.h>
#include <stdarg.h>

enum health { HEALTHY, DEGRADED, UNAVAILABLE };
static const char *const health_names[] = {"healthy", "degraded", "unavailable"};

enum { REASONS_MAX = 20, NAME_BYTES = 32, UNSERVED_MS = 3000 };
#define FIRST_POLL_NS (2 * NS_PER_S)

struct node_totals {
    uint32_t replicas;
    uint32_t leaders;
    uint64_t bytes;
    bool has_controller;
    char stop_blocker[128];
};

struct report {
    struct placement *placement;
    const struct topology *topology;
    struct node_totals *totals; /* by node */
    enum health health;
    json_t *reasons[UNAVAILABLE + 1];
    bool has_foreign_replicas;
    bool lacks_nodes;    /* for the replication factor */
    bool has_faults;     /* other than those of faults.c, which no waiting ends */
    bool tolerates_loss; /* every group has a quorum without any one machine */
};

__attribute__((format(printf, 3, 4))) static void
add_reason(struct report *report, enum health health, const char *format, ...)
{
    report->health = health > report->health ? health : report->health;
    if (json_array_size(report->reasons[health]) < REASONS_MAX) {
        va_list arguments;
        va_start(arguments, format);
        (void)json_array_append_new(report->reasons[health], json_vsprintf(format, arguments));
        va_end(arguments);
    }
}

static const char *group_name(uint64_t id, char out[NAME_BYTES])
{
    (void)snprintf(out, NAME_BYTES, "group %" PRIu64, id);
    return id == 0 ? "the controller group" : out;
}

static const struct topology_node *node_of(const struct report *report, uint64_t group_id,
                                           uint64_t id)
{
    const struct topology_replica *replica = topology_find_replica(report->topology, group_id, id);
    return replica != NULL ? topology_find_node(report->topology, replica->node_id) : NULL;
}

/* ---- groups ---- */

struct quorum {
    uint32_t voters;
    uint32_t active;
};

static struct quorum quorum_of(const struct group_view *group)
{
    struct quorum quorum = {0};
    for (uint32_t i = 0; i < group->member_count; i++) {
        bool votes = group->members[i].is_member && !group->members[i].is_learner;
        quorum.voters += votes;
        quorum.active += votes && group->members[i].is_active;
    }
    return quorum;
}

/* Without spares. */
static uint32_t count_shards(const struct config *config, uint64_t owner)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        count +=
            config->owners[i] == owner && !key_interval_is_empty(shard_map_keys(config->map, i));
    }
    return count;
}

static uint32_t count_hash_shards(const struct config *config, uint64_t group_id)
{
    uint32_t count = 0;
    for (uint32_t i = 0; group_id != 0 && i < config->map->hash_count; i++) {
        count += config->owners[i] == group_id;
    }
    return count;
}

static void tally_member(struct report *report, const struct group_view *group,
                         const struct member_view *member, const struct topology_node *node)
{
    char name[NAME_BYTES];
    struct node_totals *totals = &report->totals[node - report->topology->nodes.items];
    struct quorum quorum = quorum_of(group);
    totals->has_controller |= group->id == 0;
    totals->replicas += group->id != 0;
    totals->leaders += group->id != 0 && member->id == group->leader_id;
    totals->bytes += member->is_member && !member->is_learner ? group->bytes : 0;
    uint32_t others = 0; /* that could go on without it at once */
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct member_view *other = &group->members[i];
        const struct topology_node *host = node_of(report, group->id, other->id);
        others += other != member && !other->is_learner && other->caught_up &&
                  (host == NULL || host->mode != TOPOLOGY_DRAINED);
    }
    const char *problem = NULL;
    if (group->leader_id == 0) {
        /* An election is brief, so it must not hide a lasting reason. */
        problem = totals->stop_blocker[0] == '\0' ? "has no leader" : NULL;
    } else if (member->is_member && !member->is_learner && others * 2 <= quorum.voters) {
        problem = "would lose its quorum";
    } else if (member->id == group->leader_id && totals->stop_blocker[0] == '\0') {
        problem = "has its leader there";
    }
    if (problem != NULL && (group->is_joined || group->is_migrating)) {
        (void)snprintf(totals->stop_blocker, sizeof(totals->stop_blocker), "%s %s",
                       group_name(group->id, name), problem);
    }
}

static json_t *member_json(struct report *report, const struct group_view *group,
                           const struct member_view *member)
{
    const struct topology_node *node = node_of(report, group->id, member->id);
    const char *role = member->id == group->leader_id           ? "leader"
                       : member->is_learner                     ? "learner"
                       : member->is_member || member->is_listed ? "voter"
                                                                : "none";
    if (node != NULL) {
        tally_member(report, group, member, node);
    }
    report->has_foreign_replicas |= node == NULL && (member->is_member || member->is_listed);
    return json_pack("{s:I, s:s, s:s, s:s, s:b}", "id", (json_int_t)member->id, "address",
                     observer_address(report->placement->observer, group->id, member->id), "node",
                     node != NULL ? node->address : "", "role", role, "up",
                     member->is_member ? member->is_active : member->responds);
}

/* True if a voter reports a problem of its own. */
static bool list_faults(struct report *report, const struct group_view *group, const char *name)
{
    bool has_fault = false;
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct member_view *member = &group->members[i];
        const struct observer *observer = report->placement->observer;
        const struct msg_status_response *status = observer_status(observer, group->id, member->id);
        if (status == NULL || member->is_learner || !(member->is_member || member->is_listed)) {
            continue;
        }
        if (status->attention[0] != '\0') {
            has_fault = true;
            add_reason(report, DEGRADED, "%s, replica %s: %s", name,
                       observer_address(observer, group->id, member->id), status->attention);
        }
        if (member->id == group->leader_id &&
            (status->scrub.difference_count > 0 || status->scrub.mismatch_count > 0)) {
            has_fault = true;
            add_reason(report, DEGRADED, "%s has corrupt rows; run 'shardctl health'", name);
        }
    }
    return has_fault;
}

/* Whether the voter could commit writes and serve clients now. */
static bool is_dependable(const struct report *report, const struct member_view *member,
                          const struct topology_node *node)
{
    bool is_full = node != NULL &&
                   report->placement->view.nodes[node - report->topology->nodes.items].disk_full;
    return member->is_active && !member->is_learner && member->unreachable_ms == 0 &&
           member->lagging_ms < FITNESS_LAG_MS && !is_full;
}

static bool tolerates_loss(const struct report *report, const struct group_view *group)
{
    uint32_t voters = quorum_of(group).voters;
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct topology_node *lost = node_of(report, group->id, group->members[i].id);
        uint32_t others = 0;
        for (uint32_t k = 0; k < group->member_count; k++) {
            const struct topology_node *node = node_of(report, group->id, group->members[k].id);
            others += k != i && (node == NULL || node != lost) &&
                      is_dependable(report, &group->members[k], node);
        }
        if (others * 2 <= voters) {
            return false;
        }
    }
    return true;
}

static enum health judge_group(struct report *report, const struct group_view *group,
                               uint32_t shards)
{
    char buffer[NAME_BYTES];
    const char *name = group_name(group->id, buffer);
    if (!group->is_joined) {
        return HEALTHY;
    }
    if (group->leader_id == 0) {
        uint32_t responding = 0;
        for (uint32_t i = 0; i < group->member_count; i++) {
            responding += group->members[i].responds;
        }
        enum health health = shards > 0 ? UNAVAILABLE : DEGRADED;
        add_reason(report, health, "%s has no leader, and %u of its %u replicas respond%s", name,
                   responding, group->member_count,
                   responding * 2 > group->member_count
                       ? ""
                       : "; start their nodes, or if those are lost, run 'shardkv node recover' "
                         "on a surviving node");
        (void)list_faults(report, group, name);
        return health;
    }
    enum health health = HEALTHY;
    struct quorum quorum = quorum_of(group);
    size_t count = 0;
    (void)topology_group(report->topology, group->id, &count);
    uint32_t wanted = count > 0 ? plan_voters_wanted(report->topology, group->id) : quorum.voters;
    bool tolerates = tolerates_loss(report, group);
    report->tolerates_loss &= tolerates;
    if (quorum.active < wanted) {
        health = DEGRADED;
        add_reason(report, health, "%s has %u of %u replicas", name, quorum.active, wanted);
    } else if (!tolerates && wanted > 2) {
        health = DEGRADED;
        add_reason(report, health, "%s would not survive the loss of a machine", name);
    }
    health = list_faults(report, group, name) ? DEGRADED : health;
    uint32_t shard = 0;
    uint64_t unserved_ms = observer_unserved_ms(report->placement->observer, group->id, &shard);
    if (unserved_ms >= UNSERVED_MS) {
        health = UNAVAILABLE;
        add_reason(report, health,
                   "%s has not served shard %u for %" PRIu64 " s; see 'shardctl moves'", name,
                   shard, unserved_ms / 1000);
    }
    return health;
}

static json_t *groups_json(struct report *report)
{
    const struct placement *placement = report->placement;
    json_t *array = json_array();
    for (size_t i = 0; i < placement->view.group_count; i++) {
        const struct group_view *group = &placement->view.groups[i];
        uint32_t shards = group->id != 0 ? count_shards(placement->config, group->id) : 0;
        json_t *replicas = json_array();
        for (uint32_t k = 0; k < group->member_count; k++) {
            (void)json_array_append_new(replicas, member_json(report, group, &group->members[k]));
        }
        (void)json_array_append_new(
            array, json_pack("{s:I, s:s, s:i, s:I, s:I, s:o}", "id", (json_int_t)group->id,
                             "health", health_names[judge_group(report, group, shards)], "shards",
                             (int)count_hash_shards(placement->config, group->id), "keys",
                             (json_int_t)observer_keys(placement->observer, group->id), "bytes",
                             (json_int_t)group->bytes, "replicas", replicas));
    }
    return array;
}

/* ---- nodes ---- */

static void judge_fitness(struct report *report, size_t index)
{
    const struct topology_node *node = &report->topology->nodes.items[index];
    bool is_used = report->totals[index].replicas > 0 || report->totals[index].has_controller;
    json_t *fitness = placement__fitness_json(report->placement, index);
    const json_t *problems = json_object_get(fitness, "problems");
    for (size_t i = 0; i < json_array_size(problems); i++) {
        add_reason(report, is_used ? DEGRADED : HEALTHY, "node %s is unfit%s: %s", node->address,
                   is_used ? "" : " and has no replicas",
                   json_text(json_array_get(problems, i), "text"));
    }
    if (json_array_size(problems) == 0) {
        add_reason(report, HEALTHY, "node %s was unfit, and is used again once it has stayed fit",
                   node->address);
    }
    json_decref(fitness);
}

static void judge_node(struct report *report, const struct topology_node *node,
                       const struct node_view *view)
{
    const struct node_totals *totals = &report->totals[node - report->topology->nodes.items];
    if (view->silent_ms < PLAN_SILENT_MS && !node->dead) {
        if (node->unfit_signals != 0) {
            judge_fitness(report, (size_t)(node - report->topology->nodes.items));
        }
        return;
    }
    if (totals->replicas > 0 || totals->has_controller) {
        add_reason(report, DEGRADED, "node %s %s for %" PRIu64 " s", node->address,
                   node->dead ? "is dead: silent" : "has been silent", view->silent_ms / 1000);
    } else if (node->dead && node->mode != TOPOLOGY_REMOVING) {
        add_reason(report, HEALTHY,
                   "node %s is dead, and its replicas were re-created; if it will not return, run "
                   "'shardctl node remove %s'",
                   node->address, node->address);
    }
}

/* A copy of the leader's machine finds itself at the leader's address, so its heartbeats may never
 * arrive. Its controller does contact the other controllers. */
static const char *find_claimant(const struct report *report, const struct topology_node *node)
{
    const char *claimant = placement__refused_claim(report->placement, node->id);
    size_t count = 0;
    const struct topology_replica *controllers = topology_group(report->topology, 0, &count);
    for (size_t i = 0; i < count && claimant == NULL; i++) {
        const struct msg_status_response *status =
            observer_status(report->placement->observer, 0, controllers[i].id);
        if (status != NULL && node_of(report, 0, status->duplicate_id) == node) {
            claimant = status->duplicate_host;
        }
    }
    return claimant;
}

/* These reasons come first, because each replica of the copy adds its own. */
static void list_copies(struct report *report)
{
    for (size_t i = 0; i < report->topology->nodes.count; i++) {
        const struct topology_node *node = &report->topology->nodes.items[i];
        const char *claimant = find_claimant(report, node);
        if (claimant != NULL && !node_view_is_up(&report->placement->view.nodes[i])) {
            add_reason(report, DEGRADED,
                       "a process, at %s, claims to be node %s, but other nodes cannot connect to "
                       "it at that address; check its firewall and DNS record, or stop it if it "
                       "runs on a copied disk",
                       claimant, node->address);
        } else if (claimant != NULL) {
            add_reason(report, DEGRADED,
                       "a second process, at %s, claims to be node %s, and is refused. Stop it "
                       "if it runs on a copied disk; otherwise make the node's address lead to it",
                       claimant, node->address);
        }
    }
}

static void list_unfenced(struct report *report)
{
    json_t *lost = report->placement->unfenced;
    for (void *at = json_object_iter(lost); at != NULL; at = json_object_iter_next(lost, at)) {
        add_reason(report, DEGRADED,
                   "node %s was lost in a recovery, but runs again with its old replicas; switch "
                   "it off, because writes to it are lost",
                   json_object_iter_key(at));
    }
}

static int compare_nodes(const void *a, const void *b)
{
    return strverscmp(json_text(*(json_t *const *)a, "name"),
                      json_text(*(json_t *const *)b, "name"));
}

static json_t *nodes_json(struct report *report)
{
    static const char *const modes[] = {"active", "drained", "removing"};
    static const struct heartbeat unheard;
    size_t count = report->topology->nodes.count;
    json_t **items = mem_calloc(count + 1, sizeof(json_t *));
    for (size_t i = 0; i < count; i++) {
        const struct topology_node *node = &report->topology->nodes.items[i];
        const struct node_view *view = &report->placement->view.nodes[i];
        const struct node_totals *totals = &report->totals[i];
        const struct heartbeat *last = placement__find_heartbeat(report->placement, node->id);
        last = last != NULL ? last : &unheard;
        const char *state = node->dead                         ? "dead"
                            : view->silent_ms < PLAN_SILENT_MS ? "up"
                                                               : "silent";
        items[i] = json_pack(
            "{s:s, s:s, s:s, s:i, s:I, s:I, s:s, s:s, s:I, s:i, s:i, s:I, s:b, s:s}", "name",
            node->address, "zone", node->zone, "version", last->version, "cores", (int)node->cores,
            "memory_bytes", (json_int_t)node->memory_bytes, "disk_free_bytes",
            (json_int_t)last->disk_free_bytes, "state", state, "mode", modes[node->mode],
            "silent_ms", (json_int_t)view->silent_ms, "replicas", (int)totals->replicas, "leaders",
            (int)totals->leaders, "bytes", (json_int_t)totals->bytes, "controller",
            totals->has_controller, "stop_blocker", totals->stop_blocker);
        (void)json_object_update_new(items[i], placement__fitness_json(report->placement, i));
    }
    qsort(items, count, sizeof(json_t *), compare_nodes);
    json_t *array = json_array();
    for (size_t i = 0; i < count; i++) {
        (void)json_array_append_new(array, items[i]);
    }
    free(items);
    return array;
}

/* ---- progress ---- */

static double fraction(uint64_t part, uint64_t whole)
{
    return whole == 0 ? 0 : part < whole ? (double)part / (double)whole : 1;
}

static uint64_t disk_bytes_of(const struct report *report, uint64_t group_id, uint64_t id)
{
    const struct topology_node *node = node_of(report, group_id, id);
    const struct heartbeat *last =
        node != NULL ? placement__find_heartbeat(report->placement, node->id) : NULL;
    for (size_t i = 0; last != NULL && i < last->stored.count; i++) {
        const struct stored_replica *stored = &last->stored.items[i];
        if (stored->replica.group_id == group_id && stored->replica.id == id) {
            return stored->disk_bytes;
        }
    }
    return 0;
}

static double progress_of(const struct report *report, const struct topology_job *job)
{
    const struct cluster_view *view = &report->placement->view;
    const struct group_view *group = cluster_view_group(view, job->group_id);
    if (job->step == JOB_STEP_CATCH_UP && group != NULL) {
        uint64_t whole = disk_bytes_of(report, group->id, group->leader_id);
        return 0.05 + 0.85 * fraction(disk_bytes_of(report, group->id, job->new_id),
                                      whole != 0 ? whole : group->bytes);
    }
    if (job->step == JOB_STEP_LEAVE) {
        uint32_t share = report->placement->config->shard_count /
                         (view->group_count > 1 ? (uint32_t)view->group_count - 1 : 1);
        return 0.95 * (1 - fraction(count_shards(report->placement->config, job->group_id), share));
    }
    return job->step == JOB_STEP_DONE                                    ? 1
           : job->step == JOB_STEP_PROMOTE || job->step == JOB_STEP_JOIN ? 0.9
           : job->step == JOB_STEP_REMOVE && job->kind == JOB_REPLACE    ? 0.95
                                                                         : 0;
}

static json_t *jobs_json(const struct report *report, const struct topology_job *jobs, size_t count)
{
    json_t *array = json_array();
    for (size_t i = 0; i < count; i++) {
        const struct topology_job *job = &jobs[i];
        bool is_paused = job->step < JOB_STEP_DONE && !topology_job_runs(report->topology, job);
        (void)json_array_append_new(
            array,
            json_pack("{s:I, s:I, s:s, s:s, s:s, s:s, s:s, s:s, s:b, s:s, s:f, s:I, s:I}", "id",
                      (json_int_t)job->id, "group", (json_int_t)job->group_id, "kind",
                      job_kind_name(job->kind), "step", job_step_name(job->step), "reason",
                      job_reason_name(job->reason), "reason_text", job_reason_text(job->reason),
                      "from", job->from, "to", job->to, "paused", is_paused, "cancel_text",
                      job->step == JOB_STEP_CANCELED ? job_cancel_text(job->cancel) : "",
                      "progress", progress_of(report, job), "started_at_ms",
                      (json_int_t)job->started_ms, "step_at_ms",
                      (json_int_t)(job->step_ms != 0 ? job->step_ms : job->started_ms)));
    }
    return array;
}

static json_t *migrations_json(const struct placement *placement)
{
    const struct config *config = placement->config;
    json_t *array = json_array();
    for (uint32_t i = 0; i < config->job_count; i++) {
        const struct config_job *job = &config->jobs[i];
        uint64_t from = config->owners[job->shard];
        const struct group_view *to = cluster_view_group(&placement->view, job->to);
        const struct msg_status_response *status =
            to != NULL ? observer_status(placement->observer, to->id, to->leader_id) : NULL;
        uint64_t moved = 0;
        for (uint32_t k = 0; status != NULL && k < status->shard_count; k++) {
            moved += status->shards[k].shard == job->shard ? status->shards[k].moved_bytes : 0;
        }
        double progress =
            fraction(moved, observer_shard(placement->observer, from, job->shard).bytes);
        (void)json_array_append_new(
            array, json_pack("{s:I, s:i, s:I, s:I, s:s, s:b, s:f}", "id", (json_int_t)job->number,
                             "shard", (int)job->shard, "from", (json_int_t)from, "to",
                             (json_int_t)job->to, "reason", config_job_why_name(job->why), "paused",
                             job->paused, "progress", 0.99 * progress));
    }
    return array;
}

/* ---- the cluster ---- */

static void judge_cluster(struct report *report)
{
    const struct placement *placement = report->placement;
    const struct topology_settings *settings = &report->topology->settings;
    uint32_t unowned = count_shards(placement->config, 0);
    uint32_t copies = plan_voters_wanted(report->topology, 1);
    for (size_t i = 0; i < report->topology->nodes.count; i++) {
        judge_node(report, &report->topology->nodes.items[i], &placement->view.nodes[i]);
    }
    if (unowned > 0) {
        add_reason(report, UNAVAILABLE, "%u shards are not assigned to a group yet", unowned);
    }
    if (placement->plan.waiting[0] != '\0') {
        add_reason(report, report->health, "%s", placement->plan.waiting);
    }
    if (settings->paused) {
        add_reason(report, HEALTHY, "jobs are paused until 'shardctl node resume'");
    }
    report->has_faults = report->health != HEALTHY;
    if (report->has_foreign_replicas && !settings->adopts) {
        add_reason(report, HEALTHY,
                   "some replicas are run by hand, and are not repaired; 'shardctl node adopt' "
                   "moves them to the nodes");
    } else if (copies < settings->replicas && unowned == 0) {
        report->lacks_nodes = true;
    } else if (settings->replicas == 1) {
        add_reason(report, HEALTHY,
                   "the data has 1 copy, so it would not survive the loss of a machine");
    }
}

/* A node that has just arrived is not in any plan yet. */
static bool is_settled(const struct report *report)
{
    const struct placement *placement = report->placement;
    bool settled = report->topology->jobs.count == 0 && placement->plan.waiting[0] == '\0' &&
                   !report->has_faults && placement->next_round_ns != 0;
    for (size_t i = 0; i < report->topology->nodes.count; i++) {
        const struct node_view *view = &placement->view.nodes[i];
        settled = settled && report->topology->nodes.items[i].mode != TOPOLOGY_REMOVING &&
                  (report->topology->nodes.items[i].dead ||
                   (node_view_is_up(view) && view->up_ms >= PLAN_STABLE_MS));
    }
    for (size_t i = 0; i < placement->view.group_count; i++) {
        const struct group_view *group = &placement->view.groups[i];
        settled = settled && !group->is_migrating && group->members_committed;
    }
    return settled;
}

static bool has_polled_all(const struct placement *placement)
{
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const struct node_view *view = &placement->view.nodes[i];
        if (placement->topology.nodes.items[i].unfit_signals != 0 && !view->heard &&
            view->silent_ms < PLAN_SILENT_MS) {
            return false; /* it would look as if it were recovering */
        }
    }
    for (size_t i = 0; i < placement->view.group_count; i++) {
        if (placement->view.groups[i].leader_id == 0 && placement->view.groups[i].is_joined) {
            return placement->view_ns - placement->leading_since_ns >= FIRST_POLL_NS;
        }
    }
    return true;
}

/* A new leader knows a node's faults only from its next heartbeat. */
static bool has_heard_all(const struct placement *placement)
{
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const struct topology_node *node = &placement->topology.nodes.items[i];
        if (!node->dead && placement__find_heartbeat(placement, node->id) == NULL) {
            return placement->view_ns - placement->leading_since_ns >= FIRST_POLL_NS;
        }
    }
    return true;
}

/* Last, so that REASONS_MAX never drops another reason for them. */
static void judge_faults(struct report *report, const json_t *faults)
{
    for (size_t i = 0; i < json_array_size(faults); i++) {
        add_reason(report, DEGRADED, "%s", json_text(json_array_get(faults, i), "text"));
    }
}

int placement__report(struct placement *placement, struct request *request)
{
    /* The report must show the plan for the state that it shows. */
    if (clock_now_ns(clock_system()) - placement->view_ns >= 100 * NS_PER_MS ||
        placement->next_round_ns == 0 || placement->plan.changed) {
        placement__run_round(placement);
    }
    if (placement->plan.changed && !placement->is_stale) {
        placement__observe(placement);
    }
    if (placement->is_stale || !has_polled_all(placement)) {
        return ERR_BUSY;
    }
    const struct topology *topology = &placement->topology;
    struct report report = {
        .placement = placement,
        .topology = topology,
        .tolerates_loss = true,
        .totals = mem_calloc(topology->nodes.count + 1, sizeof(struct node_totals)),
        .reasons = {json_array(), json_array(), json_array()},
    };
    list_copies(&report);
    list_unfenced(&report);
    /* The reasons about machines come first, because they are the causes. */
    json_t *of_machines = report.reasons[DEGRADED];
    json_t *of_groups = report.reasons[DEGRADED] = json_array();
    json_t *groups = groups_json(&report);
    report.reasons[DEGRADED] = of_machines;
    judge_cluster(&report);
    (void)json_array_extend(of_machines, of_groups);
    json_decref(of_groups);
    json_t *backups = placement__backups_json(placement);
    json_t *faults =
        placement__faults_json(placement, report.lacks_nodes, backups, report.reasons[HEALTHY]);
    judge_faults(&report, faults);
    (void)json_array_extend(report.reasons[UNAVAILABLE], report.reasons[DEGRADED]);
    json_decref(report.reasons[DEGRADED]);
    request->reply =
        json_pack("{s:s, s:b, s:s, s:o, s:o, s:b, s:o, s:o, s:o, s:o, s:o, s:o}", "cluster",
                  placement->options.cluster, "authorization", placement__authorizes(placement),
                  "health", health_names[report.health], "reasons", report.reasons[UNAVAILABLE],
                  "notes", report.reasons[HEALTHY], "settled", is_settled(&report), "settings",
                  settings_json(&topology->settings), "nodes", nodes_json(&report), "groups",
                  groups, "jobs", jobs_json(&report, topology->jobs.items, topology->jobs.count),
                  "history", jobs_json(&report, topology->history.items, topology->history.count),
                  "migrations", migrations_json(placement));
    traffic_history_report(observer_traffic(placement->observer), placement->config,
                           request->reply);
    (void)json_object_set_new(request->reply, "waiting", json_string(placement->plan.waiting));
    (void)json_object_set_new(request->reply, "tolerates_node_loss",
                              json_boolean(report.tolerates_loss && report.health != UNAVAILABLE));
    (void)json_object_set_new(request->reply, "at_ms",
                              json_integer((json_int_t)placement->view.now_ms));
    (void)json_object_set_new(request->reply, "certificates",
                              placement__certificates_json(placement));
    (void)json_object_set_new(request->reply, "backups", backups);
    (void)json_object_set_new(request->reply, "faults", faults);
    if (placement->options.balancer != NULL) {
        (void)json_object_update_new(
            request->reply,
            json_pack("{s:o*}", "ranges", balancer_range_report(placement->options.balancer)));
    }
    const struct rpc_caller *caller = rpc_call_caller(request->call);
    if (!auth_is_staff(placement->options.auth, caller)) {
        char user[ROLES_NAME_BYTES_MAX];
        auth_user_of(placement->options.auth, caller, user);
        report_view_restrict(request->reply, user);
    }
    free(report.totals);
    if (report.health == HEALTHY && !has_heard_all(placement)) {
        json_decref(request->reply);
        request->reply = NULL;
        return ERR_BUSY;
    }
    return 0;
}
