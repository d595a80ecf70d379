/* A *fault* is something that the operator has configured, and that fails or has no effect. Nodes
 * report theirs in heartbeats (node/faults.c), and the leader judges placement, backups and the CA. A
 * fault makes the cluster degraded, but does not affect placement. */
#include "shardctrler/placement/placement_internal.h"

#include <inttypes.h>
#include <stdarg.h>

enum { NODE_FAULTS_MAX = 16, KIND_BYTES_MAX = 32, FAULT_BYTES_MAX = 1024, OF_ONE_KIND_MAX = 20 };
enum { MINUTE_MS = 60 * 1000, BACKUP_GRACE_MS = 60 * MINUTE_MS, JOURNAL_LAG_MS = 15 * MINUTE_MS };
#define CA_MARGIN_MS (14 * ISSUER_DAY_MS)

static bool is_printable(const char *text, size_t size_max)
{
    size_t size = 0;
    while ((unsigned char)text[size] >= ' ' && text[size] != 0x7f) {
        size++;
    }
    return size > 0 && size <= size_max && text[size] == '\0';
}

void placement__take_faults(struct heartbeat *last, const json_t *faults)
{
    json_decref(last->faults);
    last->faults = json_array_size(faults) > 0 ? json_array() : NULL;
    for (size_t i = 0; i < json_array_size(faults) && i < NODE_FAULTS_MAX; i++) {
        const char *kind = json_text(json_array_get(faults, i), "kind");
        const char *text = json_text(json_array_get(faults, i), "text");
        if (is_printable(kind, KIND_BYTES_MAX) && is_printable(text, FAULT_BYTES_MAX)) {
            (void)json_array_append_new(last->faults,
                                        json_pack("{s:s, s:s}", "kind", kind, "text", text));
        }
    }
}

struct faults {
    json_t *list;
    json_t *counts; /* by kind, so that one kind on many nodes hides no other */
};

static bool admit(struct faults *faults, const char *kind)
{
    uint64_t count = json_uint(faults->counts, kind);
    if (count == OF_ONE_KIND_MAX ||
        (count == 0 && json_object_size(faults->counts) >= NODE_FAULTS_MAX)) {
        return false;
    }
    return json_object_set_new(faults->counts, kind, json_integer((json_int_t)count + 1)) == 0;
}

/* `node` is "" for a fault of the whole cluster. */
__attribute__((format(printf, 4, 5))) static void add(struct faults *faults, const char *kind,
                                                      const char *node, const char *format, ...)
{
    if (admit(faults, kind)) {
        va_list arguments;
        va_start(arguments, format);
        (void)json_array_append_new(faults->list,
                                    json_pack("{s:s, s:s, s:o}", "kind", kind, "node", node, "text",
                                              json_vsprintf(format, arguments)));
        va_end(arguments);
    }
}

/* ---- nodes ---- */

/* What a silent node last reported is outdated. Its memory budget is exceeded only under load. */
static void judge_nodes(const struct placement *placement, struct faults *faults, json_t *notes)
{
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const struct topology_node *node = &placement->topology.nodes.items[i];
        const struct heartbeat *last = placement__find_heartbeat(placement, node->id);
        if (last == NULL || node->dead || placement->view.nodes[i].silent_ms >= PLAN_SILENT_MS) {
            continue;
        }
        for (size_t k = 0; k < json_array_size(last->faults); k++) {
            const char *kind = json_text(json_array_get(last->faults, k), "kind");
            const char *text = json_text(json_array_get(last->faults, k), "text");
            if (strcmp(kind, "memory") != 0) {
                add(faults, kind, node->address, "node %s: %s", node->address, text);
            } else if (admit(faults, kind)) {
                (void)json_array_append_new(notes,
                                            json_sprintf("node %s: %s", node->address, text));
            }
        }
    }
}

/* ---- placement ---- */

/* Only a cluster that was created on one machine promises no redundancy. */
static void judge_replica_count(const struct topology *topology, struct faults *faults,
                                json_t *notes)
{
    char text[96];
    uint32_t copies = plan_voters_wanted(topology, 1);
    (void)snprintf(text, sizeof(text), "the data has %u cop%s instead of %u until more nodes join",
                   copies, copies == 1 ? "y" : "ies", topology->settings.replicas);
    if (copies == 1 && topology->settings.initial_nodes <= 1) {
        (void)json_array_append_new(notes, json_string(text));
    } else {
        add(faults, "replica_count", "", "%s", text);
    }
}

/* The zone without which the group has no quorum, or NULL. While a replica is being replaced, the
 * group has a surplus voter, which may be the one in that zone. */
static const char *find_vital_zone(const struct topology *topology, const struct group_view *group)
{
    const char *zones[GROUP_REPLICAS_MAX];
    uint32_t voters = 0;
    for (uint32_t i = 0; i < group->member_count && voters < GROUP_REPLICAS_MAX; i++) {
        const struct member_view *member = &group->members[i];
        const struct topology_replica *replica =
            topology_find_replica(topology, group->id, member->id);
        const struct topology_node *node =
            replica != NULL ? topology_find_node(topology, replica->node_id) : NULL;
        if (member->is_member && !member->is_learner && node == NULL) {
            return NULL; /* the zone of a replica that is run by hand is not known */
        }
        if (member->is_member && !member->is_learner) {
            zones[voters++] = node->zone;
        }
    }
    uint32_t wanted = plan_voters_wanted(topology, group->id);
    for (uint32_t i = 0; i < voters && voters >= wanted && wanted > 2; i++) {
        uint32_t elsewhere = 0;
        for (uint32_t k = 0; k < voters; k++) {
            elsewhere += strcmp(zones[k], zones[i]) != 0;
        }
        if (elsewhere * 2 <= wanted) {
            return zones[i];
        }
    }
    return NULL;
}

/* gives the number of groups that depend on each zone, by its name. */
static json_t *count_dependents(const struct placement *placement)
{
    json_t *counts = json_object();
    for (size_t i = 0; i < placement->view.group_count; i++) {
        const struct group_view *group = &placement->view.groups[i];
        const char *zone = group->is_joined ? find_vital_zone(&placement->topology, group) : NULL;
        if (zone != NULL) {
            (void)json_object_set_new(counts, zone,
                                      json_integer((json_int_t)json_uint(counts, zone) + 1));
        }
    }
    return counts;
}

/* A cluster in one zone, or with one copy, promises nothing about the loss of a zone. */
static void judge_zones(const struct placement *placement, struct faults *faults, json_t *notes)
{
    const struct topology *topology = &placement->topology;
    json_t *zones = json_object();
    for (size_t i = 0; i < topology->nodes.count; i++) {
        (void)json_object_set_new(zones, topology->nodes.items[i].zone, json_true());
    }
    size_t zone_count = json_object_size(zones);
    json_decref(zones);
    if (zone_count == 1 && topology->nodes.items[0].zone[0] != '\0') {
        (void)json_array_append_new(
            notes, json_sprintf("all nodes are in zone '%s', so losing it stops the cluster",
                                topology->nodes.items[0].zone));
    }
    if (zone_count < 2 || topology->settings.replicas == 1) {
        return;
    }
    json_t *counts = count_dependents(placement);
    for (void *at = json_object_iter(counts); at != NULL; at = json_object_iter_next(counts, at)) {
        const char *zone = json_object_iter_key(at);
        uint64_t count = json_uint(counts, zone);
        const char *advice = zone[0] == '\0' ? "set --zone on every node"
                             : zone_count < 3
                                 ? "add a node in a third zone"
                                 : "if no job is moving them, add nodes in other zones";
        char name[TOPOLOGY_ZONE_BYTES_MAX + 8];
        (void)snprintf(name, sizeof(name), "zone '%s'", zone);
        add(faults, "zone", "",
            "losing %s would stop %" PRIu64 " of the cluster's %zu groups, which have too few "
            "replicas elsewhere for a quorum; %s",
            zone[0] != '\0' ? name : "the nodes without a zone", count, placement->view.group_count,
            advice);
    }
    json_decref(counts);
}

/* ---- backups and the CA ---- */

static uint64_t age_ms(const struct placement *placement, uint64_t time_ms)
{
    return time_ms != 0 && time_ms < placement->view.now_ms ? placement->view.now_ms - time_ms : 0;
}

/* A backup that hangs reports no error, so the ages count too. */
static void judge_backups(const struct placement *placement, const json_t *backups,
                          struct faults *faults, json_t *notes)
{
    uint64_t backup_age_ms = age_ms(placement, json_uint(backups, "last_backup_at_ms"));
    uint64_t point_age_ms = age_ms(placement, json_uint(backups, "restorable_at_ms"));
    const char *node = json_text(backups, "node");
    if (json_text(backups, "error")[0] != '\0') {
        add(faults, "backup", node, "scheduled backups fail: %s", json_text(backups, "error"));
    } else if (point_age_ms > JOURNAL_LAG_MS) {
        add(faults, "backup", node,
            "the backup journal lags, so a restore would lose the last %" PRIu64
            " minutes; check the destination and the schedule's --rate",
            point_age_ms / MINUTE_MS);
    } else if (backup_age_ms > 2 * json_uint(backups, "every_ms") + BACKUP_GRACE_MS) {
        add(faults, "backup", node,
            "the last scheduled backup is %" PRIu64
            " minutes old; check the destination and the schedule's --rate",
            backup_age_ms / MINUTE_MS);
    } else if (json_is_object(backups) && json_uint(backups, "restorable_at_ms") == 0) {
        (void)json_array_append_new(notes, json_string("no scheduled backup is restorable yet"));
    }
}

static void judge_ca(const struct placement *placement, struct faults *faults)
{
    const struct buf *ca = &placement->topology.ca_certificate;
    uint64_t expires_ms = ca->size > 0 ? issuer_summarize(buf_view(ca)).expires_ms : 0;
    if (expires_ms != 0 && expires_ms < placement->view.now_ms + CA_MARGIN_MS) {
        add(faults, "certificate", "",
            "the built-in CA has expired or does so within 14 days, and all certificates with it; "
            "run 'shardctl cert rotate'");
    }
}

json_t *placement__faults_json(const struct placement *placement, bool lacks_nodes,
                               const json_t *backups, json_t *notes)
{
    struct faults faults = {json_array(), json_object()};
    if (lacks_nodes) {
        judge_replica_count(&placement->topology, &faults, notes);
    }
    judge_zones(placement, &faults, notes);
    judge_backups(placement, backups, &faults, notes);
    judge_ca(placement, &faults);
    judge_nodes(placement, &faults, notes);
    json_decref(faults.counts);
    return faults.list;
}
