/* See join_check.h. */
#include "shardctl/cluster/join_check.h"

#include "shardctl/view.h"

static int judge(const struct ctl *ctl, struct config_group *group,
                 const struct view_replica *replica)
{
    uint64_t foundation = replica->error == 0 ? replica->status->foundation : 0;
    if (foundation != 0 && group->foundation != 0 && foundation != group->foundation) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "group %llu: %s belongs to a different group instance than the replicas "
                        "listed before it (instance IDs %016llx and %016llx); check the addresses",
                        (unsigned long long)group->id, replica->address,
                        (unsigned long long)foundation, (unsigned long long)group->foundation);
    }
    group->foundation = foundation != 0 ? foundation : group->foundation;
    if (replica->error == 0 && replica->status->level > group->level) {
        group->level = replica->status->level;
    }
    return CTL_DONE;
}

/* Joined to controllers without a config it would be given shards as if they were new. */
static int check_past(struct ctl *ctl, const struct config_group *group, uint64_t had_config)
{
    struct config *config = NULL;
    int code = had_config == 0 ? CTL_DONE : ctl_query(ctl, UINT64_MAX, &config);
    if (code == CTL_DONE && config != NULL && config->number == 0) {
        code = ctl_fail(ctl, CTL_NOT_DONE,
                        "group %llu has held shards since config %llu, but the controllers have no "
                        "config: they lost their data, or the group joined other controllers. Run "
                        "'shardctl config restore' or 'shardctl config rebuild', or use --force to "
                        "start without the old configs",
                        (unsigned long long)group->id, (unsigned long long)had_config);
    }
    config_free(config);
    return code;
}

int join_check(struct ctl *ctl, struct config_group *group, bool force)
{
    struct view_replica replicas[GROUP_REPLICAS_MAX] = {0};
    uint64_t had_config = 0;
    bool answers = false;
    int code = CTL_DONE;
    for (uint32_t i = 0; i < group->replica_count; i++) {
        (void)snprintf(replicas[i].address, sizeof(replicas[i].address), "%s",
                       group->replicas[i].address);
    }
    view_ask(ctl, ctl->timeout_ns < NS_PER_S ? ctl->timeout_ns : NS_PER_S, VIEW_PLAIN, replicas,
             group->replica_count);
    for (uint32_t i = 0; i < group->replica_count; i++) {
        answers = answers || replicas[i].error == 0;
        code = code == CTL_DONE ? judge(ctl, group, &replicas[i]) : code;
        if (replicas[i].error == 0 && replicas[i].status->shard_count > 0 &&
            replicas[i].status->config_number > had_config) {
            had_config = replicas[i].status->config_number;
        }
        view_replica_deinit(&replicas[i]);
    }
    if (!answers) { /* it will be of this version, or its jobs wait until somebody looks */
        group->level = CONFIG_GROUP_LEVEL_JOBS;
    }
    return code == CTL_DONE && !force ? check_past(ctl, group, had_config) : code;
}
