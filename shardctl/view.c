/* Collecting statuses. Main starts all calls and sleeps until the last has ended; each callback
 * writes only its own replica, and the semaphore orders that before main's reading. */
#include "shardctl/view.h"

#include "base/assert.h"
#include "client/client_rpc.h"
#include "proto/methods.h"
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>

/* For the answers of a server's peers, some of which may be gone: whoever probes the server waits for
 * them. */
#define PEERS_ASK_NS NS_PER_S

struct question {
    struct view_replica *replica;
    struct rpc_channel *channel;
    sem_t *answered;
};

static void answer_came(void *context, const struct rpc_result *result)
{
    struct question *question = context;
    struct view_replica *replica = question->replica;
    replica->error = result->error;
    (void)snprintf(replica->text, sizeof(replica->text), "%.200s",
                   result->error != 0 && result->text != NULL ? client__plain_text(result->text)
                                                              : "");
    if (result->error == 0) {
        replica->status = mem_calloc(1, sizeof(*replica->status));
        replica->error = msg_status_response_decode(result->reply, replica->status);
        if (replica->error != 0) {
            free(replica->status);
            replica->status = NULL;
        } else if (replica->status->header.error != 0) {
            replica->error = replica->status->header.error;
            (void)snprintf(replica->text, sizeof(replica->text), "%s",
                           replica->status->header.message);
        } else {
            replica->id = replica->status->replica_id;
        }
    }
    (void)sem_post(question->answered);
}

void view_ask(struct ctl *ctl, uint64_t timeout_ns, unsigned what, struct view_replica *replicas,
              size_t count)
{
    struct question *questions = mem_calloc(count + 1, sizeof(*questions));
    uint64_t deadline_ns = clock_now_ns(ctl->clock) + timeout_ns;
    struct msg_status_request request = {.cluster_id = ctl->cluster_id,
                                         .with_ranges = true,
                                         .with_range_stats = (what & VIEW_RANGES) != 0,
                                         .with_map = (what & VIEW_MAP) != 0,
                                         .without_sizes = (what & VIEW_SIZES) == 0,
                                         .with_operations = (what & VIEW_OPERATIONS) != 0};
    size_t started = 0;
    sem_t answered;
    ASSERT(sem_init(&answered, 0, 0) == 0);
    for (size_t i = 0; i < count; i++) {
        struct question *question = &questions[i];
        struct buf bytes = {0};
        *question = (struct question){.replica = &replicas[i], .answered = &answered};
        msg_status_request_encode(&request, &bytes);
        int error = rpc_channel_create(ctl->rpc, replicas[i].address, &question->channel);
        if (error == 0) {
            error = rpc_call_start(question->channel, METHOD_ADMIN_STATUS, &bytes, deadline_ns,
                                   answer_came, question, NULL);
        } else {
            question->channel = NULL;
        }
        if (error == 0) { /* from here on the replica is the callback's */
            started++;
        } else {
            replicas[i].error = error;
        }
        buf_deinit(&bytes);
    }
    for (; started > 0; started--) { /* each ends by the deadline */
        while (sem_wait(&answered) != 0) {
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (questions[i].channel != NULL) {
            rpc_channel_destroy(questions[i].channel);
        }
    }
    (void)sem_destroy(&answered);
    free(questions);
}

void view_replica_deinit(struct view_replica *replica)
{
    if (replica->status != NULL) {
        msg_status_response_deinit(replica->status);
        free(replica->status);
        replica->status = NULL;
    }
}

static bool knows(const struct view *view, uint64_t group_id, const char *address)
{
    for (size_t i = 0; i < view->count; i++) {
        if (view->replicas[i].group_id == group_id &&
            strcmp(view->replicas[i].address, address) == 0) {
            return true;
        }
    }
    return false;
}

static void add(struct view *view, uint64_t group_id, uint64_t id, const char *address)
{
    if (address[0] == '\0' || knows(view, group_id, address)) {
        return;
    }
    view->replicas = mem_realloc(view->replicas, (view->count + 1) * sizeof(struct view_replica));
    struct view_replica *replica = &view->replicas[view->count++];
    *replica = (struct view_replica){.group_id = group_id, .id = id};
    (void)snprintf(replica->address, sizeof(replica->address), "%s", address);
}

static void add_controllers(struct view *view, const char *addresses)
{
    for (const char *at = addresses;;) {
        char address[ADDRESS_BYTES_MAX];
        size_t size = strcspn(at, ",");
        if (size < sizeof(address)) {
            memcpy(address, at, size);
            address[size] = '\0';
            add(view, 0, 0, address);
        }
        if (at[size] == '\0') {
            return;
        }
        at += size + 1;
    }
}

static int compare(const void *a, const void *b)
{
    const struct view_replica *left = a;
    const struct view_replica *right = b;
    if (left->group_id != right->group_id) {
        return left->group_id < right->group_id ? -1 : 1;
    }
    return left->id < right->id ? -1 : left->id > right->id;
}

/* Members that somebody named and nobody asked yet are added; true when there are any. */
static bool find_more(struct view *view)
{
    size_t before = view->count;
    for (size_t i = 0; i < before; i++) {
        const struct msg_status_response *status = view->replicas[i].status;
        for (uint32_t k = 0; status != NULL && k < status->member_count; k++) {
            add(view, view->replicas[i].group_id, status->members[k].id,
                status->members[k].address);
            status = view->replicas[i].status; /* `replicas` may have moved */
        }
    }
    return view->count > before;
}

static bool answered_before(const struct view *view, size_t at)
{
    const struct view_replica *replica = &view->replicas[at];
    for (size_t i = 0; i < at && replica->error == 0; i++) {
        const struct view_replica *other = &view->replicas[i];
        if (other->error == 0 && other->group_id == replica->group_id &&
            other->status->group_id == replica->status->group_id && other->id == replica->id) {
            return true;
        }
    }
    return false;
}

bool view_is_node(const struct view_replica *replica)
{
    return replica->error == 0 && strcmp(replica->status->role, "node") == 0;
}

/* One server may be known by two names: that by which it was given, and that of its group. A node
 * has only named the controllers. */
static void merge(struct view *view)
{
    size_t kept = 0;
    for (size_t i = 0; i < view->count; i++) {
        view->replicas[kept] = view->replicas[i];
        if (answered_before(view, kept) || view_is_node(&view->replicas[kept])) {
            view_replica_deinit(&view->replicas[kept]);
        } else {
            kept++;
        }
    }
    view->count = kept;
}

static void add_group(struct view *view, const struct config_group *group)
{
    for (uint32_t i = 0; i < group->replica_count; i++) {
        add(view, group->id, group->replicas[i].id, group->replicas[i].address);
    }
}

int view_take(struct ctl *ctl, uint64_t timeout_ns, unsigned what, struct view *out)
{
    struct config *config = NULL;
    int code = ctl_query(ctl, UINT64_MAX, &config);
    *out = (struct view){0};
    if (code == CTL_DONE) {
        view_take_with(ctl, config, timeout_ns, what, out);
    }
    return code;
}

void view_take_with(struct ctl *ctl, struct config *config, uint64_t timeout_ns, unsigned what,
                    struct view *out)
{
    *out = (struct view){.config = config};
    add_controllers(out, ctl->controller_members[0] != '\0' ? ctl->controller_members
                                                            : ctl->controllers);
    for (uint32_t i = 0; i < config->group_count; i++) {
        add_group(out, &config->groups[i]);
    }
    view_ask(ctl, timeout_ns, what, out->replicas, out->count);
    size_t asked = out->count;
    if (find_more(out)) {
        view_ask(ctl, timeout_ns, what, out->replicas + asked, out->count - asked);
    }
    merge(out);
    qsort(out->replicas, out->count, sizeof(struct view_replica), compare);
}

/* The newest config, if there are controllers that give it soon; nothing is said otherwise. */
static struct config *config_if_any(struct ctl *ctl, uint64_t timeout_ns)
{
    struct config *config = NULL;
    uint64_t before_ns = ctl->timeout_ns;
    bool quiet = ctl->quiet;
    ctl->timeout_ns = timeout_ns < before_ns ? timeout_ns : before_ns;
    ctl->quiet = true;
    if (ctl_query(ctl, UINT64_MAX, &config) != CTL_DONE) {
        config = NULL;
    }
    ctl->quiet = quiet;
    ctl->timeout_ns = before_ns;
    return config;
}

/* From the one at `asked` on, and whoever these name; how many have been asked then. */
static size_t ask_the_rest(struct ctl *ctl, uint64_t timeout_ns, size_t asked, struct view *view)
{
    while (asked < view->count) { /* ends: members are few, and each is asked once */
        size_t count = view->count;
        view_ask(ctl, timeout_ns, VIEW_PLAIN, view->replicas + asked, count - asked);
        asked = count;
        (void)find_more(view);
    }
    return asked;
}

void view_controllers(struct ctl *ctl, uint64_t timeout_ns, struct view *out)
{
    *out = (struct view){0};
    add_controllers(out, ctl->controllers);
    (void)ask_the_rest(ctl, timeout_ns, 0, out);
    merge(out);
}

void view_around(struct ctl *ctl, const char *address, uint64_t timeout_ns, struct view *out)
{
    uint64_t peers_ns = timeout_ns < PEERS_ASK_NS ? timeout_ns : PEERS_ASK_NS;
    *out = (struct view){0};
    add(out, 0, 0, address);
    view_ask(ctl, timeout_ns, VIEW_PLAIN, out->replicas, 1);
    const struct msg_status_response *status = out->replicas[0].status;
    if (status == NULL || view_is_node(&out->replicas[0])) {
        return;
    }
    uint64_t group_id = status->group_id;
    out->replicas[0].group_id = group_id;
    add(out, group_id, 0, status->leader_address);
    (void)find_more(out);
    size_t asked = ask_the_rest(ctl, peers_ns, 1, out);
    if (view_leader(out, group_id) == NULL && strcmp(ctl->controllers, address) != 0) {
        out->config = config_if_any(ctl, timeout_ns);
        const struct config_group *group =
            out->config != NULL ? config_find_group(out->config, group_id) : NULL;
        if (group_id == 0) {
            add_controllers(out, ctl->controllers);
        } else if (group != NULL) {
            add_group(out, group);
        }
        (void)ask_the_rest(ctl, peers_ns, asked, out);
    }
    merge(out);
}

void view_deinit(struct view *view)
{
    for (size_t i = 0; i < view->count; i++) {
        view_replica_deinit(&view->replicas[i]);
    }
    free(view->replicas);
    config_free(view->config);
    *view = (struct view){0};
}

uint64_t view_instance(const struct view *view, uint64_t group_id)
{
    if (view->config == NULL) {
        return 0;
    }
    const struct config_group *group = config_find_group(view->config, group_id);
    return group_id == 0 ? view->config->foundation : group != NULL ? group->foundation : 0;
}

/* `instance_id` 0: of any instance. */
static const struct view_replica *find_leader(const struct view *view, uint64_t group_id,
                                              uint64_t instance_id)
{
    const struct view_replica *leader = NULL;
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        if (replica->group_id == group_id && replica->error == 0 &&
            (instance_id == 0 || replica->status->foundation == instance_id) &&
            strcmp(replica->status->role, "leader") == 0 &&
            (leader == NULL || replica->status->term > leader->status->term)) {
            leader = replica; /* a former one that was cut off has the lower term */
        }
    }
    return leader;
}

/* Another instance may be a foreign group at a replica's address. It may also be the group after
 * `recover`, before the config lists it. */
const struct view_replica *view_leader(const struct view *view, uint64_t group_id)
{
    const struct view_replica *leader = find_leader(view, group_id, view_instance(view, group_id));
    return leader != NULL ? leader : find_leader(view, group_id, 0);
}

bool view_shard_is_settled(const struct config *config, uint64_t group_id,
                           const struct msg_shard_status *shard)
{
    bool owner = shard->shard < config->shard_count && config->owners[shard->shard] == group_id;
    switch (shard->state) {
    case SHARD_ABSENT:
        return !owner;
    case SHARD_SERVING:
        return owner && (shard->delays & MSG_DELAY_SUSPECT) == 0;
    case SHARD_FROZEN:
        /* Kept for whoever comes: when nobody owns it there is nothing to wait for. */
        return shard->shard < config->shard_count && config->owners[shard->shard] == 0;
    case SHARD_PULLING:
    case SHARD_DROPPING:
        return false;
    }
    return false;
}

/* A group that has left is listed as long as the config names it as a source, which says nothing of
 * whether its shards were fetched: their owners know that. Only what nobody owns is with it alone. */
bool view_may_be_gone(const struct config *config, const struct config_group *group)
{
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        if (config->owners[shard] == 0 && config->sources[shard] == group->id) {
            return false;
        }
    }
    return group->departed;
}

bool view_is_member(const struct view *view, const struct view_replica *replica)
{
    const struct view_replica *leader = view_leader(view, replica->group_id);
    if (leader == NULL) {
        return true; /* nobody to ask */
    }
    for (uint32_t i = 0; i < leader->status->member_count; i++) {
        const struct msg_member *member = &leader->status->members[i];
        /* Who answers says who he is; the addresses may be two names of one place. */
        if (replica->error == 0 ? member->id == replica->id
                                : strcmp(member->address, replica->address) == 0) {
            return true;
        }
    }
    return false;
}

bool view_any_controller_answers(const struct view *view)
{
    for (size_t i = 0; i < view->count; i++) {
        if (view->replicas[i].error == 0 && view->replicas[i].status->group_id == 0) {
            return true;
        }
    }
    return false;
}

struct view_size view_size(const struct view *view)
{
    const struct config *config = view->config;
    struct view_size size = {0};
    for (uint32_t i = 0; i < config->group_count; i++) {
        size.group_count += !view_may_be_gone(config, &config->groups[i]);
    }
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        const struct config_group *group = config_find_group(config, replica->group_id);
        bool has_left = group != NULL && view_may_be_gone(config, group);
        size.server_count += !has_left && view_is_member(view, replica);
    }
    return size;
}

/* Marks the shards that are not where the config has them. */
static void look_at_group(const struct config *config, const struct config_group *group,
                          const struct msg_status_response *status, bool *moving,
                          struct settling *settling)
{
    bool *served = mem_calloc(config->shard_count, sizeof(*served));
    for (uint32_t i = 0; i < status->shard_count; i++) {
        const struct msg_shard_status *shard = &status->shards[i];
        /* A copy that precedes the change of ownership is reported as absent. */
        bool copied = shard->state == SHARD_PULLING || shard->state == SHARD_ABSENT;
        settling->moved_bytes += copied ? shard->moved_bytes : 0;
        settling->deleting += shard->state == SHARD_DROPPING;
        if (shard->shard < config->shard_count) {
            bool settled = view_shard_is_settled(config, group->id, shard);
            served[shard->shard] = settled && shard->state == SHARD_SERVING;
            moving[shard->shard] = moving[shard->shard] || !settled;
        }
    }
    for (uint32_t i = 0; i < config->shard_count; i++) {
        moving[i] = moving[i] || (config->owners[i] == group->id && !served[i]);
    }
    for (uint32_t i = 0; i < config->job_count; i++) {
        moving[config->jobs[i].shard] = true;
    }
    free(served);
}

struct settling view_settling(const struct view *view)
{
    return view_settling_towards(view, &(struct settling_goal){0});
}

struct settling view_settling_towards(const struct view *view, struct settling_goal *goal)
{
    struct settling settling = {0};
    const struct config *config = view->config;
    if (goal->shard_count == 0 || config->map->prefix_count == 0 ||
        (goal->has_caught_up && !goal->is_final)) {
        goal->config_number = config->number;
    }
    goal->shard_count = goal->shard_count != 0 ? goal->shard_count : config->shard_count;
    bool *moving = mem_calloc(config->shard_count, sizeof(*moving));
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        const struct view_replica *leader = view_leader(view, group->id);
        if (leader != NULL) {
            /* A group that has handed over everything may have lost access to the controllers. */
            bool is_gone = view_may_be_gone(config, group) && leader->status->shard_count == 0;
            settling.groups_behind +=
                !is_gone && leader->status->config_number < goal->config_number;
            look_at_group(config, group, leader->status, moving, &settling);
        } else {
            settling.groups_silent += view_may_be_gone(config, group) ? 0 : 1;
        }
    }
    goal->has_caught_up |= settling.groups_behind == 0 && settling.groups_silent == 0;
    for (uint32_t i = 0; i < config->shard_count && i < goal->shard_count; i++) {
        goal->is_settled[i] |= shard_map_is_range(config->map, i) && !moving[i] &&
                               goal->has_caught_up && settling.groups_silent == 0;
        settling.shards_moving += moving[i] && !goal->is_settled[i];
    }
    goal->is_final = settling.shards_moving == 0;
    free(moving);
    return settling;
}
