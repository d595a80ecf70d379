/* See group_poll.h. A target that is still asking has the previous poll's status,
 * which is ignored. */
#include "shardctrler/status/group_poll.h"

#include "base/assert.h"

void group_poll_deinit(struct group_poll *poll)
{
    for (size_t i = 0; i < poll->targets.count; i++) {
        poller_disconnect(&poll->targets.items[i]);
    }
    ARRAY_DEINIT(&poll->targets);
    free(poll->groups);
    *poll = (struct group_poll){0};
}

static bool is_leader(const struct msg_status_response *status)
{
    return status != NULL && strcmp(status->role, "leader") == 0;
}

/* Moves the target out of `previous` if it has answered. It usually has the same index there. */
static struct poller_target take_target(struct group_poll *previous, size_t index,
                                        const char address[ADDRESS_BYTES_MAX])
{
    struct poller_target target = {0};
    for (size_t i = 0; i < previous->targets.count; i++) {
        struct poller_target *old = &previous->targets.items[(index + i) % previous->targets.count];
        if (strcmp(old->address, address) == 0) {
            if (old->status != NULL) {
                target = *old;
                *old = (struct poller_target){0};
            }
            break;
        }
    }
    memcpy(target.address, address, sizeof(target.address));
    return target;
}

static void ask_group(struct group_poll *poll, struct group_poll *previous, struct poller *poller,
                      const struct config_group *group, const struct group_poll_options *options)
{
    poll->groups[poll->group_count++].group = group;
    for (uint32_t i = 0; i < group->replica_count; i++) {
        struct poller_target target =
            take_target(previous, poll->targets.count, group->replicas[i].address);
        struct msg_status_request request = options->request;
        request.without_sizes |= options->sizes_from_leaders && !is_leader(target.status);
        target.group_id = group->id;
        target.instance_id = group->foundation;
        poller_ask(poller, &target, &request);
        ARRAY_PUSH(&poll->targets, target);
    }
}

/* Evaluates the answers that have arrived. True: no poll of the group is in flight. */
static bool collect_group(struct polled_group *polled, struct poller_target *targets)
{
    const struct config_group *group = polled->group;
    uint32_t asking = 0;
    uint32_t healthy = 0;
    uint32_t leaders = 0;
    for (uint32_t i = 0; i < group->replica_count; i++) {
        (void)poller_collect(&targets[i]);
        const struct msg_status_response *status = targets[i].status;
        asking += targets[i].call != NULL;
        /* A recovered group answers for its ancestor too, but is another instance. */
        if (targets[i].call != NULL || status == NULL ||
            (group->foundation != 0 && status->foundation != 0 &&
             status->foundation != group->foundation)) {
            continue;
        }
        polled->replicas[i] = status;
        healthy += status->attention[0] == '\0';
        leaders += is_leader(status);
        if (is_leader(status) && (polled->leader == NULL || status->term > polled->leader->term)) {
            polled->leader = status;
            polled->has_sizes = targets[i].has_sizes;
        }
    }
    polled->is_healthy = leaders == 1 && healthy == group->replica_count;
    return asking == 0;
}

void group_poll_run(struct group_poll *poll, struct poller *poller, const struct config *config,
                    const struct group_poll_options *options)
{
    struct group_poll previous = *poll;
    *poll = (struct group_poll){
        .config = config, .groups = mem_calloc(config->group_count + 1, sizeof(*poll->groups))};
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (!config->groups[i].departed) {
            ask_group(poll, &previous, poller, &config->groups[i], options);
        }
    }
    group_poll_deinit(&previous);
    size_t first = 0;
    for (size_t i = 0; i < poll->group_count; first += poll->groups[i++].group->replica_count) {
        struct polled_group *polled = &poll->groups[i];
        while (!collect_group(polled, &poll->targets.items[first]) &&
               (options->suffices == NULL || !options->suffices(config, polled)) &&
               poller_wait(poller)) {
        }
    }
    ASSERT_CMP(first, ==, poll->targets.count);
    for (size_t i = 0; i < poll->targets.count; i++) {
        if (poll->targets.items[i].call != NULL) {
            poller_disconnect(&poll->targets.items[i]);
        }
    }
}

const struct msg_status_response *polled_group_status(const struct polled_group *polled)
{
    const struct msg_status_response *status = polled->leader;
    for (uint32_t i = 0; status == NULL && i < polled->group->replica_count; i++) {
        status = polled->replicas[i];
    }
    return status;
}

static int compare_group(const void *key, const void *element)
{
    uint64_t wanted = *(const uint64_t *)key;
    uint64_t id = ((const struct polled_group *)element)->group->id;
    return (wanted > id) - (wanted < id);
}

size_t group_poll_index(const struct group_poll *poll, uint64_t group_id)
{
    const struct polled_group *found =
        bsearch(&group_id, poll->groups, poll->group_count, sizeof(*found), compare_group);
    return found != NULL ? (size_t)(found - poll->groups) : poll->group_count;
}
