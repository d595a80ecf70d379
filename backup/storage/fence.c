/* See fence.h.
 *
 * The compare-and-swap is a rename, or If-Match in a bucket. Further rules separate a runner
 * from its successor:
 *
 * - The leader appoints the next runner only after an exit or the lease's expiry, and first
 *   deletes the former one's user.
 * - Writes may still arrive late, as from a machine's page cache. The successor therefore skips
 *   file numbers, and a reader accepts repeated changes after such a jump.
 * - Each backup has its own directory. The name marks it as scheduled, so the successor removes
 *   it if it is unfinished. In a bucket, it waits a week if the manifest may be in flight.
 * - A runner's journal chains have even IDs, and those of backup --follow have odd ones. Each
 *   continues the last chain of its own kind. A restore to the newest point uses the chain that
 *   ends last. */
#include "backup/storage/fence.h"

#include "base/clock.h"
#include "base/rng.h"

#include <inttypes.h>
#include <stdio.h>

/* With the time, because clones may draw the same random numbers. */
struct fence_token fence_new_token(void)
{
    struct fence_token token;
    uint64_t bits = rng_seed_from_system() ^ clock_now_ns(clock_system());
    (void)snprintf(token.text, sizeof(token.text), "%012" PRIx64, bits & UINT64_C(0xffffffffffff));
    return token;
}

bool fence_fail_lost(struct place *place)
{
    place->absent = false;
    return place_fail(place, "another process has taken over the destination, or it was emptied");
}

bool fence_acquire(struct place *place)
{
    struct fence *fence = place->fence;
    fence->check_lease();
    fence->first = fence->token = fence_new_token();
    return place->ops->swap_token(place, NULL, fence->token.text);
}

bool fence_advance(struct place *place)
{
    struct fence *fence = place->fence;
    if (fence == NULL) {
        return true;
    }
    fence->check_lease();
    pthread_mutex_lock(&fence->mutex);
    const struct fence_token next = fence_new_token();
    bool good = place->ops->swap_token(place, fence->token.text, next.text);
    if (good) {
        fence->token = next;
    }
    pthread_mutex_unlock(&fence->mutex);
    return good;
}
