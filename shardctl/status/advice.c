/* See advice.h. */
#include "shardctl/status/advice.h"

#include "base/containers/array.h"

static bool lacks_leader(const struct view *view)
{
    for (uint32_t i = 0; i < view->config->group_count; i++) {
        const struct config_group *group = &view->config->groups[i];
        if (!group->departed && view_leader(view, group->id) == NULL) {
            return true;
        }
    }
    return false;
}

bool advice_reaches_node(struct ctl *ctl)
{
    ARRAY(struct view_replica) given = {0};
    for (const char *at = ctl->controllers; *at != '\0'; at += *at == ',') {
        struct view_replica server = {0};
        size_t size = strcspn(at, ",");
        (void)snprintf(server.address, sizeof(server.address), "%.*s", (int)size, at);
        ARRAY_PUSH(&given, server);
        at += size;
    }
    bool is_found = false;
    uint64_t timeout_ns = ctl->timeout_ns / 4 < NS_PER_S ? ctl->timeout_ns / 4 : NS_PER_S;
    view_ask(ctl, timeout_ns, VIEW_PLAIN, given.items, given.count);
    for (size_t i = 0; i < given.count; i++) {
        is_found |= view_is_node(&given.items[i]);
        view_replica_deinit(&given.items[i]);
    }
    ARRAY_DEINIT(&given);
    return is_found;
}

void advice_print(struct ctl *ctl, const struct view *view)
{
    if (ctl->rpc != NULL && (view == NULL || view->config == NULL || lacks_leader(view)) &&
        advice_reaches_node(ctl)) {
        (void)fflush(stdout);
        fprintf(stderr, "note: start the nodes that are down; if they are lost, run 'shardkv node "
                        "recover' on a surviving node\n");
    }
}
