/* See procedure.h. The data groups come first, because the controllers are rebuilt from them. */
#include "node/recovery/procedure.h"

#include "base/threads/thread.h"
#include "proto/methods.h"

#include <inttypes.h>

#define CONTACT_NS (90 * NS_PER_S)

static const char NEW_CA[] =
    "The key of the built-in CA is lost, so the recovery creates a new CA. Applications keep\n"
    "working until a node joins or renews its certificate. Before that, run 'shardctl cert rotate\n"
    "begin' to renew your profile, and give each application a new certificate and ca.pem from\n"
    "'shardctl cert issue'. Then 'shardctl cert rotate finish' retires the old CA.\n";

static bool is_forced(const struct survey_group *group)
{
    return !survey_has_majority(group) && (group->best != NULL || group->id == 0);
}

/* A recovered group keeps its lost majority as learners until their nodes are removed. */
static bool has_lost_learners(const struct survey *survey, const struct survey_group *group)
{
    const struct survey_replica *best = group->best;
    return best != NULL && survey_was_recovered(survey, best) &&
           group->surviving_count == group->voter_count &&
           (best->status == NULL || group->replica_count * 2 <= best->status->member_count);
}

/* Silent nodes stay in the cluster unless a group has lost its majority. */
static bool removes_lost(const struct survey *survey)
{
    bool has_lost_majority = false;
    for (size_t i = 0; i < survey->groups.count; i++) {
        const struct survey_group *group = &survey->groups.items[i];
        has_lost_majority |= is_forced(group) || has_lost_learners(survey, group);
    }
    return has_lost_majority && json_array_size(survey->lost) > 0;
}

bool procedure_is_needed(const struct survey *survey)
{
    bool is_needed = removes_lost(survey);
    const char *address;
    json_t *node;
    json_object_foreach(survey->nodes, address, node)
    {
        /* An interrupted command may not have connected it to the new controller. */
        is_needed |= !json_flag(node, "in_contact") && json_array_size(survey->superseded) > 0;
    }
    for (size_t i = 0; i < survey->groups.count; i++) {
        is_needed |= is_forced(&survey->groups.items[i]);
    }
    return is_needed;
}

bool procedure_is_same(const struct survey *shown, const struct survey *survey)
{
    bool is_same = json_array_size(shown->lost) == json_array_size(survey->lost) &&
                   shown->groups.count == survey->groups.count &&
                   removes_lost(shown) == removes_lost(survey);
    for (size_t i = 0; i < json_array_size(survey->lost) && is_same; i++) {
        is_same =
            recovery__has_text(shown->lost, json_string_value(json_array_get(survey->lost, i)));
    }
    for (size_t i = 0; i < survey->groups.count && is_same; i++) {
        const struct survey_group *a = &shown->groups.items[i];
        const struct survey_group *b = &survey->groups.items[i];
        is_same = a->id == b->id && is_forced(a) == is_forced(b) &&
                  (a->best == NULL) == (b->best == NULL) &&
                  (!is_forced(a) || a->best == NULL ||
                   (a->best->name.id == b->best->name.id &&
                    (a->best->aside == NULL) == (b->best->aside == NULL)));
    }
    return is_same;
}

/* ---- the plan ---- */

static void show_group(const struct survey_group *group)
{
    if (group->id == 0) {
        printf("controllers: ");
    } else {
        printf("group %" PRIu64 ": ", group->id);
    }
    if (group->best == NULL) {
        printf("no usable replica; %s\n",
               group->id == 0 ? "rebuild from the nodes and groups" : "cannot be recovered");
    } else {
        printf("%u of %u voters left; %s%s\n", group->surviving_count, group->voter_count,
               is_forced(group) ? "recover from " : "has its majority, and loses nothing",
               is_forced(group) ? group->best->node : "");
    }
    for (size_t i = 0; i < group->replica_count && !survey_has_majority(group); i++) {
        const struct survey_replica *replica = &group->replicas[i];
        printf("  replica %" PRIu64 " on %s ", replica->name.id, replica->node);
        if (replica->aside != NULL) {
            printf("(in superseded/%s) ", replica->aside);
        }
        if (json_object_get(replica->log, "flaw") != NULL) {
            printf("%s\n", json_text(replica->log, "flaw"));
        } else {
            printf("has the log up to entry %" PRIu64 " of term %" PRIu64 "%s\n",
                   json_uint(replica->log, "index"), json_uint(replica->log, "term"),
                   json_flag(replica->log, "reverted") ? ", on a reverted disk" : "");
        }
    }
}

/* Hash shards only, because the keys of a lost range may survive in another shard. 0 also if a group has
 * not reported its shards. */
static uint32_t count_missing_shards(const struct survey *survey)
{
    bool is_stored[SHARD_COUNT_MAX] = {0};
    uint32_t shard_count = 0;
    for (size_t i = 1; i < survey->groups.count; i++) {
        const struct survey_replica *best = survey->groups.items[i].best;
        if (best != NULL &&
            (best->status == NULL || best->status->applied < best->status->commit)) {
            return 0;
        }
        for (uint32_t k = 0; best != NULL && k < best->status->shard_count; k++) {
            const struct msg_shard_status *shard = &best->status->shards[k];
            shard_count = best->status->cluster_shards;
            if (shard->shard < SHARD_COUNT_MAX &&
                (shard->state == SHARD_SERVING || shard->state == SHARD_FROZEN)) {
                is_stored[shard->shard] = true;
            }
        }
    }
    uint32_t missing = 0;
    for (uint32_t shard = 0; shard < shard_count && shard < SHARD_COUNT_MAX; shard++) {
        missing += !is_stored[shard];
    }
    return missing;
}

static void show_losses(const struct survey *survey)
{
    const struct survey_group *controllers = &survey->groups.items[0];
    bool loses_writes = false;
    for (size_t i = 1; i < survey->groups.count; i++) {
        loses_writes |= is_forced(&survey->groups.items[i]);
    }
    if (loses_writes) {
        printf("Acknowledged writes may be lost: a recovered group keeps only what has reached\n"
               "the chosen replica. A transaction may keep its writes in other groups.\n");
    }
    if (is_forced(controllers)) {
        printf("Users, roles and quotas are kept, except for changes that have reached no\n"
               "survivor. Join tokens become invalid. %s\n",
               controllers->best != NULL
                   ? "Recent changes of the settings and of\nthe backup schedule may be lost."
                   : "The settings of 'shardctl node set'\nand the backup schedule are lost.");
    }
    if (controllers->best == NULL && strcmp(json_text(survey->state, "tls"), "built-in-ca") == 0) {
        printf("%s", NEW_CA);
    }
    if (removes_lost(survey)) {
        printf("The lost nodes are removed from the cluster. If you can start them with their\n"
               "data, do that instead: it loses nothing. A node with a new address counts as lost\n"
               "until you start it at its old one.\n");
    }
}

void procedure_show(const struct survey *survey)
{
    const char *address;
    json_t *node;
    printf("surviving nodes:");
    json_object_foreach(survey->nodes, address, node)
    {
        printf(" %s", address);
    }
    printf("\nlost nodes:%s", json_array_size(survey->lost) == 0 ? " none" : "");
    for (size_t i = 0; i < json_array_size(survey->lost); i++) {
        printf(" %s", json_string_value(json_array_get(survey->lost, i)));
    }
    printf("\n\n");
    for (size_t i = 0; i < survey->groups.count; i++) {
        show_group(&survey->groups.items[i]);
    }
    printf("\n");
    uint32_t missing = count_missing_shards(survey);
    if (missing > 0) {
        printf("No survivor reports %u of the shards. Only a backup can restore their data; see\n"
               "\"Abandon a group\" in the manual.\n",
               missing);
    }
    if (procedure_is_needed(survey)) {
        show_losses(survey);
    }
}

/* ---- its execution ---- */

/* takes `request` */
static bool run_on_replica(struct survey *survey, const struct survey_replica *replica,
                           const char *step, json_t *request)
{
    (void)json_object_update_new(request, json_pack("{s:I, s:I}", "group",
                                                    (json_int_t)replica->name.group_id, "id",
                                                    (json_int_t)replica->name.id));
    json_t *reply = survey_step(survey, replica->node, step, request);
    bool is_done = reply != NULL;
    json_decref(reply);
    return is_done;
}

static bool recover_groups(struct survey *survey)
{
    for (size_t i = 1; i < survey->groups.count; i++) {
        const struct survey_group *group = &survey->groups.items[i];
        const struct survey_replica *best = group->best;
        if (best == NULL || best->log == NULL) {
            continue;
        }
        if (is_forced(group)) {
            json_t *inspected = json_pack(
                "{s:I, s:I, s:s*}", "instance", (json_int_t)recovery__id(best->log, "instance"),
                "index", (json_int_t)json_uint(best->log, "index"), "aside", best->aside);
            if (!run_on_replica(survey, best, "force", inspected)) {
                return false;
            }
            printf("recovered group %" PRIu64 " on %s\n", group->id, best->node);
        }
        if (is_forced(&survey->groups.items[0]) &&
            !run_on_replica(survey, best, "confirm-rules",
                            json_pack("{s:O?}", "rules", survey->rules))) {
            return false;
        }
    }
    return true;
}

/* gives the statuses of the data groups' leaders; NULL: one has none. */
static json_t *await_groups(const struct survey *survey)
{
    json_t *statuses = json_array();
    uint64_t previous_config = 0;
    uint64_t previous_map = 0;
    for (size_t i = 1; i < survey->groups.count; i++) {
        const struct survey_group *group = &survey->groups.items[i];
        if (group->best == NULL) {
            continue;
        }
        const struct survey_replica *leader = survey_await_leader(survey, group);
        if (leader == NULL) {
            json_decref(statuses);
            return NULL;
        }
        struct buf bytes = {0};
        struct msg_status_response status = *leader->status;
        uint64_t map_version = status.map != NULL ? status.map->version : 0;
        if (status.config_number == previous_config && map_version == previous_map) {
            status.map = NULL; /* one map per group might not fit; read_leaders repeats it */
        }
        previous_config = status.config_number;
        previous_map = map_version;
        msg_status_response_encode(&status, &bytes);
        (void)json_array_append_new(statuses, recovery__hex(buf_view(&bytes)));
        buf_deinit(&bytes);
    }
    return statuses;
}

/* The survivor whose view of the controllers is newest. Concurrent commands choose the same one. */
static const char *choose_host(const struct survey *survey, uint64_t *instance_id)
{
    const char *host = NULL;
    uint64_t version = 0;
    const char *address;
    json_t *node;
    json_object_foreach(survey->nodes, address, node)
    {
        const json_t *seen = json_object_get(node, "instances");
        uint64_t own = json_uint(node, "rules_version");
        if (host == NULL || own > version || (own == version && strcmp(address, host) < 0)) {
            host = address;
            version = own;
            *instance_id =
                (uint64_t)json_integer_value(json_array_get(seen, json_array_size(seen) - 1));
        }
    }
    return host;
}

/* gives the reply of the controller's node. */
static json_t *recover_controllers(struct survey *survey, bool abandons_shards)
{
    /* Shards may move while the first round waits for elections. */
    json_t *first = await_groups(survey);
    json_t *leaders = first != NULL ? await_groups(survey) : NULL;
    json_decref(first);
    if (leaders == NULL) {
        return NULL;
    }
    const struct survey_replica *best = survey->groups.items[0].best;
    uint64_t instance_id = best != NULL ? recovery__id(best->log, "instance") : 0;
    const char *host = best != NULL ? best->node : choose_host(survey, &instance_id);
    json_t *nodes = json_array();
    const char *address;
    json_t *node;
    json_object_foreach(survey->nodes, address, node)
    {
        (void)json_array_append(nodes, json_object_get(node, "node"));
    }
    json_t *reply = survey_create_controller(
        survey, host,
        json_pack("{s:I, s:I, s:o, s:O, s:o, s:O?, s:b}", "id",
                  (json_int_t)(best != NULL ? best->name.id : 0), "instance",
                  (json_int_t)instance_id, "nodes", nodes, "lost", survey->lost, "leaders", leaders,
                  "rules", survey->rules, "abandon_shards", abandons_shards));
    if (reply != NULL) {
        printf("recovered the controllers on %s\n%s", host,
               json_flag(reply, "new_ca") ? NEW_CA : "");
    }
    if (reply != NULL && best == NULL) {
        printf("No backups are scheduled now, and the settings have their defaults. Repeat your\n"
               "'shardctl backup schedule' and 'shardctl node set' commands, and any\n"
               "'shardctl ordered set' and 'shardctl ordered pause'.\n");
    }
    return reply;
}

static bool connect_nodes(struct survey *survey, const char *controller)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + CONTACT_NS;
    for (;;) {
        const char *waiting = NULL;
        const char *address;
        json_t *node;
        json_object_foreach(survey->nodes, address, node)
        {
            json_t *reply = survey_step(survey, address, "follow",
                                        json_pack("{s:s}", "controller", controller));
            if (reply == NULL) {
                return false;
            }
            waiting = json_flag(reply, "in_contact") ? waiting : address;
            json_decref(reply);
        }
        if (waiting == NULL) {
            return true;
        }
        if (clock_now_ns(clock_system()) >= deadline_ns) {
            server_main_complain("node %s has no contact with the controller at %s; see its log",
                                 waiting, controller);
            return false;
        }
        thread_sleep_ns(300 * NS_PER_MS);
    }
}

static bool remove_lost(const struct survey *survey, const char *controller)
{
    struct json_call call = {.method = METHOD_CONTROLLER_REMOVE_LOST,
                             .body = json_pack("{s:O}", "nodes", survey->lost),
                             .deadline_ns = clock_now_ns(clock_system()) + CONTACT_NS};
    int error = survey_call_controllers(survey, controller, &call);
    if (error != 0) {
        server_main_complain("cannot update the placement: %s", call.text);
    }
    json_decref(call.reply);
    return error == 0;
}

static bool have_leaders(const struct survey *survey)
{
    json_t *statuses = await_groups(survey);
    bool have = statuses != NULL;
    json_decref(statuses);
    return have;
}

bool procedure_run(struct survey *survey, bool abandons_shards)
{
    const struct survey_group *controllers = &survey->groups.items[0];
    bool removes = removes_lost(survey) && !is_forced(controllers); /* a rebuild removes them */
    if (!recover_groups(survey)) {
        return false;
    }
    json_t *created = is_forced(controllers) ? recover_controllers(survey, abandons_shards) : NULL;
    if (is_forced(controllers) && created == NULL) {
        return false;
    }
    const char *controller =
        created != NULL ? json_text(created, "controller") : controllers->best->address;
    /* The removal comes last, because it makes the controllers move replicas. */
    bool is_done = connect_nodes(survey, controller) &&
                   (!removes || (have_leaders(survey) && remove_lost(survey, controller)));
    json_decref(created);
    return is_done;
}
