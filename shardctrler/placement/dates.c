/* Keeps wrong clocks from spoiling credentials. base/node/link.h says how nodes use the result. */
#include "shardctrler/placement/placement_internal.h"

enum { TOKEN_SKEW_MS = 3600 * 1000 };

static bool are_all_certified(const struct placement *placement, uint64_t now_ms)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    size_t count = 0;
    for (size_t i = 0; i < placement->heartbeats.count; i++) {
        const struct heartbeat *last = &placement->heartbeats.items[i];
        count += now_ns - last->heard_ns < PLAN_SILENT_MS * NS_PER_MS &&
                 last->certified_until_ms > now_ms;
    }
    return count >= placement->topology.nodes.count;
}

void placement__add_time(const struct placement *placement, json_t *reply)
{
    /* A new leader has not heard enough clocks to outvote a wrong one. */
    if (clock_now_ns(clock_system()) - placement->leading_since_ns >= PLAN_SILENT_MS * NS_PER_MS) {
        uint64_t now_ms = placement__wall_ms();
        (void)json_object_set_new(reply, "cluster_time_ms", json_integer((json_int_t)now_ms));
        (void)json_object_set_new(reply, "all_certified",
                                  json_boolean(are_all_certified(placement, now_ms)));
    }
}

int placement__redate_ca(struct placement *placement, const struct request *request)
{
    struct topology *topology = &placement->topology;
    if (json_object_get(request->body, "public_key") == NULL) {
        return 0;
    }
    const struct issuer issuer = {buf_view(&topology->ca_certificate), buf_view(&topology->ca_key)};
    const struct issuer_summary ca = issuer_summarize(issuer.certificate);
    uint64_t now_ms = placement__wall_ms();
    struct buf redated = {0};
    if ((ca.starts_ms <= now_ms && now_ms < ca.expires_ms) ||
        issuer_redate_ca(&issuer, now_ms, &redated) != 0) {
        return 0;
    }
    buf_deinit(&topology->ca_certificate);
    topology->ca_certificate = redated;
    return placement__commit(placement);
}

bool placement__token_has_expired(const struct topology_token *token)
{
    uint64_t now_ms = placement__wall_ms();
    return token->expires_ms <= now_ms || token->created_ms > now_ms + TOKEN_SKEW_MS;
}
