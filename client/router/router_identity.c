/* Which cluster and which group instances the router talks to. See router_internal.h. */
#include "client/router/router_internal.h"

#include "base/mutant.h"
#include <string.h>

static bool lists_instance(const struct config *config, const struct group *group)
{
    const struct config_group *listed = config_find_group(config, group->id);
    return listed != NULL && listed->foundation == group->instance_id;
}

static bool lists_address(const struct config *config, const char *address)
{
    for (uint32_t i = 0; i < config->group_count; i++) {
        for (uint32_t k = 0; k < config->groups[i].replica_count; k++) {
            if (strcmp(config->groups[i].replicas[k].address, address) == 0) {
                return true;
            }
        }
    }
    return false;
}

/* A group without a majority of its addresses cannot be serving any more. */
static bool is_displaced(const struct config *config, const struct group *group)
{
    uint32_t taken = 0;
    for (uint32_t i = 0; i < group->address_count; i++) {
        taken += lists_address(config, group->addresses[i]);
    }
    return taken > group->address_count / 2;
}

enum config_relation router__relation(const struct router *router, const struct config *config)
{
    bool comparable = false;
    bool displaced = false;
    for (uint32_t i = 0; i < router->groups.count; i++) {
        const struct group *group = router->groups.items[i];
        if (group->instance_id == 0) {
            continue;
        }
        if (lists_instance(config, group)) {
            return CONFIG_SAME_CLUSTER;
        }
        comparable = true;
        displaced = displaced || is_displaced(config, group);
    }
    if (!comparable || (MUTANT(foreign_config_followed) && !displaced)) {
        return CONFIG_SAME_CLUSTER;
    }
    return displaced ? CONFIG_REPLACEMENT : CONFIG_FOREIGN;
}

void router_set_cluster(struct router *router, uint64_t cluster_id)
{
    router->options.cluster_id = cluster_id;
}

struct router_identity router_identity(const struct router *router)
{
    return (struct router_identity){.instance_id = router->foundation,
                                    .replacements = router->replacements};
}

uint64_t router_group_instance(struct router *router, uint64_t group_id)
{
    const struct group *group = router__group_find(router, group_id);
    return group != NULL ? group->instance_id : 0;
}
