/* Finds the successor of a leader that has gone silent, as a frozen machine does.
 *
 * A batch may be merely slow, so it is not sent again before ROUTER_PATIENCE_MIN_NS. Its group elects
 * a new leader sooner than that. So after a shorter silence, the router sends **checks**, which are
 * batches without commands, to one other replica, and follows that replica's hints. It gives up on the
 * silent leader only when another replica says that it leads. A leader that is only slow therefore
 * costs each client one more connection, and no repeated command. */
#include "client/router/router_internal.h"

#include <stdio.h>
#include <string.h>

#define CHECK_INTERVAL_NS (25 * NS_PER_MS)

/* Since when the leader owes an answer and has given none; 0: it owes none. */
static uint64_t silent_since_ns(const struct group *group)
{
    uint64_t since_ns = 0;
    const struct batch *batch = group->leader != nullptr ? group->leader->batches : nullptr;
    for (; batch != nullptr; batch = batch->next) { /* the oldest is last */
        if (batch->group == group && batch->leader_epoch == group->leader_epoch) {
            since_ns = batch->sent_ns > group->heard_ns ? batch->sent_ns : group->heard_ns;
        }
    }
    return since_ns;
}

static bool is_silent(const struct router *router, const struct group *group, uint64_t now_ns)
{
    uint64_t since_ns = silent_since_ns(group);
    return since_ns != 0 && now_ns >= since_ns + router->options.silence_ns;
}

void router__silence_watch(struct router *router, struct group *group, uint64_t now_ns)
{
    if (group->silence_timer.place == 0 && router->options.silence_ns != 0) {
        timers_set(&router->timers, &group->silence_timer, now_ns + router->options.silence_ns);
    }
}

void router__silence_timer(struct router *router, struct group *group, uint64_t now_ns)
{
    uint64_t since_ns = silent_since_ns(group);
    if (since_ns == 0) {
        timers_clear(&router->timers, &group->silence_timer);
    } else if (!is_silent(router, group, now_ns)) {
        timers_set(&router->timers, &group->silence_timer, since_ns + router->options.silence_ns);
    } else {
        timers_set(&router->timers, &group->silence_timer, now_ns + CHECK_INTERVAL_NS);
        group->wants_check = true;
        router__group_ready(router, group);
    }
}

const char *router__silence_take_check(struct router *router, struct group *group, uint64_t now_ns)
{
    bool is_due = group->wants_check && !group->is_checking && is_silent(router, group, now_ns);
    group->wants_check = false;
    if (!is_due) {
        return nullptr;
    }
    char *address = group->check_address;
    for (uint32_t i = 0; i < group->address_count; i++) {
        if (address[0] == '\0' || strcmp(address, group->leader->address) == 0) {
            memcpy(address, group->addresses[group->check_turn++ % group->address_count],
                   ADDRESS_BYTES_MAX);
        }
    }
    return address[0] != '\0' && strcmp(address, group->leader->address) != 0 ? address : nullptr;
}

void router__silence_check_ended(struct group *group)
{
    group->is_checking = false;
    group->check_address[0] = '\0'; /* unless it has answered, another replica is next */
}

void router__silence_answered(struct router *router, const struct batch *check, int error,
                              const char *hint, uint64_t now_ns)
{
    struct group *group = check->group;
    if (!is_silent(router, group, now_ns) || check->endpoint == group->leader) {
        return;
    }
    if (error == ERR_SHARD_RANGE) { /* a leader's answer to a batch without commands */
        struct endpoint *silent = group->leader;
        router__group_follow(router, group, check->endpoint->address);
        router__give_up_connection(router, silent, now_ns); /* its batches keep it alive */
    } else if (error == ERR_NOT_LEADER) {
        bool has_news = hint[0] != '\0' && strcmp(hint, group->leader->address) != 0 &&
                        strcmp(hint, check->endpoint->address) != 0;
        (void)snprintf(group->check_address, sizeof(group->check_address), "%s",
                       has_news ? hint : check->endpoint->address);
    }
}
