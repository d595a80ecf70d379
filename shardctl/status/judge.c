/* See judge.h. Of each replica the first cause is told, not what follows from it; its disk and the
 * comparison of its rows are causes of their own. */
#include "shardctl/status/judge.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

struct judgement {
    const struct view *view;
    uint64_t group_id;
    const struct view_replica *leader; /* NULL: none answers */
    uint64_t goal;
    bool is_undecided; /* whose rows are right */
    bool is_split;     /* who is a sound member: what the leader says may be worth nothing */
    struct findings *findings;
};

#define NODE_ADVICE "if the cluster does not repair this, see 'shardctl status' and the node's log"

enum weight { NOTE, PROBLEM, PASSING_PROBLEM };

/* `replica` NULL: of the whole group. */
__attribute__((format(printf, 4, 5))) static void add(struct judgement *judgement,
                                                      const struct view_replica *replica,
                                                      enum weight weight, const char *format, ...)
{
    struct findings *findings = judgement->findings;
    va_list arguments;
    findings->items = mem_realloc(findings->items, (findings->count + 1) * sizeof(struct finding));
    struct finding *finding = &findings->items[findings->count++];
    *finding = (struct finding){.group_id = judgement->group_id,
                                .replica_id = replica != NULL ? replica->id : 0,
                                .is_note = weight == NOTE,
                                .may_pass = weight == PASSING_PROBLEM};
    if (replica != NULL) {
        memcpy(finding->address, replica->address, sizeof(finding->address));
    }
    va_start(arguments, format);
    (void)vsnprintf(finding->text, sizeof(finding->text), format, arguments);
    va_end(arguments);
}

void findings_add_problem(struct findings *findings, const char *text)
{
    add(&(struct judgement){.group_id = FINDING_OF_ALL, .findings = findings}, NULL, PROBLEM, "%s",
        text);
}

/* How commands name the group. */
static const char *group_word(uint64_t group_id, char out[32])
{
    (void)snprintf(out, 32, group_id == 0 ? "controllers" : "%llu", (unsigned long long)group_id);
    return out;
}

static const struct msg_member *listed(const struct judgement *judgement,
                                       const struct view_replica *replica)
{
    const struct msg_status_response *leader = judgement->leader->status;
    for (uint32_t i = 0; i < leader->member_count; i++) {
        const struct msg_member *member = &leader->members[i];
        /* Who answers says who he is; the addresses may be two names of one place. */
        if (replica->error == 0 ? member->id == replica->id
                                : strcmp(member->address, replica->address) == 0) {
            return member;
        }
    }
    return NULL;
}

/* Whether it is another group's, or another founding's under the same number. */
static bool is_stranger(struct judgement *judgement, const struct view_replica *replica)
{
    const struct msg_status_response *status = replica->status;
    const struct msg_status_response *leader = judgement->leader->status;
    if (status->group_id != judgement->group_id) {
        add(judgement, replica, PROBLEM,
            "the server at this address is replica %llu of group %llu; check its --listen, --group "
            "and --data",
            (unsigned long long)replica->id, (unsigned long long)status->group_id);
        return true;
    }
    if (status->foundation != 0 && leader->foundation != 0 &&
        status->foundation != leader->foundation) {
        add(judgement, replica, PROBLEM,
            "belongs to a different group instance with the same group number; stop it before it "
            "accepts writes, and check its --data");
        return true;
    }
    return false;
}

/* What it takes to have a member that lost its data again. */
static void add_replace(struct judgement *judgement, const struct view_replica *replica,
                        enum weight weight, const char *what)
{
    if (judgement->findings->is_on_nodes) {
        add(judgement, replica, weight, "%s; " NODE_ADVICE, what);
        return;
    }
    char group[32];
    group_word(judgement->group_id, group);
    add(judgement, replica, weight,
        "%s; to replace it, run 'shardctl member remove %s %llu', start it with an empty --data "
        "and a new ID, then run 'shardctl member add'",
        what, group, (unsigned long long)replica->id);
}

static void judge_membership(struct judgement *judgement, const struct view_replica *replica)
{
    const struct msg_status_response *status = replica->status;
    const struct msg_member *member = listed(judgement, replica);
    char group[32];
    char what[160];
    group_word(judgement->group_id, group);
    if (member == NULL && judgement->findings->is_on_nodes) {
        add(judgement, replica, PROBLEM, "is not a member of its group; " NODE_ADVICE);
    } else if (member == NULL) {
        add(judgement, replica, PROBLEM,
            "%sis not a member of its group according to the leader, replica %llu%s%s; stop it, or "
            "run 'shardctl member add %s %llu=%s' if that ID was never used",
            status->leader_id == 0 ? "knows no leader and " : "",
            (unsigned long long)judgement->leader->id,
            status->attention[0] != '\0' ? "; it reports: " : "", status->attention, group,
            (unsigned long long)replica->id, replica->address);
    } else if (status->attention[0] != '\0') {
        add(judgement, replica, PASSING_PROBLEM, "needs attention: %s", status->attention);
    } else if (status->applied == 0 && judgement->goal > 0) {
        add_replace(
            judgement, replica, PASSING_PROBLEM,
            "has none of the group's data (applied 0): its disk is new, or its peers refuse "
            "it");
    } else if (status->leader_id == 0) {
        add(judgement, replica, PASSING_PROBLEM,
            "is a %s and knows no leader, although replica %llu is the leader: its peers cannot "
            "reach it, or refuse it",
            status->role, (unsigned long long)judgement->leader->id);
    } else if (!member->active && replica != judgement->leader) {
        add(judgement, replica, PASSING_PROBLEM,
            "has no contact with the leader, replica %llu; check the network between them",
            (unsigned long long)judgement->leader->id);
    } else if (status->applied < judgement->goal) {
        (void)snprintf(what, sizeof(what), "is behind: it has applied %llu of %llu log entries",
                       (unsigned long long)status->applied, (unsigned long long)judgement->goal);
        add(judgement, replica, PASSING_PROBLEM,
            "%s; if it does not catch up, check its disk and its log", what);
    } else if (member->learner && judgement->findings->is_on_nodes) {
        add(judgement, replica, PASSING_PROBLEM, "is a learner and cannot vote; " NODE_ADVICE);
    } else if (member->learner) {
        add(judgement, replica, PASSING_PROBLEM,
            "is a learner and cannot vote; run 'shardctl member promote %s %llu'", group,
            (unsigned long long)replica->id);
    }
}

static void judge_disk(struct judgement *judgement, const struct view_replica *replica)
{
    uint64_t free_bytes = replica->status->disk_free_bytes;
    uint64_t total_bytes = replica->status->disk_total_bytes;
    char free_text[32];
    char total_text[32];
    if (total_bytes > 0 && free_bytes < total_bytes / DISK_FREE_SHARE &&
        free_bytes < DISK_FREE_BYTES_MIN) {
        add(judgement, replica, PROBLEM,
            "disk is nearly full (%s of %s free); free up space or move shards away, because the "
            "replica stops storing data below --disk-reserve",
            ctl_size_text(free_bytes, free_text), ctl_size_text(total_bytes, total_text));
    }
}

/* How many replicas are said to differ in the shard. */
static uint32_t count_differing(const struct msg_scrub_status *scrub, uint32_t shard)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < scrub->difference_count; i++) {
        count += scrub->differences[i].shard == shard;
    }
    return count;
}

/* Where so many differ that nobody has a majority, each disk may be the one that is right. */
static bool has_no_majority(struct judgement *judgement)
{
    const struct msg_status_response *leader = judgement->leader->status;
    for (uint32_t i = 0; i < leader->scrub.difference_count; i++) {
        uint32_t shard = leader->scrub.differences[i].shard;
        if (2 * count_differing(&leader->scrub, shard) >= leader->member_count) {
            add(judgement, NULL, PROBLEM,
                "no majority of replicas agrees on the rows of shard %u, so the correct rows are "
                "unknown; keep every disk, and compare the rows with a backup",
                shard);
            return true;
        }
    }
    return false;
}

/* Whether the stored rows of some shard do not match its key sample. */
static bool has_lost_rows(struct judgement *judgement)
{
    const struct msg_scrub_status *scrub = &judgement->leader->status->scrub;
    if (scrub->mismatch_count > 0) {
        add(judgement, NULL, PROBLEM,
            "has lost or altered rows on most or all replicas: %u shard%s not match the key sample "
            "(first: shard %u). Keep every disk and every backup, and replace no replica. Run "
            "'shardctl scrub --wait' to find all affected shards, then restore a backup, or keep "
            "the remaining rows with 'shardctl scrub --accept-loss %llu'",
            scrub->mismatch_count, scrub->mismatch_count == 1 ? " does" : "s do",
            scrub->first_mismatch_shard, (unsigned long long)judgement->group_id);
    }
    return scrub->mismatch_count > 0;
}

/* The leader's word counts: the group's log tells it, so that all say the same. True: something was
 * found. */
static bool judge_rows(struct judgement *judgement, const struct view_replica *replica)
{
    const struct msg_scrub_status *scrub = &judgement->leader->status->scrub;
    char what[160];
    uint32_t first = 0;
    uint32_t count = 0;
    for (uint32_t i = 0; i < scrub->difference_count && !judgement->is_undecided; i++) {
        if (scrub->differences[i].replica_id == replica->id) {
            first = count == 0 ? scrub->differences[i].shard : first;
            count++;
        }
    }
    if (count > 0) {
        (void)snprintf(
            what, sizeof(what),
            "has rows on disk that differ from the majority in %u shard%s (first: shard %u)", count,
            count == 1 ? "" : "s", first);
        add_replace(judgement, replica, PROBLEM, what);
    }
    return count > 0;
}

static void judge_silent(struct judgement *judgement, const struct view_replica *replica)
{
    const struct msg_member *member = judgement->leader != NULL ? listed(judgement, replica) : NULL;
    const char *why = replica->text[0] != '\0' ? replica->text : err_text(replica->error);
    char group[32];
    /* Who has wrong rows ends by itself, and who is no member any more may be gone. */
    if (judgement->leader != NULL && (member == NULL || judge_rows(judgement, replica))) {
        return;
    }
    if (judgement->findings->is_on_nodes) {
        add(judgement, replica, PASSING_PROBLEM,
            "does not answer (%s); check that its node is running and reachable", why);
    } else if (member != NULL && member->active) {
        add(judgement, replica, PASSING_PROBLEM,
            "does not answer at this address (%s), but is in contact with its group; if it has "
            "moved, run 'shardctl member set-address %s %llu=HOST:PORT'",
            why, group_word(judgement->group_id, group), (unsigned long long)member->id);
    } else {
        add(judgement, replica, PASSING_PROBLEM,
            "does not answer (%s); start it, or replace it while the other replicas are healthy",
            why);
    }
}

static void judge_replica(struct judgement *judgement, const struct view_replica *replica)
{
    if (replica->error != 0) {
        judge_silent(judgement, replica);
        return;
    }
    if (judgement->leader == NULL) {
        if (replica->status->attention[0] != '\0') {
            add(judgement, replica, PROBLEM, "needs attention: %s", replica->status->attention);
        }
    } else if (!judgement->is_split && !is_stranger(judgement, replica)) {
        judge_membership(judgement, replica);
        (void)judge_rows(judgement, replica);
    }
    judge_disk(judgement, replica);
}

/* During an upgrade, or after one that somebody forgot to end. */
static void judge_versions(struct judgement *judgement)
{
    const struct view_replica *first = NULL;
    for (size_t i = 0; i < judgement->view->count; i++) {
        const struct view_replica *replica = &judgement->view->replicas[i];
        if (replica->group_id != judgement->group_id || replica->error != 0) {
            continue;
        }
        first = first != NULL ? first : replica;
        if (strcmp(replica->status->version, first->status->version) != 0) {
            add(judgement, NULL, NOTE,
                "runs more than one version: replica %llu %s, replica %llu %s",
                (unsigned long long)first->id, first->status->version,
                (unsigned long long)replica->id, replica->status->version);
            return;
        }
    }
}

static void judge_silence(struct judgement *judgement)
{
    const struct view *view = judgement->view;
    const struct msg_status_response *knows = NULL;
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        if (replica->group_id == judgement->group_id && replica->error == 0 &&
            replica->status->leader_id != 0) {
            knows = replica->status;
        }
    }
    if (knows == NULL) {
        add(judgement, NULL, PASSING_PROBLEM,
            "knows no leader: a quorum (a majority of its replicas) must be running and able to "
            "reach each other");
    } else {
        add(judgement, NULL, PASSING_PROBLEM,
            "its leader, replica %llu (%s), is unreachable from this machine, so the replicas "
            "cannot be checked",
            (unsigned long long)knows->leader_id, knows->leader_address);
    }
}

/* Members that lost their disks may have begun anew, beside one that still has everything. Then what
 * else is found of them would only hide that. */
static bool has_two_histories(struct judgement *judgement)
{
    uint64_t commit = judgement->leader->status->commit;
    if (commit < judgement->goal) {
        add(judgement, NULL, PASSING_PROBLEM,
            "the leader, replica %llu, has committed %llu entries, but another replica has "
            "committed %llu. If this persists, the leader has bootstrapped a new, empty group: "
            "stop all replicas and keep every disk",
            (unsigned long long)judgement->leader->id, (unsigned long long)commit,
            (unsigned long long)judgement->goal);
    }
    return commit < judgement->goal;
}

void judge_group(const struct view *view, uint64_t group_id, uint64_t goal,
                 struct findings *findings)
{
    struct judgement judgement = {.view = view,
                                  .group_id = group_id,
                                  .leader = view_leader(view, group_id),
                                  .goal = goal,
                                  .findings = findings};
    if (judgement.leader == NULL) {
        judge_silence(&judgement);
    } else {
        judgement.goal = goal != 0 ? goal : judgement.leader->status->commit;
        judgement.is_undecided = has_no_majority(&judgement);
        judgement.is_undecided = has_lost_rows(&judgement) || judgement.is_undecided;
        judgement.is_split = has_two_histories(&judgement);
    }
    for (size_t i = 0; i < view->count; i++) {
        if (view->replicas[i].group_id == group_id) {
            judge_replica(&judgement, &view->replicas[i]);
        }
    }
    judge_versions(&judgement);
}

/* A note, since after each change it is so for a moment. */
static void judge_roles(struct judgement *judgement)
{
    const struct view *view = judgement->view;
    const struct view_replica *leader = view_leader(view, 0);
    for (size_t i = 0; leader != NULL && i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        uint64_t version = replica->error == 0 ? replica->status->roles_version : 0;
        const struct config_group *group = config_find_group(view->config, replica->group_id);
        if (group != NULL && !group->departed && version != 0 &&
            version != leader->status->roles_version) {
            add(judgement, NULL, NOTE,
                "%s enforces users, roles or quotas that differ from the controllers'; if this "
                "persists, run 'shardctl auth restore'",
                replica->address);
            return;
        }
    }
}

static void judge_upgrade(struct judgement *judgement)
{
    for (size_t i = 0; i < judgement->view->count; i++) {
        const struct view_replica *replica = &judgement->view->replicas[i];
        const struct msg_status_response *status = replica->status;
        if (replica->error == 0 && status->keeps_level && status->level < status->reads_level &&
            replica == view_leader(judgement->view, replica->group_id)) {
            add(judgement, NULL, NOTE,
                "an upgrade is not finalized: a downgrade is possible and new features are "
                "disabled until you run 'shardctl upgrade finish'");
            return;
        }
    }
}

/* Its index in the texts of judge_exposure, or -1. */
static int exposure_of(const struct msg_status_response *status)
{
    if (status->exposed_plaintext) {
        return status->exposed_without_auth ? 0 : 1;
    }
    return status->exposed_without_auth ? 2 : status->loopback_name ? 3 : -1;
}

void judge_exposure(const struct view *view, const char *address, struct findings *findings)
{
    static const char *const texts[] = {
        ("beyond loopback without TLS or authorization, so anyone who can connect has full access: "
         "require TLS (--tls-ca, --tls-cert, --tls-key), then run 'shardctl auth enable'"),
        "beyond loopback without requiring TLS: check the --tls flags",
        ("beyond loopback without authorization, so every certificate of the CA has full access: "
         "run 'shardctl auth enable'"),
        ("only on loopback, because the host name resolves there, so other machines cannot "
         "connect: set --listen to an IP address, or correct /etc/hosts"),
    };
    struct judgement judgement = {.view = view, .group_id = FINDING_OF_ALL, .findings = findings};
    for (size_t kind = 0; kind < sizeof(texts) / sizeof(texts[0]); kind++) {
        const char *first = NULL;
        size_t count = 0;
        for (size_t i = 0; i < view->count; i++) {
            const struct view_replica *replica = &view->replicas[i];
            if (replica->error == 0 && exposure_of(replica->status) == (int)kind &&
                (address == NULL || strcmp(address, replica->address) == 0)) {
                first = count++ == 0 ? replica->address : first;
            }
        }
        if (count == 1) {
            add(&judgement, NULL, NOTE, "%s listens %s", first, texts[kind]);
        } else if (count > 1) {
            add(&judgement, NULL, NOTE, "%zu servers, including %s, listen %s", count, first,
                texts[kind]);
        }
    }
}

void judge_unfinished(const struct view *view, struct findings *findings)
{
    struct judgement judgement = {.view = view, .group_id = FINDING_OF_ALL, .findings = findings};
    judge_roles(&judgement);
    judge_upgrade(&judgement);
}

void judge_config(const struct view *view, struct findings *findings)
{
    struct judgement judgement = {.view = view, .group_id = FINDING_OF_ALL, .findings = findings};
    uint32_t count = 0;
    if (view->config == NULL) {
        add(&judgement, NULL, PASSING_PROBLEM,
            "the controllers did not return the list of groups, so the groups were not checked");
        return;
    }
    for (uint32_t i = 0; i < view->config->shard_count; i++) {
        count += view->config->owners[i] == 0;
    }
    if (count > 0) {
        add(&judgement, NULL, NOTE,
            "%u of %u shards are not assigned to a group; add one with 'shardctl join'", count,
            view->config->shard_count);
    }
    judge_unfinished(view, findings);
}

void findings_deinit(struct findings *findings)
{
    free(findings->items);
    *findings = (struct findings){0};
}

bool finding_is_of(const struct finding *finding, const char *address)
{
    return address == NULL || finding->address[0] == '\0' || strcmp(finding->address, address) == 0;
}

size_t findings_problems(const struct findings *findings, const char *address, bool *may_pass)
{
    size_t count = 0;
    *may_pass = false;
    for (size_t i = 0; i < findings->count; i++) {
        const struct finding *finding = &findings->items[i];
        if (!finding->is_note && finding_is_of(finding, address)) {
            count++;
            *may_pass = *may_pass || finding->may_pass;
        }
    }
    return count;
}
