/* See pause_allowance.h. */
#include "shardkv/service/limits/pause_allowance.h"

#include "base/min_max.h"

enum { SHORT_COMMITS = 8 };

static struct pause_use *use_of(struct pause_allowance *allowance, struct pause_request request)
{
    if (allowance->period != request.now_ms / PAUSE_PERIOD_MS) {
        allowance->period = request.now_ms / PAUSE_PERIOD_MS;
        allowance->uses.count = 0;
    }
    for (size_t i = 0; i < allowance->uses.count; i++) {
        if (allowance->uses.items[i].account == request.account) {
            return &allowance->uses.items[i];
        }
    }
    ARRAY_PUSH(&allowance->uses, (struct pause_use){.account = request.account});
    return &allowance->uses.items[allowance->uses.count - 1];
}

uint32_t pause_allowance_grant(struct pause_allowance *allowance, struct pause_request request)
{
    uint64_t short_ms = PAUSE_SHORT_MS + SHORT_COMMITS * allowance->commit_ms;
    if (request.pause_ms <= short_ms) {
        return request.pause_ms;
    }
    struct pause_use *use = use_of(allowance, request);
    uint64_t until_ms = max_of(use->until_ms, request.now_ms + request.pause_ms);
    uint64_t used_ms = use->used_ms + until_ms - max_of(use->until_ms, request.now_ms);
    if (used_ms > PAUSE_ALLOWANCE_MS) {
        return (uint32_t)short_ms;
    }
    use->used_ms = used_ms;
    use->until_ms = until_ms;
    return request.pause_ms;
}

void pause_allowance_deinit(struct pause_allowance *allowance)
{
    ARRAY_DEINIT(&allowance->uses);
}
