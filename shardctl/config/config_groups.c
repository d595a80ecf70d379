/* See config_groups.h. */
#include "shardctl/config/config_groups.h"

#include <stdlib.h>
#include <string.h>

static void add(struct view *view, const char *address)
{
    for (size_t i = 0; i < view->count; i++) {
        if (strcmp(view->replicas[i].address, address) == 0) {
            return;
        }
    }
    view->replicas = mem_realloc(view->replicas, (view->count + 1) * sizeof(*view->replicas));
    view->replicas[view->count] = (struct view_replica){0};
    (void)snprintf(view->replicas[view->count].address, sizeof(view->replicas[0].address), "%s",
                   address);
    view->count++;
}

static int add_given(const struct ctl *ctl, struct view *view, const char *addresses)
{
    for (const char *at = addresses; at != NULL && at[0] != '\0';) {
        char address[ADDRESS_BYTES_MAX];
        size_t size = strcspn(at, ",");
        (void)snprintf(address, sizeof(address), "%.*s", (int)(size < sizeof(address) ? size : 0),
                       at);
        if (parse_address(address) != 0) {
            return ctl_usage(ctl, "'%s' in --from is not HOST:PORT%s", address,
                             address_hint(address));
        }
        add(view, address);
        at += at[size] == ',' ? size + 1 : size;
    }
    return CTL_DONE;
}

/* Asks those from `from` on; who answers tells its group. */
static int ask(struct ctl *ctl, struct view *view, size_t from)
{
    uint64_t each_ns = ctl->timeout_ns < 2 * NS_PER_S ? ctl->timeout_ns : 2 * NS_PER_S;
    view_ask(ctl, each_ns, VIEW_MAP, view->replicas + from, view->count - from);
    for (size_t i = from; i < view->count; i++) {
        struct view_replica *replica = &view->replicas[i];
        if (replica->error == ERR_WRONG_CLUSTER) {
            return ctl_fail(ctl, CTL_NOT_DONE, "%s belongs to another cluster", replica->address);
        }
        if (replica->error == ERR_DENIED) { /* else its shards and its rules would look lost */
            return ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", replica->address, replica->text);
        }
        replica->group_id = replica->error == 0 ? replica->status->group_id : 0;
        if (replica->error == 0 && replica->group_id == 0) {
            return ctl_usage(ctl, "%s is a controller; --from requires replicas of shard groups",
                             replica->address);
        }
    }
    return CTL_DONE;
}

static void add_members(struct view *view)
{
    size_t count = view->count;
    for (size_t i = 0; i < count; i++) {
        const struct msg_status_response *status = view->replicas[i].status;
        for (uint32_t k = 0; status != NULL && k < status->member_count; k++) {
            if (status->members[k].address[0] != '\0') {
                add(view, status->members[k].address); /* `replicas` may move; statuses do not */
            }
        }
    }
}

static bool is_counted(const struct config_groups *groups, uint64_t id)
{
    for (size_t i = 0; i < groups->group_count; i++) {
        if (groups->groups[i].group.id == id) {
            return true;
        }
    }
    return false;
}

static void add_group(struct config_groups *groups, const struct msg_status_response *leader)
{
    groups->groups =
        mem_realloc(groups->groups, (groups->group_count + 1) * sizeof(*groups->groups));
    groups->groups[groups->group_count++] = config_plan_group(leader);
}

static int by_id(const void *a, const void *b)
{
    uint64_t x = ((const struct plan_group *)a)->group.id;
    uint64_t y = ((const struct plan_group *)b)->group.id;
    return x < y ? -1 : x > y;
}

static void find_leaders(struct config_groups *groups)
{
    for (size_t i = 0; i < groups->view.count; i++) {
        uint64_t id = groups->view.replicas[i].group_id;
        const struct view_replica *leader = id != 0 ? view_leader(&groups->view, id) : NULL;
        if (leader != NULL && !is_counted(groups, id)) {
            add_group(groups, leader->status);
        }
        groups->leaderless += id != 0 && leader == NULL;
    }
    if (groups->group_count > 0) {
        qsort(groups->groups, groups->group_count, sizeof(*groups->groups), by_id);
    }
}

static void add_listed(struct view *view, const struct config *listed)
{
    for (uint32_t i = 0; listed != NULL && i < listed->group_count; i++) {
        for (uint32_t k = 0; k < listed->groups[i].replica_count; k++) {
            add(view, listed->groups[i].replicas[k].address);
        }
    }
}

int config_groups_ask(struct ctl *ctl, const char *addresses, const struct config *saved,
                      const struct config *present, struct config_groups *out)
{
    *out = (struct config_groups){0};
    int code = add_given(ctl, &out->view, addresses);
    add_listed(&out->view, saved);
    add_listed(&out->view, present);
    size_t asked = out->view.count;
    if (code == CTL_DONE) {
        code = ask(ctl, &out->view, 0);
    }
    if (code == CTL_DONE) {
        add_members(&out->view);
        code = ask(ctl, &out->view, asked);
    }
    if (code == CTL_DONE) {
        find_leaders(out);
    }
    return code;
}

void config_groups_deinit(struct config_groups *groups)
{
    view_deinit(&groups->view);
    free(groups->groups);
    *groups = (struct config_groups){0};
}
