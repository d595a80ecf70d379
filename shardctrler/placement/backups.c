/* See backups.h. The replicated section has these fields:
 *
 *     schedule, progress   as in backup_schedule.h
 *     epoch                of the last runner; a change of the schedule also raises it
 *     runner               node, run, epoch and token, while a process may hold the lease
 *     failure              of the last runner, until another one makes progress
 *
 * A runner is appointed only after its predecessor has exited, or its lease has expired.
 *
 * The restorable point changes every second, so it is rarely committed. Instead, every node gets it
 * with its heartbeat's reply, and returns it to a new leader. */
#include "shardctrler/placement/placement_internal.h"

#include "base/crc32c.h"
#include "base/log.h"
#include "cluster/control/backup_schedule.h"
#include "shardctrler/placement/authority.h"

#include <inttypes.h>

#define EXPIRY_NS       (BACKUP_LEASE_NS + 2 * NS_PER_S) /* a deposed leader may still grant */
#define COMMIT_EVERY_NS (300 * NS_PER_S)
#define RETRY_NS        (30 * NS_PER_S)  /* until a node whose runner failed gets another one */
#define SUSPECT_NS      (600 * NS_PER_S) /* for which other nodes are preferred to it */
#define SWEEP_EVERY_NS  (10 * NS_PER_S)
#define RESTORABLE      "restorable_at_ms"

enum sight { SIGHT_UNKNOWN, SIGHT_FOUND, SIGHT_MISSING };
enum rank { RANK_UNUSABLE, RANK_SUSPECT, RANK_UNFIT, RANK_FIT };

struct candidate {
    uint64_t node_id;
    uint64_t failed_ns; /* 0: never */
    enum sight marker;
};

/* What one leader knows besides the section. */
struct backups_state {
    ARRAY(struct candidate) candidates;
    uint64_t granted_ns;
    uint64_t committed_ns;
    uint64_t swept_ns;
    uint64_t point_ms; /* the restorable point, if `point_epoch` is the section's */
    uint64_t point_epoch;
    bool has_heard_runner;
};

static void set_uint(json_t *object, const char *name, uint64_t value)
{
    (void)json_object_set_new(object, name, json_integer((json_int_t)value));
}

static uint64_t restorable_ms(const struct placement *placement, const json_t *section)
{
    const struct backups_state *state = placement->backups;
    return state != NULL && state->point_epoch == json_uint(section, "epoch")
               ? state->point_ms
               : json_uint(json_object_get(section, "progress"), RESTORABLE);
}

/* ---- choosing a node ---- */

static struct candidate *find_candidate(const struct backups_state *state, uint64_t node_id)
{
    for (size_t i = 0; state != NULL && i < state->candidates.count; i++) {
        if (state->candidates.items[i].node_id == node_id) {
            return &state->candidates.items[i];
        }
    }
    return NULL;
}

/* NULL: the node is not up. */
static const struct node_view *view_if_up(const struct placement *placement,
                                          const struct topology_node *node)
{
    if (node == NULL || placement->node_views.count != placement->topology.nodes.count) {
        return NULL;
    }
    const struct node_view *view =
        &placement->node_views.items[node - placement->topology.nodes.items];
    return node_view_is_up(view) ? view : NULL;
}

static enum rank rank_of(const struct placement *placement, const struct candidate *candidate,
                         uint64_t now_ns)
{
    const struct topology_node *node = topology_find_node(&placement->topology, candidate->node_id);
    const struct node_view *view = view_if_up(placement, node);
    uint64_t since_ns = candidate->failed_ns != 0 ? now_ns - candidate->failed_ns : UINT64_MAX;
    if (view == NULL || since_ns < RETRY_NS) {
        return RANK_UNUSABLE;
    }
    if (since_ns < SUSPECT_NS || candidate->marker == SIGHT_MISSING) {
        return RANK_SUSPECT;
    }
    bool is_fit = node->unfit_signals == 0;
    return is_fit && node->mode == TOPOLOGY_ACTIVE ? RANK_FIT : RANK_UNFIT;
}

/* Among equals, the node whose failure is oldest comes first, so that all get their turn. This
 * leader's own node comes last, because it is the busiest. */
static const struct candidate *choose(const struct placement *placement, uint64_t now_ns)
{
    struct node_status status;
    node_status(placement->options.node, &status);
    const struct topology_replica *own =
        topology_find_replica(&placement->topology, 0, status.raft.id);
    const struct candidate *best = NULL;
    enum rank best_rank = RANK_UNUSABLE;
    for (size_t i = 0; i < placement->backups->candidates.count; i++) {
        const struct candidate *candidate = &placement->backups->candidates.items[i];
        enum rank rank = rank_of(placement, candidate, now_ns);
        bool wins_tie = best != NULL && (candidate->failed_ns != best->failed_ns
                                             ? candidate->failed_ns < best->failed_ns
                                             : own != NULL && own->node_id == best->node_id);
        if (rank > best_rank || (rank == best_rank && wins_tie)) {
            best = candidate;
            best_rank = rank;
        }
    }
    return best;
}

static bool must_hand_over(const struct placement *placement, uint64_t node_id, uint64_t now_ns)
{
    const struct candidate *best = choose(placement, now_ns);
    return rank_of(placement, &(struct candidate){.node_id = node_id}, now_ns) == RANK_UNFIT &&
           best != NULL && rank_of(placement, best, now_ns) == RANK_FIT;
}

/* ---- heartbeats ---- */

struct exchange {
    struct placement *placement;
    json_t *section;
    const json_t *heartbeat;
    const json_t *report; /* its field `backups` */
    struct candidate *sender;
    uint64_t now_ns;
    bool must_commit;
};

static void take_report(struct exchange *exchange)
{
    struct backups_state *state = exchange->placement->backups;
    const json_t *report = exchange->report;
    const char *marker = json_text(json_object_get(exchange->section, "progress"), "marker");
    uint64_t epoch = json_uint(exchange->section, "epoch");
    bool has_looked = marker[0] != '\0' && strstr(json_text(report, "probed"), marker) != NULL;
    exchange->sender->marker = !has_looked                  ? SIGHT_UNKNOWN
                               : json_flag(report, "found") ? SIGHT_FOUND
                                                            : SIGHT_MISSING;
    state->point_ms = restorable_ms(exchange->placement, exchange->section);
    state->point_epoch = epoch;
    /* A point of 0 is always committed, and may withdraw the one that the node remembers. */
    const json_t *point = json_object_get(report, "point");
    if (!state->has_heard_runner && state->point_ms != 0 && json_uint(point, "epoch") == epoch &&
        json_uint(point, "at_ms") > state->point_ms) {
        state->point_ms = json_uint(point, "at_ms");
    }
    set_uint(json_object_get(exchange->section, "progress"), RESTORABLE, state->point_ms);
}

static void take_progress(struct exchange *exchange, const json_t *progress)
{
    struct backups_state *state = exchange->placement->backups;
    json_t *known = json_object_get(exchange->section, "progress");
    uint64_t point_ms = json_uint(progress, RESTORABLE);
    if (point_ms != 0 && point_ms != state->point_ms) {
        bool had_failed = json_object_del(exchange->section, "failure") == 0;
        exchange->must_commit |= had_failed || state->point_ms == 0 ||
                                 exchange->now_ns - state->committed_ns >= COMMIT_EVERY_NS;
    }
    set_uint(known, RESTORABLE, point_ms);
    exchange->must_commit |= point_ms < state->point_ms || !json_equal(known, progress);
    (void)json_object_set_new(exchange->section, "progress", json_deep_copy(progress));
    state->point_ms = point_ms;
    state->has_heard_runner = true;
}

static void note_failure(struct exchange *exchange, const char *text)
{
    const char *address = json_text(exchange->heartbeat, "address");
    json_t *failure = json_sprintf("node %s: %s", address, text);
    exchange->sender->failed_ns = exchange->now_ns;
    if (!json_equal(failure, json_object_get(exchange->section, "failure"))) {
        log_event(LOG_WARN, "backup.failed", "address=%s text=\"%s\"", address, text);
        exchange->must_commit = true;
    }
    (void)json_object_set_new(exchange->section, "failure", failure);
}

static void release(struct exchange *exchange)
{
    (void)!placement__delete_backup_users(exchange->placement); /* sweep_users tries again */
    (void)json_object_del(exchange->section, "runner");
    exchange->must_commit = true;
}

/* For a heartbeat of the runner's node. Returns whether its lease is renewed. */
static bool tend_runner(struct exchange *exchange, uint64_t epoch)
{
    const json_t *status = json_object_get(exchange->report, "status");
    status = json_uint(status, "epoch") == epoch ? status : NULL;
    bool is_current = epoch == json_uint(exchange->section, "epoch");
    const char *failure = json_text(status, "failure");
    if (is_current && json_is_object(json_object_get(status, "progress"))) {
        take_progress(exchange, json_object_get(status, "progress"));
    }
    if (is_current && failure[0] != '\0') {
        note_failure(exchange, failure);
    }
    if (json_flag(status, "exited")) {
        release(exchange);
        return false;
    }
    return is_current && failure[0] == '\0' &&
           !must_hand_over(exchange->placement, exchange->sender->node_id, exchange->now_ns);
}

static bool appoint_sender(struct exchange *exchange)
{
    char token[TOKEN_TEXT_BYTES_MAX];
    uint64_t epoch = json_uint(exchange->section, "epoch") + 1;
    if (placement__delete_backup_users(exchange->placement) != 0 ||
        placement__add_backup_user(exchange->placement, token) != 0) {
        note_failure(exchange, "the controllers cannot create a user for the backups");
        return false;
    }
    set_uint(exchange->section, "epoch", epoch);
    (void)json_object_set_new(exchange->section, "runner",
                              json_pack("{s:I, s:I, s:I, s:s}", "node",
                                        (json_int_t)exchange->sender->node_id, "run",
                                        (json_int_t)json_uint(exchange->heartbeat, "run"), "epoch",
                                        (json_int_t)epoch, "token", token));
    log_event(LOG_INFO, "backup.assigned", "address=%s epoch=%" PRIu64,
              json_text(exchange->heartbeat, "address"), epoch);
    exchange->must_commit = true;
    return true;
}

/* Returns whether the sender gets the lease. */
static bool decide(struct exchange *exchange)
{
    const json_t *runner = json_object_get(exchange->section, "runner");
    if (runner == NULL) {
        return choose(exchange->placement, exchange->now_ns) == exchange->sender &&
               appoint_sender(exchange);
    }
    if (json_uint(runner, "node") == exchange->sender->node_id &&
        json_uint(runner, "run") == json_uint(exchange->heartbeat, "run") &&
        tend_runner(exchange, json_uint(runner, "epoch"))) {
        return true;
    }
    if (exchange->now_ns - exchange->placement->backups->granted_ns >= EXPIRY_NS) {
        release(exchange);
    }
    return false;
}

/* Of the certificates that an export of the CA returns (authority_rotation.c). */
static uint32_t ca_crc(const struct placement *placement)
{
    const struct authority *authority = authority_of(placement);
    const struct buf *ca = &placement->topology.ca_certificate;
    const char *other =
        authority_is_in(authority, "reissue") ? json_text(authority->section, "other") : "";
    uint32_t crc = ca->size > 0 ? crc32c_extend(0, ca->data, ca->size) : 0;
    return crc32c_extend(crc, other, strlen(other));
}

static json_t *reply_json(const struct placement *placement, const json_t *section, bool grants)
{
    json_t *schedule = json_object_get(section, "schedule");
    json_t *progress = json_object_get(section, "progress");
    json_int_t epoch = (json_int_t)json_uint(section, "epoch");
    const char *destination = json_text(schedule, "destination");
    const char *marker = json_text(progress, "marker");
    json_t *reply = json_pack("{s:{s:I, s:I}}", "point", "epoch", epoch, "at_ms",
                              (json_int_t)json_uint(progress, RESTORABLE));
    if (destination[0] == '/' && marker[0] != '\0') {
        (void)json_object_set_new(reply, "probe", json_sprintf("%s/%s", destination, marker));
    }
    if (grants) {
        (void)json_object_set_new(
            reply, "grant",
            json_pack("{s:I, s:I, s:I, s:O, s:O, s:s}", "epoch", epoch, "cluster_uid",
                      (json_int_t)placement->topology.cluster_uid, "now_ms",
                      (json_int_t)placement__wall_ms(), "schedule", schedule, "progress", progress,
                      "token", json_text(json_object_get(section, "runner"), "token")));
        set_uint(json_object_get(reply, "grant"), "ca_crc", ca_crc(placement));
    }
    return reply;
}

static struct candidate *add_candidate(struct placement *placement, uint64_t node_id)
{
    if (find_candidate(placement->backups, node_id) == NULL) {
        ARRAY_PUSH(&placement->backups->candidates, (struct candidate){.node_id = node_id});
    }
    return find_candidate(placement->backups, node_id);
}

/* A user without a runner remains after an interrupted appointment, and returns with restored
 * access rules. A former node may still have its token. */
static void sweep_users(const struct exchange *exchange)
{
    struct placement *placement = exchange->placement;
    if (json_object_get(exchange->section, "runner") == NULL && !placement->is_stale &&
        exchange->now_ns - placement->backups->swept_ns >= SWEEP_EVERY_NS) {
        placement->backups->swept_ns = exchange->now_ns;
        (void)!placement__delete_backup_users(placement);
    }
}

void placement__tend_backups(struct placement *placement, struct request *request)
{
    if (placement->backups == NULL) {
        placement->backups = mem_calloc(1, sizeof(*placement->backups));
        placement->backups->granted_ns = placement->leading_since_ns;
    }
    json_t *section = placement__section(placement, TOPOLOGY_SECTION_BACKUPS);
    struct exchange exchange = {.placement = placement,
                                .section = section,
                                .heartbeat = request->body,
                                .report = json_object_get(request->body, "backups"),
                                .now_ns = clock_now_ns(clock_system())};
    sweep_users(&exchange);
    bool has_work =
        json_object_get(section, "schedule") != NULL || json_object_get(section, "runner") != NULL;
    if (has_work && exchange.report != NULL && !placement->is_stale) {
        exchange.sender = add_candidate(placement, json_uint(request->body, "id"));
        take_report(&exchange);
        bool grants = decide(&exchange);
        int error = 0;
        if (exchange.must_commit) {
            error = placement__set_section(placement, TOPOLOGY_SECTION_BACKUPS, section);
            error = error != 0 ? error : placement__commit(placement);
            placement->backups->committed_ns = exchange.now_ns;
        }
        if (error == 0 && grants) {
            placement->backups->granted_ns = exchange.now_ns;
        }
        (void)json_object_set_new(request->reply, "backups",
                                  error == 0 ? reply_json(placement, section, grants)
                                             : json_pack("{s:b}", "undecided", true));
    }
    json_decref(section);
}

void placement__forget_backups(struct placement *placement)
{
    if (placement->backups != NULL) {
        ARRAY_DEINIT(&placement->backups->candidates);
        free(placement->backups);
        placement->backups = NULL;
    }
}

/* ---- the operator ---- */

static bool is_period(uint64_t ms)
{
    return ms >= BACKUP_PERIOD_MS_MIN && ms <= BACKUP_PERIOD_MS_MAX;
}

int placement__schedule_backups(struct placement *placement, struct request *request)
{
    json_t *schedule = json_object_get(request->body, "schedule");
    const char *destination = json_text(schedule, "destination");
    if (schedule != NULL && ((destination[0] != '/' && strncmp(destination, "s3://", 5) != 0) ||
                             !is_period(json_uint(schedule, "every_ms")) ||
                             !is_period(json_uint(schedule, "retention_ms")) ||
                             request->message.json.size > BACKUP_SCHEDULE_BYTES_MAX)) {
        return placement__refuse(request, ERR_INVALID, "the schedule is invalid or too long");
    }
    json_t *former = placement__section(placement, TOPOLOGY_SECTION_BACKUPS);
    json_t *section =
        json_pack("{s:I, s:{}, s:O*, s:O*}", "epoch", (json_int_t)json_uint(former, "epoch") + 1,
                  "progress", "schedule", schedule, "runner", json_object_get(former, "runner"));
    int error = placement__set_section(placement, TOPOLOGY_SECTION_BACKUPS, section);
    json_decref(section);
    json_decref(former);
    if (placement->backups != NULL) {
        placement->backups->candidates.count = 0;
    }
    return error;
}

/* The address of a live node with this view of the marker, or NULL. */
static const char *find_sight(const struct placement *placement, enum sight sight)
{
    for (size_t i = 0; placement->backups != NULL && i < placement->backups->candidates.count;
         i++) {
        const struct candidate *candidate = &placement->backups->candidates.items[i];
        const struct topology_node *node =
            topology_find_node(&placement->topology, candidate->node_id);
        if (candidate->marker == sight && view_if_up(placement, node) != NULL) {
            return node->address;
        }
    }
    return NULL;
}

static json_t *error_json(const struct placement *placement, const json_t *section)
{
    const json_t *progress = json_object_get(section, "progress");
    const char *texts[] = {json_text(section, "failure"), json_text(progress, "verify_error"),
                           json_text(progress, "error")};
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        if (texts[i][0] != '\0') {
            return json_string(texts[i]);
        }
    }
    const char *address = find_sight(placement, SIGHT_MISSING);
    return address == NULL
               ? json_string("")
               : json_sprintf("the directory is not shared with node %s, or is read-only there; "
                              "mount it on every machine",
                              address);
}

json_t *placement__backups_json(const struct placement *placement)
{
    json_t *section = placement__section(placement, TOPOLOGY_SECTION_BACKUPS);
    const json_t *schedule = json_object_get(section, "schedule");
    const json_t *progress = json_object_get(section, "progress");
    const char *destination = json_text(schedule, "destination");
    const struct topology_node *node = topology_find_node(
        &placement->topology, json_uint(json_object_get(section, "runner"), "node"));
    bool is_checked = json_text(progress, "marker")[0] != '\0' &&
                      (destination[0] != '/' || find_sight(placement, SIGHT_UNKNOWN) == NULL);
    json_t *json = json_null();
    if (schedule != NULL) {
        json =
            json_pack("{s:s, s:b, s:b, s:s, s:o}", "destination", destination, "encrypted",
                      json_text(json_object_get(schedule, "secret_key"), "encryption")[0] != '\0',
                      "destination_checked", is_checked, "node", node != NULL ? node->address : "",
                      "error", error_json(placement, section));
        set_uint(json, "every_ms", json_uint(schedule, "every_ms"));
        set_uint(json, "retention_ms", json_uint(schedule, "retention_ms"));
        set_uint(json, "last_backup_at_ms", json_uint(progress, "last_backup_at_ms"));
        set_uint(json, "verified_at_ms", json_uint(progress, "verified_at_ms"));
        /* A runner withdraws the point too, but may not start for RETRY_NS. */
        bool is_gone = is_checked && find_sight(placement, SIGHT_MISSING) != NULL &&
                       find_sight(placement, SIGHT_FOUND) == NULL && node == NULL;
        set_uint(json, RESTORABLE, is_gone ? 0 : restorable_ms(placement, section));
    }
    json_decref(section);
    return json;
}
