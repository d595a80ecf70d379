/* Migrations to a destination that cannot read everything that a shard may contain. That is a group of
 * 0.4.0 whose cluster version is still below 0.4, or any group for a moment before it has enabled TTLs.
 * The source keeps serving a shard that the destination cannot read. Any thread. */
#include "shardkv/move/move_service_internal.h"

#include "base/log.h"

#include <inttypes.h>

bool move__is_old_destination(const struct msg_peer_move_request *request)
{
    return !request->rows_end || !request->parts || !request->requests || !request->large_txns;
}

/* The shard may gain contents before the command is applied, and the command is then refused. */
enum kv_command_kind move__old_hand_over_kind(const struct kv_live_state *state)
{
    return state->large_txns ? KV_COMMAND_HAND_OVER_LARGE
           : state->requests ? KV_COMMAND_HAND_OVER_REQUESTS
           : state->parts    ? KV_COMMAND_HAND_OVER_PARTS
           : state->rows_end ? KV_COMMAND_HAND_OVER_ENDS
                             : KV_COMMAND_HAND_OVER;
}

/* NULL: the destination can read the whole shard. */
static const char *unreadable_contents(const struct msg_peer_move_request *request,
                                       const struct kv_live_state *state)
{
    return state->rows_end && !request->rows_end       ? "keys with a TTL"
           : state->parts && !request->parts           ? "cross-shard transactions"
           : state->large_txns && !request->large_txns ? "large transactions"
           : state->requests && !request->requests     ? "request IDs"
                                                       : NULL;
}

bool move__cannot_read(struct move_call *call, const struct kv_live_state *state)
{
    const struct msg_peer_move_request *request = &call->request;
    const char *contents = unreadable_contents(request, state);
    move__set_delay(call, MSG_DELAY_UPGRADE, contents != NULL);
    if (contents == NULL) {
        return false;
    }
    log_event(LOG_WARN, "move.waits_for_upgrade",
              "shard=%u config=%" PRIu64 " to=%" PRIu64
              " text=\"the shard has %s, which that group cannot read yet: upgrade its servers\"",
              (unsigned)request->shard, request->config_number, request->to_group, contents);
    move__finish(call, ERR_BUSY, NULL);
    return true;
}
