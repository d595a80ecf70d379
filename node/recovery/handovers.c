/* See handovers.h. */
#include "node/recovery/handovers.h"

#include "base/threads/thread.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"

#include <inttypes.h>

#define CALL_NS   (5 * NS_PER_S)
#define FINISH_NS (90 * NS_PER_S)

static bool is_complete(const struct msg_shard_status *shard)
{
    return shard->shard < SHARD_COUNT_MAX &&
           (shard->state == SHARD_SERVING || shard->state == SHARD_FROZEN);
}

/* gives, by shard, the newest config in which another group has all its rows; 0: none has. */
static uint64_t *other_claims(const struct survey *survey, uint64_t group_id)
{
    uint64_t *claims = mem_calloc(SHARD_COUNT_MAX, sizeof(*claims));
    for (size_t i = 1; i < survey->groups.count; i++) {
        const struct survey_group *other = &survey->groups.items[i];
        const struct msg_status_response *status =
            other->id != group_id && other->best != NULL ? other->best->status : NULL;
        for (uint32_t k = 0; status != NULL && k < status->shard_count; k++) {
            const struct msg_shard_status *shard = &status->shards[k];
            if (is_complete(shard) && shard->config_number > claims[shard->shard]) {
                claims[shard->shard] = shard->config_number;
            }
        }
    }
    return claims;
}

/* The calls name the config and the destination, so they do nothing if the shard has changed. The next
 * status shows whether they have worked. */
static void freeze_and_drop(const struct survey *survey, struct rpc_channel *leader,
                            uint64_t group_id, const struct msg_shard_status *shard)
{
    const char *const methods[] = {METHOD_SHARD_MOVE_OPEN, METHOD_SHARD_MOVE_DROP};
    const struct msg_peer_move_request message = {
        .cluster_id = cluster_id_of_name(json_text(survey->state, "cluster")),
        .shard = shard->shard,
        .config_number = shard->config_number,
        .from_group = group_id,
        .to_group = shard->peer_group,
        .rows_end = true,
        .parts = true,
        .requests = true,
        .large_txns = true,
    };
    int error = 0;
    for (size_t i = 0; i < 2 && error == 0; i++) {
        struct buf request = {0};
        struct buf reply = {0};
        msg_peer_move_request_encode(&message, &request);
        error = rpc_call_wait(leader, methods[i], &request, clock_now_ns(clock_system()) + CALL_NS,
                              &reply, NULL, 0);
        buf_deinit(&request);
        buf_deinit(&reply);
    }
}

/* Whether the group has stale shards. With `drops`, it drops those whose config it has reached. */
static bool visit(const struct survey *survey, const struct survey_group *group, bool drops)
{
    const struct survey_replica *best = group->best;
    if (best == NULL || best->status == NULL ||
        (survey_has_majority(group) && !survey_was_recovered(survey, best))) {
        return false;
    }
    uint64_t *claims = other_claims(survey, group->id);
    struct rpc_channel *leader = NULL;
    bool has_stale = false;
    /* Since an earlier command, a stale group may have taken the shard back. It then has the later
     * claim, and this group the better rows. */
    bool is_certain = !survey_has_majority(group) || !survey_has_majority(&survey->groups.items[0]);
    drops = drops && is_certain && rpc_channel_create(survey->rpc, best->address, &leader) == 0;
    for (uint32_t i = 0; i < best->status->shard_count; i++) {
        const struct msg_shard_status *shard = &best->status->shards[i];
        bool is_leaving = shard->peer_group != 0;
        uint64_t lost_in = is_leaving ? shard->config_number : best->status->config_number + 1;
        bool is_stale = is_complete(shard) && lost_in != 0 && claims[shard->shard] >= lost_in;
        has_stale |= is_stale;
        if (is_stale && is_leaving && drops) {
            freeze_and_drop(survey, leader, group->id, shard);
        }
    }
    if (drops) {
        rpc_channel_destroy(leader);
    }
    free(claims);
    return has_stale;
}

/* Returns a group with stale shards; 0: there is none. */
static uint64_t visit_all(const struct survey *survey, bool drops)
{
    uint64_t found = 0;
    for (size_t i = 1; i < survey->groups.count; i++) {
        found = visit(survey, &survey->groups.items[i], drops) ? survey->groups.items[i].id : found;
    }
    return found;
}

bool handovers_are_pending(const struct survey *survey)
{
    return visit_all(survey, false) != 0;
}

bool handovers_finish(struct survey *survey)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + FINISH_NS;
    for (;;) {
        for (size_t i = 1; i < survey->groups.count; i++) {
            struct survey_group *group = &survey->groups.items[i];
            if (group->best != NULL && (group->best = survey_await_leader(survey, group)) == NULL) {
                return false;
            }
        }
        uint64_t stale = visit_all(survey, true);
        if (stale == 0) {
            return true;
        }
        if (clock_now_ns(clock_system()) >= deadline_ns) {
            server_main_complain("group %" PRIu64
                                 " and another group both have a shard, and one copy is outdated; "
                                 "keep the applications stopped, and see 'shardctl status'",
                                 stale);
            return false;
        }
        thread_sleep_ns(200 * NS_PER_MS);
    }
}
