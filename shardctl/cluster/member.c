/* member and transfer: administration of one replica group, through its leader. Thread: main. */
#include "shardctl/view.h"

#include "base/rng.h"
#include "base/threads/thread.h"
#include "proto/methods.h"
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* "controllers" or a group's number. */
static int parse_group_name(const struct ctl *ctl, const char *word, uint64_t *out)
{
    if (strcmp(word, "controllers") == 0) {
        *out = 0;
        return CTL_DONE;
    }
    if (parse_uint(word, out) != 0) {
        return ctl_usage(ctl, "invalid group '%s': use a group number or 'controllers'", word);
    }
    return CTL_DONE;
}

/* Everybody, asked for a second at most. `moved`: where members of the group are that perhaps nobody else
 * knows of, with commas between; NULL: none. */
static int take_view(struct ctl *ctl, uint64_t group_id, const char *moved, struct view *out)
{
    uint64_t each_ns = ctl->timeout_ns < NS_PER_S ? ctl->timeout_ns : NS_PER_S;
    if (group_id == 0 && moved != NULL) {
        /* Controllers that need the moved one for their quorum cannot return a config. */
        view_controllers(ctl, each_ns, out);
        if (view_leader(out, 0) == NULL && view_any_controller_answers(out)) {
            return CTL_DONE;
        }
        view_deinit(out);
    }
    struct config *config = NULL;
    int code = ctl_query(ctl, UINT64_MAX, &config);
    *out = (struct view){0};
    if (code != CTL_DONE) {
        return code;
    }
    struct config_group *group = NULL;
    for (uint32_t i = 0; i < config->group_count && moved != NULL; i++) {
        group = config->groups[i].id == group_id ? &config->groups[i] : group;
    }
    while (group != NULL && *moved != '\0' && group->replica_count < GROUP_REPLICAS_MAX) {
        struct config_replica *replica = &group->replicas[group->replica_count++];
        size_t size = strcspn(moved, ",");
        *replica = (struct config_replica){0};
        (void)snprintf(replica->address, sizeof(replica->address), "%.*s", (int)size, moved);
        moved += size + (moved[size] == ',');
    }
    view_take_with(ctl, config, each_ns, VIEW_PLAIN, out);
    return CTL_DONE;
}

/* All members anybody knows of: the config names only those the group joined with. */
static int group_addresses(struct ctl *ctl, uint64_t group_id, const char *moved, struct buf *out,
                           uint64_t *instance_id)
{
    struct view view;
    int code = take_view(ctl, group_id, moved, &view);
    if (code == CTL_DONE) {
        *instance_id = view_instance(&view, group_id);
        for (int answered = 1; answered >= 0; answered--) { /* those that answered first */
            for (size_t i = 0; i < view.count; i++) {
                if (view.replicas[i].group_id == group_id &&
                    (view.replicas[i].error == 0) == (answered == 1)) {
                    buf_printf(out, "%s%s", out->size > 0 ? "," : "", view.replicas[i].address);
                }
            }
        }
        if (out->size == 0) {
            code = ctl_fail(ctl, CTL_NOT_FOUND, "there is no group %llu in the config",
                            (unsigned long long)group_id);
        }
    }
    if (code == CTL_DONE && moved != NULL && group_id == 0) { /* no config lists these */
        buf_printf(out, ",%s", moved);
    }
    buf_append(out, "", 1);
    view_deinit(&view);
    return code;
}

/* True when the group's leader sees the group as it is to be. */
typedef bool (*reached_fn)(const struct msg_status_response *leader, const void *wanted);

/* Why it cannot be, for people; leaves `why` alone when it does not know. */
typedef void (*explain_fn)(const struct msg_status_response *leader, const void *wanted, char *why,
                           size_t why_size);

/* What one wants a group to be, and how to tell. */
struct wish {
    const void *wanted;
    reached_fn reached;
    explain_fn explain;
    const char *already; /* said when there was nothing to do */
    const char *moved;   /* see take_view */
};

enum wish_state { WISH_REACHED, WISH_NOT_REACHED, WISH_NO_LEADER };

/* `asked`: the addresses that the request went to. The config may no longer list the leader's. */
static enum wish_state look_at_wish(struct ctl *ctl, uint64_t group_id, const struct wish *wish,
                                    const char *asked, char *why, size_t why_size)
{
    struct view view;
    enum wish_state state = WISH_NO_LEADER;
    ctl->quiet = true;
    if (take_view(ctl, group_id, asked, &view) == CTL_DONE) {
        const struct view_replica *leader = view_leader(&view, group_id);
        if (leader != NULL && wish->reached(leader->status, wish->wanted)) {
            state = WISH_REACHED;
        } else if (leader != NULL) {
            state = WISH_NOT_REACHED;
            wish->explain(leader->status, wish->wanted, why, why_size);
        }
    }
    ctl->quiet = false;
    view_deinit(&view);
    return state;
}

/* As ctl_call_group, and appends the addresses that it uses to `addresses`. */
static int call_addresses(struct ctl *ctl, uint64_t group_id, const char *moved, const char *method,
                          struct buf *request, struct buf *addresses, int *error, char *text,
                          size_t text_size)
{
    struct controller_client *group = NULL;
    struct buf reply = {0};
    uint64_t instance_id = 0;
    int code = group_addresses(ctl, group_id, moved, addresses, &instance_id);
    if (code == CTL_DONE) {
        *error = controller_client_create(ctl->rpc, ctl->clock, (const char *)addresses->data,
                                          ctl->cluster_id, rng_seed_from_system(), &group, text,
                                          text_size);
        if (*error == 0) {
            controller_client_expect_group(group, instance_id);
            *error = controller_client_call_wait(group, method, request, ctl_deadline_ns(ctl),
                                                 &reply, text, text_size);
        }
    }
    controller_client_destroy(group);
    buf_deinit(&reply);
    buf_deinit(request);
    return code;
}

int ctl_call_group(struct ctl *ctl, uint64_t group_id, const char *moved, const char *method,
                   struct buf *request, int *error, char *text, size_t text_size)
{
    struct buf addresses = {0};
    int code =
        call_addresses(ctl, group_id, moved, method, request, &addresses, error, text, text_size);
    buf_deinit(&addresses);
    return code;
}

/* `already`: why there was nothing to do, or NULL. */
static int tell_outcome(struct ctl *ctl, int error, const char *why, const char *already)
{
    if (error != 0) {
        return ctl_fail_error(ctl, error, false, why);
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s}", "outcome", "done"));
    } else if (already != NULL) {
        printf("OK: %s\n", already);
    } else {
        printf("OK\n");
    }
    return CTL_DONE;
}

/* A leader refuses a change that it has already made, so the refusal may answer a retry. Returns 0 if
 * the change is in effect. The leader refuses so only when its members are committed. */
static int check_refusal(struct ctl *ctl, uint64_t group_id, const struct wish *wish,
                         const char *asked, char *why, size_t why_size)
{
    const uint64_t deadline_ns = ctl_deadline_ns(ctl);
    for (;;) {
        enum wish_state state = look_at_wish(ctl, group_id, wish, asked, why, why_size);
        if (state != WISH_NO_LEADER) {
            return state == WISH_REACHED ? 0 : ERR_MEMBERSHIP_BAD;
        }
        if (clock_now_ns(ctl->clock) >= deadline_ns) {
            (void)snprintf(why, why_size,
                           "no leader confirms the change; check 'shardctl member list'");
            return ERR_LEADER_LOST;
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = 100 * (long)NS_PER_MS}, NULL);
    }
}

/* takes `request`'s memory. Sends it to the group's leader, again and again until it is answered.
 * These requests have no sequence, so after an answer that was lost the next one may say that there
 * is nothing to do: what counts is whether the group is as it was wanted. That makes them harmless
 * to repeat by hand, too. */
static int call_group(struct ctl *ctl, uint64_t group_id, const char *method, struct buf *request,
                      const struct wish *wish)
{
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = 0;
    struct buf addresses = {0};
    int code = call_addresses(ctl, group_id, wish->moved, method, request, &addresses, &error, text,
                              sizeof(text));
    if (code == CTL_DONE) {
        const char *asked = (const char *)addresses.data;
        bool already = false;
        if (error == ERR_MEMBERSHIP_BAD) {
            error = check_refusal(ctl, group_id, wish, asked, text, sizeof(text));
            already = error == 0;
        } else if (error == ERR_BUSY) { /* only for the explanation */
            (void)look_at_wish(ctl, group_id, wish, asked, text, sizeof(text));
        }
        code = tell_outcome(ctl, error, text, already ? wish->already : NULL);
    }
    buf_deinit(&addresses);
    return code;
}

static const struct msg_member *find_member(const struct msg_status_response *leader, uint64_t id)
{
    for (uint32_t i = 0; i < leader->member_count; i++) {
        if (leader->members[i].id == id) {
            return &leader->members[i];
        }
    }
    return NULL;
}

static bool is_only_voter(const struct msg_status_response *leader, const struct msg_member *member)
{
    uint32_t voters = 0;
    for (uint32_t i = 0; i < leader->member_count; i++) {
        voters += leader->members[i].learner ? 0 : 1;
    }
    return !member->learner && voters == 1;
}

static void explain_membership(const struct msg_status_response *leader, const void *wanted,
                               char *why, size_t why_size)
{
    const struct msg_change_member_request *change = wanted;
    const struct msg_member *member = find_member(leader, change->id);
    unsigned long long id = change->id;
    if (member == NULL && change->kind == MSG_MEMBER_PROMOTE) {
        (void)snprintf(why, why_size, "replica %llu is not a member; add it first", id);
    } else if (member == NULL && change->kind == MSG_MEMBER_SET_ADDRESS) {
        (void)snprintf(why, why_size,
                       "replica %llu is not a member; check 'shardctl member list', or add it with "
                       "'shardctl member add'",
                       id);
    } else if (change->kind == MSG_MEMBER_SET_ADDRESS) {
        return; /* whose address it is was looked at before */
    } else if (member != NULL && change->address[0] != '\0' &&
               strcmp(member->address, change->address) != 0) {
        (void)snprintf(why, why_size, "replica %llu is already a member, at %s; use a new ID", id,
                       member->address);
    } else if (member != NULL && member->learner && change->kind == MSG_MEMBER_PROMOTE) {
        (void)snprintf(why, why_size,
                       "replica %llu has not caught up yet; repeat this command until it is a "
                       "voter%s",
                       id,
                       member->match > 0 ? ""
                                         : ". It is a learner without data so far: check that it "
                                           "runs, and read its log");
    } else if (member != NULL && change->kind == MSG_MEMBER_ADD_VOTER) {
        (void)snprintf(why, why_size, "replica %llu is already a learner; promote it", id);
    } else if (member != NULL && change->kind == MSG_MEMBER_REMOVE &&
               is_only_voter(leader, member)) {
        (void)snprintf(why, why_size, "replica %llu is the only voter", id);
    }
}

static bool membership_reached(const struct msg_status_response *leader, const void *wanted)
{
    const struct msg_change_member_request *change = wanted;
    const struct msg_member *member = find_member(leader, change->id);
    switch (change->kind) {
    case MSG_MEMBER_ADD_LEARNER:
    case MSG_MEMBER_SET_ADDRESS:
        return member != NULL && strcmp(member->address, change->address) == 0;
    case MSG_MEMBER_ADD_VOTER:
        return member != NULL && !member->learner && strcmp(member->address, change->address) == 0;
    case MSG_MEMBER_PROMOTE:
        return member != NULL && !member->learner;
    case MSG_MEMBER_REMOVE:
        return member == NULL;
    case MSG_MEMBER_NONE:
        break;
    }
    return false;
}

static int list_members(struct ctl *ctl, uint64_t group_id)
{
    struct view view;
    uint64_t each_ns = ctl->timeout_ns < 2 * NS_PER_S ? ctl->timeout_ns : 2 * NS_PER_S;
    int code = view_take(ctl, each_ns, VIEW_PLAIN, &view);
    if (code != CTL_DONE) {
        view_deinit(&view);
        return code;
    }
    const struct view_replica *leader = view_leader(&view, group_id);
    if (leader == NULL) {
        bool known = group_id == 0 || config_find_group(view.config, group_id) != NULL;
        code = known ? ctl_fail(ctl, CTL_UNREACHABLE,
                                "no leader of that group responds; run 'shardctl health'")
                     : ctl_fail(ctl, CTL_NOT_FOUND, "there is no group %llu in the config",
                                (unsigned long long)group_id);
    }
    json_t *array = json_array();
    for (uint32_t i = 0; leader != NULL && i < leader->status->member_count; i++) {
        const struct msg_member *member = &leader->status->members[i];
        if (ctl->json) {
            (void)json_array_append_new(
                array, json_pack("{s:I, s:s, s:b, s:b, s:b, s:I}", "id", (json_int_t)member->id,
                                 "address", member->address, "learner", member->learner, "leader",
                                 member->id == leader->status->leader_id, "active", member->active,
                                 "match", (json_int_t)member->match));
        } else {
            printf("%-4llu %-24s %-8s match %-10llu %s\n", (unsigned long long)member->id,
                   member->address,
                   member->id == leader->status->leader_id ? "leader"
                   : member->learner                       ? "learner"
                                                           : "voter",
                   (unsigned long long)member->match,
                   member->active || member->id == leader->status->leader_id ? "active" : "silent");
        }
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_incref(array));
    }
    json_decref(array);
    view_deinit(&view);
    return code;
}

/* "4=host:port" of add, "4" of the others. */
static int parse_member(const struct ctl *ctl, const char *word, bool with_address,
                        struct msg_change_member_request *out)
{
    char number[32];
    size_t size = strcspn(word, "=@");
    const char *address = word[size] != '\0' ? word + size + 1 : "";
    if (size >= sizeof(number) || (address[0] == '\0') == with_address) {
        return ctl_usage(ctl, "'%s' is not %s", word,
                         with_address ? "ID=HOST:PORT" : "a replica ID");
    }
    memcpy(number, word, size);
    number[size] = '\0';
    if (!ctl_number(ctl, number, "replica id", &out->id)) {
        return CTL_USAGE;
    }
    if (with_address && (parse_address(address) != 0 || strlen(address) >= sizeof(out->address))) {
        return ctl_usage(ctl, "'%s' is not HOST:PORT%s", address, address_hint(address));
    }
    (void)snprintf(out->address, sizeof(out->address), "%.*s", (int)sizeof(out->address) - 1,
                   address);
    return CTL_DONE;
}

/* One server cannot be two replicas. *foundation: of the group, as its leader says; 0: not known. */
static int check_address(struct ctl *ctl, uint64_t group_id,
                         const struct msg_change_member_request *change, const char *moved,
                         uint64_t *foundation)
{
    struct view view;
    int code = take_view(ctl, group_id, moved, &view);
    const struct view_replica *leader = code == CTL_DONE ? view_leader(&view, group_id) : NULL;
    *foundation = leader != NULL ? leader->status->foundation : 0;
    for (uint32_t i = 0; leader != NULL && i < leader->status->member_count; i++) {
        const struct msg_member *member = &leader->status->members[i];
        if (member->id != change->id && strcmp(member->address, change->address) == 0) {
            code = ctl_fail(ctl, CTL_NOT_DONE, "%s is already the address of replica %llu",
                            change->address, (unsigned long long)member->id);
        }
    }
    view_deinit(&view);
    return code;
}

/* Who is at the address that a replica is said to have moved to. Another one there is a slip that
 * nobody can mean; nobody there may be one, or a machine that is not up yet. */
static int check_moved(struct ctl *ctl, uint64_t group_id,
                       const struct msg_change_member_request *change, uint64_t foundation,
                       bool force)
{
    struct view_replica there = {0};
    unsigned long long id = change->id;
    int code = CTL_DONE;
    (void)snprintf(there.address, sizeof(there.address), "%s", change->address);
    view_ask(ctl, ctl->timeout_ns < 2 * NS_PER_S ? ctl->timeout_ns : 2 * NS_PER_S, VIEW_PLAIN,
             &there, 1);
    if (there.error == ERR_WRONG_CLUSTER) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s is a server of another cluster: %s", there.address,
                        there.text);
    } else if (there.error != 0 && !force) {
        code =
            ctl_fail(ctl, CTL_NOT_DONE,
                     "replica %llu does not answer at %s (%s); start it there with its data first, "
                     "or use --force to set the address anyway",
                     id, there.address, there.text[0] != '\0' ? there.text : err_text(there.error));
    } else if (there.error == 0 &&
               (there.status->group_id != group_id || there.status->replica_id != id)) {
        char group[48] = "the controllers";
        if (there.status->group_id != 0) {
            (void)snprintf(group, sizeof(group), "group %llu",
                           (unsigned long long)there.status->group_id);
        }
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s is the address of replica %llu of %s", there.address,
                        (unsigned long long)there.status->replica_id, group);
    } else if (there.error == 0 && foundation != 0 && there.status->foundation != 0 &&
               there.status->foundation != foundation) {
        code = ctl_fail(ctl, CTL_NOT_DONE,
                        "replica %llu at %s belongs to a different group instance with the same "
                        "group number; check its --data",
                        id, there.address);
    }
    view_replica_deinit(&there);
    return code;
}

static int set_address(struct ctl *ctl, uint64_t group_id,
                       const struct msg_change_member_request *change, const char *moved,
                       bool force)
{
    struct buf request = {0};
    uint64_t foundation = 0;
    int code = check_address(ctl, group_id, change, moved, &foundation);
    code = code == CTL_DONE ? check_moved(ctl, group_id, change, foundation, force) : code;
    if (code != CTL_DONE) {
        return code;
    }
    msg_change_member_request_encode(change, &request);
    const struct wish wish = {.wanted = change,
                              .reached = membership_reached,
                              .explain = explain_membership,
                              .already = "no change needed",
                              .moved = moved};
    return call_group(ctl, group_id, METHOD_ADMIN_CHANGE_MEMBER, &request, &wish);
}

/* One after the other, as a group changes; each of them may be the one that leads, so all are asked. */
static int set_addresses(struct ctl *ctl, char **words, int count, bool force)
{
    struct msg_change_member_request changes[GROUP_REPLICAS_MAX] = {0};
    struct buf moved = {0};
    uint64_t group_id = 0;
    if (count < 3) {
        return ctl_usage(ctl,
                         "usage: shardctl member set-address GROUP|controllers ID=HOST:PORT...");
    }
    int code = parse_group_name(ctl, words[1], &group_id);
    for (int i = 2; i < count && code == CTL_DONE; i++) {
        struct msg_change_member_request *change = &changes[i - 2];
        code = parse_member(ctl, words[i], true, change);
        change->kind = MSG_MEMBER_SET_ADDRESS;
        buf_printf(&moved, "%s%s", i > 2 ? "," : "", change->address);
    }
    buf_append(&moved, "", 1);
    code = code == CTL_DONE ? ctl_connect(ctl) : code;
    for (int i = 2; i < count && code == CTL_DONE; i++) {
        changes[i - 2].cluster_id = ctl->cluster_id;
        code = set_address(ctl, group_id, &changes[i - 2], (const char *)moved.data, force);
    }
    buf_deinit(&moved);
    return code;
}

/* Whether the active voters would be a majority without the new one. Also true if the request adds no
 * member, unless it repeats an earlier command that left a learner. */
static bool can_add_directly(const struct msg_status_response *leader, const void *wanted)
{
    const struct msg_change_member_request *change = wanted;
    const struct msg_member *known = find_member(leader, change->id);
    if (known != NULL) {
        return !known->learner || strcmp(known->address, change->address) != 0;
    }
    uint32_t voters = 1;
    uint32_t active = 0;
    for (uint32_t i = 0; i < leader->member_count; i++) {
        const struct msg_member *member = &leader->members[i];
        voters += !member->learner;
        active += !member->learner && (member->active || member->id == leader->leader_id);
    }
    return active > voters / 2;
}

/* If the new quorum depends on the new replica and that cannot join, the group loses its leader, and
 * cannot even remove the replica. So this adds it as a learner, and turns `change` into a promotion,
 * which the leader accepts only once the replica has caught up. The server has no such guard,
 * because callers of released versions add a second voter with one request. */
static int prepare_voter(struct ctl *ctl, uint64_t group_id,
                         struct msg_change_member_request *change)
{
    const uint64_t deadline_ns = ctl_deadline_ns(ctl);
    struct wish wish = {
        .wanted = change, .reached = can_add_directly, .explain = explain_membership};
    char why[RPC_ERROR_TEXT_BYTES_MAX] = "";
    enum wish_state state;
    while ((state = look_at_wish(ctl, group_id, &wish, NULL, why, sizeof(why))) == WISH_NO_LEADER &&
           clock_now_ns(ctl->clock) < deadline_ns) {
        thread_sleep_ns(100 * NS_PER_MS);
    }
    if (state == WISH_REACHED) {
        return CTL_DONE;
    }
    struct buf request = {0};
    int error = 0;
    change->kind = MSG_MEMBER_ADD_LEARNER;
    msg_change_member_request_encode(change, &request);
    int code = ctl_call_group(ctl, group_id, NULL, METHOD_ADMIN_CHANGE_MEMBER, &request, &error,
                              why, sizeof(why));
    if (code == CTL_DONE && error == ERR_MEMBERSHIP_BAD) {
        wish.reached = membership_reached;
        error = check_refusal(ctl, group_id, &wish, NULL, why, sizeof(why));
    }
    change->kind = MSG_MEMBER_PROMOTE;
    change->address[0] = '\0';
    return code == CTL_DONE && error != 0 ? ctl_fail_error(ctl, error, false, why) : code;
}

static int change_member(struct ctl *ctl, char **words, int count, bool voter)
{
    struct msg_change_member_request change = {0};
    uint64_t group_id = 0;
    const char *verb = words[0];
    bool add = strcmp(verb, "add") == 0;
    if (add) {
        change.kind = voter ? MSG_MEMBER_ADD_VOTER : MSG_MEMBER_ADD_LEARNER;
    } else if (strcmp(verb, "promote") == 0) {
        change.kind = MSG_MEMBER_PROMOTE;
    } else if (strcmp(verb, "remove") == 0) {
        change.kind = MSG_MEMBER_REMOVE;
    } else if (strcmp(verb, "list") != 0) {
        return ctl_usage(ctl, "unknown action '%s': use add, promote, remove, set-address or list",
                         verb);
    }
    bool list = change.kind == MSG_MEMBER_NONE;
    if (count != (list ? 2 : 3)) {
        return ctl_usage(ctl, "usage: shardctl member %s GROUP|controllers%s", verb,
                         list  ? ""
                         : add ? " ID=HOST:PORT"
                               : " ID");
    }
    int code = parse_group_name(ctl, words[1], &group_id);
    if (code == CTL_DONE && !list) {
        code = parse_member(ctl, words[2], add, &change);
    }
    if (code == CTL_DONE) {
        code = ctl_connect(ctl);
    }
    if (code == CTL_DONE && list) {
        return list_members(ctl, group_id);
    }
    change.cluster_id = ctl->cluster_id;
    if (code == CTL_DONE && add) {
        uint64_t foundation = 0;
        code = check_address(ctl, group_id, &change, NULL, &foundation);
        code = code == CTL_DONE && voter ? prepare_voter(ctl, group_id, &change) : code;
    }
    if (code == CTL_DONE) {
        struct buf request = {0};
        msg_change_member_request_encode(&change, &request);
        const struct wish wish = {&change, membership_reached, explain_membership,
                                  change.kind == MSG_MEMBER_REMOVE ? "the replica is not a member"
                                                                   : "no change needed",
                                  NULL};
        code = call_group(ctl, group_id, METHOD_ADMIN_CHANGE_MEMBER, &request, &wish);
    }
    return code;
}

int ctl_member(struct ctl *ctl, int argc, char **argv)
{
    bool voter = false;
    bool force = false;
    const struct flag rows[] = {
        {"voter", FLAG_BOOL, &voter, 0, 0, false, NULL, NULL,
         "With add: add a voter instead of a learner that you promote later. If the quorum would "
         "depend on the new replica, it stays a learner unless it catches up within --timeout."},
        {"force", FLAG_BOOL, &force, 0, 0, false, NULL, NULL,
         "With set-address: accept an address at which no server responds yet."},
    };
    const struct ctl_spec spec = {
        .name = "member",
        .subcommands = CTL_NAMES("add", "promote", "remove", "set-address", "list"),
        .summary = "list or change the replicas of a group and their addresses",
        .usage = "add|promote|remove|set-address|list GROUP|controllers [ID=HOST:PORT|ID]...",
        .examples = "shardctl member add 2 4=10.0.0.7:7000\n"
                    "shardctl member promote 2 4\n"
                    "shardctl member remove 2 1\n"
                    "shardctl member set-address 2 4=10.0.0.8:7000",
        .details = "Actions:\n"
                   "  add          Add a learner, which receives all data but does not vote.\n"
                   "  promote      Make a learner a voter once it has caught up.\n"
                   "  remove       Remove a replica. You can then stop its server.\n"
                   "  set-address  Record the new address of a replica that moved with its data.\n"
                   "  list         List the members as the leader sees them.",
        .flags = rows,
        .flag_count = 2,
        .positional_min = 2,
        .positional_max = 2 + GROUP_REPLICAS_MAX,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = strcmp(words[0], "set-address") == 0 ? set_addresses(ctl, words, count, force)
                                                    : change_member(ctl, words, count, voter);
    }
    free(words);
    return code;
}

/* ---- transfer ----
 *
 * A leader holds writes back while it hands over, so it gives up after one election timeout, which one slow sync of its
 * successor outlasts. It is asked again, with pauses in which the writes go on. */

enum { TRANSFER_ROUNDS = 8, TRANSFER_PAUSE_MS = 200 };

struct transfer {
    uint64_t group_id;
    uint64_t wanted; /* 0: anybody else */
    uint64_t from;   /* who led at first; 0: not seen yet */
    uint64_t
        next; /* whom the next try names. A leader that is left to choose may be a new one, and hand it back. */
};

enum transfer_state {
    TRANSFER_REACHED,
    TRANSFER_ASK,  /* the leader hears from a successor */
    TRANSFER_WAIT, /* not now: to ask would only hold writes back */
    TRANSFER_HOPELESS,
};

static const struct msg_member *best_successor(const struct msg_status_response *leader)
{
    const struct msg_member *best = NULL;
    for (uint32_t i = 0; i < leader->member_count; i++) {
        const struct msg_member *member = &leader->members[i];
        bool fit = member->id != leader->leader_id && !member->learner && member->active;
        best = fit && (best == NULL || member->match > best->match) ? member : best;
    }
    return best;
}

static enum transfer_state judge_transfer(struct transfer *transfer,
                                          const struct msg_status_response *leader, char *why,
                                          size_t why_size)
{
    unsigned long long id = transfer->wanted;
    transfer->from = transfer->from != 0 ? transfer->from : leader->leader_id;
    if (id != 0 ? leader->leader_id == id : leader->leader_id != transfer->from) {
        return TRANSFER_REACHED;
    }
    const struct msg_member *member = id != 0 ? find_member(leader, id) : best_successor(leader);
    if (id != 0 && (member == NULL || member->learner)) {
        (void)snprintf(why, why_size, "--to=%llu: %s", id,
                       member == NULL ? "there is no such replica in the group"
                                      : "that replica is a learner; promote it first");
        return TRANSFER_HOPELESS;
    }
    if (member == NULL || !member->active) {
        (void)snprintf(why, why_size, "the leader has no contact with %s; run 'shardctl health'",
                       id == 0 ? "another voter" : "the target replica");
        return TRANSFER_WAIT;
    }
    (void)snprintf(why, why_size,
                   "replica %llu did not take over in time: it is lagging, or its disk is slow",
                   (unsigned long long)member->id);
    transfer->next = member->id;
    return TRANSFER_ASK;
}

static enum transfer_state look_at_transfer(struct ctl *ctl, struct transfer *transfer, char *why,
                                            size_t why_size)
{
    struct view view;
    enum transfer_state state = TRANSFER_HOPELESS;
    ctl->quiet = true;
    if (take_view(ctl, transfer->group_id, NULL, &view) == CTL_DONE) {
        const struct view_replica *leader = view_leader(&view, transfer->group_id);
        state = leader != NULL ? judge_transfer(transfer, leader->status, why, why_size)
                               : TRANSFER_WAIT; /* they are voting */
    }
    ctl->quiet = false;
    view_deinit(&view);
    return state;
}

static int transfer_leadership(struct ctl *ctl, uint64_t group_id, uint64_t wanted)
{
    struct transfer transfer = {.group_id = group_id, .wanted = wanted, .next = wanted};
    const uint64_t deadline_ns = ctl_deadline_ns(ctl);
    char why[RPC_ERROR_TEXT_BYTES_MAX] = "";
    enum transfer_state state = TRANSFER_ASK;
    int error = 0;
    if (wanted == 0) { /* who leads; the first choice is the leader's, who knows best */
        (void)look_at_transfer(ctl, &transfer, why, sizeof(why));
        transfer.next = 0;
    }
    for (int round = 1;; round++) {
        if (state == TRANSFER_ASK) {
            const struct msg_transfer_request message = {.cluster_id = ctl->cluster_id,
                                                         .target_id = transfer.next};
            struct buf request = {0};
            msg_transfer_request_encode(&message, &request);
            int code = ctl_call_group(ctl, group_id, NULL, METHOD_ADMIN_TRANSFER, &request, &error,
                                      why, sizeof(why));
            if (code != CTL_DONE) {
                return code;
            }
        }
        if (error != ERR_TRANSFER_FAILED && err_outcome(error) != OUTCOME_UNKNOWN) {
            return tell_outcome(ctl, error, why, NULL);
        }
        state = look_at_transfer(ctl, &transfer, why, sizeof(why));
        if (state == TRANSFER_REACHED) {
            return tell_outcome(ctl, 0, NULL,
                                wanted != 0 && round == 1 ? "the replica is already the leader"
                                                          : NULL);
        }
        if (state == TRANSFER_HOPELESS || error != ERR_TRANSFER_FAILED ||
            round == TRANSFER_ROUNDS || clock_now_ns(ctl->clock) >= deadline_ns) {
            return tell_outcome(ctl, error, why, NULL);
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = TRANSFER_PAUSE_MS * (long)NS_PER_MS}, NULL);
    }
}

int ctl_transfer(struct ctl *ctl, int argc, char **argv)
{
    uint64_t wanted = 0;
    const struct flag rows[] = {
        {"to", FLAG_UINT, &wanted, 0, 0, false, NULL, "ID",
         "The new leader. The default is the most up-to-date replica."},
    };
    const struct ctl_spec spec = {
        .name = "transfer",
        .summary = "transfer a group's leadership to another replica",
        .usage = "GROUP|controllers",
        .examples = "shardctl transfer 2\n"
                    "shardctl transfer controllers --to=3",
        .flags = rows,
        .flag_count = 1,
        .positional_min = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    uint64_t group_id = 0;
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = parse_group_name(ctl, words[0], &group_id);
        if (code == CTL_DONE) {
            code = ctl_connect(ctl);
        }
        if (code == CTL_DONE) {
            code = transfer_leadership(ctl, group_id, wanted);
        }
    }
    free(words);
    return code;
}
