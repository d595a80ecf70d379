#include "gateway/etcd/server/roster.h"

#include "base/min_max.h"

#include <stdlib.h>

enum {
    DOWN_MS = 60 * 1000,
    /* Gateways that start within this time are peers. A rolling update may also start a successor this
     * long before it stops the predecessor. */
    OVERLAP_MS = 60 * 1000,
    DOWN_ALLOWED_MIN = 2, /* the sole survivor of three lists the others */
};

static int by_silence(const void *left, const void *right)
{
    const struct roster_member *a = left, *b = right;
    return (a->silent_ms > b->silent_ms) - (a->silent_ms < b->silent_ms);
}

/* The oldest candidate, because a younger one may be needed for a gateway that stopped later. */
static struct roster_member *find_successor(struct roster_member *members, size_t count,
                                            const struct roster_member *down)
{
    struct roster_member *found = NULL;
    for (struct roster_member *at = members; at < members + count; at++) {
        if (!at->is_successor && at->age_ms + OVERLAP_MS < down->age_ms &&
            at->age_ms < down->silent_ms + OVERLAP_MS &&
            (found == NULL || at->age_ms > found->age_ms)) {
            found = at;
        }
    }
    return found;
}

void roster_select(struct roster_member *members, size_t count)
{
    if (count > 0) {
        qsort(members, count, sizeof(*members), by_silence);
    }
    size_t up_count = 0;
    for (size_t i = 0; i < count; i++) {
        members[i].is_successor = false;
        members[i].is_listed = true;
        up_count += members[i].silent_ms < DOWN_MS;
    }
    for (size_t i = count; i > up_count; i--) {
        struct roster_member *successor = find_successor(members, count, &members[i - 1]);
        if (successor != NULL) {
            successor->is_successor = true;
            members[i - 1].is_listed = false;
        }
    }
    uint64_t down_allowed = max_of(up_count, DOWN_ALLOWED_MIN);
    for (size_t i = up_count; i < count; i++) {
        members[i].is_listed &= down_allowed > 0;
        down_allowed -= members[i].is_listed;
    }
}
