/* Keeps wrong clocks from spoiling credentials. base/node/link.h says how nodes use the result. */
#include "shardctrler/placement/authority.h"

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

/* A new leader may not have heard enough clocks to outvote a wrong one. */
static bool is_new_leader(const struct placement *placement)
{
    return clock_now_ns(clock_system()) - placement->leading_since_ns < PLAN_SILENT_MS * NS_PER_MS;
}

int placement__check_time(struct placement *placement)
{
    if (is_new_leader(placement) && placement->heartbeats.count < placement->topology.nodes.count) {
        return ERR_BUSY;
    }
    placement__compare_clocks(placement);
    return 0;
}

void placement__add_time(const struct placement *placement, json_t *reply)
{
    if (!is_new_leader(placement)) {
        uint64_t now_ms = placement__wall_ms();
        (void)json_object_set_new(reply, "cluster_time_ms", json_integer((json_int_t)now_ms));
        (void)json_object_set_new(reply, "all_certified",
                                  json_boolean(are_all_certified(placement, now_ms)));
    }
}

static bool redate(struct issuer issuer, struct buf *out)
{
    const struct issuer_summary ca = issuer_summarize(issuer.certificate);
    uint64_t now_ms = placement__wall_ms();
    return (now_ms < ca.starts_ms || ca.expires_ms <= now_ms) &&
           issuer_redate_ca(&issuer, now_ms, out) == 0;
}

int placement__redate_ca(struct placement *placement, const struct request *request)
{
    const struct authority *authority = authority_of(placement);
    /* An imported CA may have wrong dates while no node needs a renewal. */
    if ((json_object_get(request->body, "public_key") == NULL &&
         !authority_is_in(authority, "trust")) ||
        placement__check_time(placement) != 0) {
        return 0;
    }
    struct buf redated = {0};
    const struct issuer next = {bytes_of_string(json_text(authority->section, "other")),
                                bytes_of_string(json_text(authority->section, "other_key"))};
    int error = 0;
    if (next.key.size > 0 && redate(next, &redated)) {
        (void)json_object_set_new(authority->section, "other", json_of_buf(&redated));
        buf_deinit(&redated);
        error = authority_commit(placement);
    }
    if (error == 0 && redate(authority_signer(placement, false), &redated)) {
        buf_deinit(&placement->topology.ca_certificate);
        placement->topology.ca_certificate = redated;
        error = placement__commit(placement);
    }
    return error;
}

bool placement__token_has_expired(const struct topology_token *token)
{
    uint64_t now_ms = placement__wall_ms();
    return token->expires_ms <= now_ms || token->created_ms > now_ms + TOKEN_SKEW_MS;
}
