/* How long moves take: those under way by what they have just copied, those that are planned by the limits. Asks
 * nobody, and has no clock. */
#ifndef CLIENT_CTL_MOVES_TIME_H
#define CLIENT_CTL_MOVES_TIME_H

#include "shardctl/cluster/moves.h"

/* Copies grow by pieces, which under a low limit are seconds apart: a rate is taken over up to so many looks. */
enum { MOVE_PACE_LOOKS = 10 };

/* Of one shard. Zeroed: nothing was seen yet. */
struct move_pace {
    uint64_t to;
    uint32_t count; /* oldest first */
    struct {
        uint64_t at_ns;
        uint64_t copied;
    } looks[MOVE_PACE_LOOKS];
};

/* `move`: NULL when the shard has none. A copy that stands, or begins anew, forgets its looks. */
void move_pace_look(struct move_pace *pace, const struct move *move, uint64_t now_ns);
/* False: it was not seen twice. */
bool move_pace_rate(const struct move_pace *pace, uint64_t *bytes_per_s);
/* False: it has come no further, or is beyond `total`, which is an estimate. */
bool move_pace_left(const struct move_pace *pace, uint64_t total, uint64_t *seconds);

/* What a group is taken to give, or to take, where no limit holds. */
enum { MOVES_ASSUMED_BYTES_PER_S = 30 * 1000 * 1000 };

struct moves_estimate {
    uint64_t seconds;
    bool limited; /* a limit holds for some of the shards */
    bool assumed; /* none holds for some */
};

/* Until the shards, of so many `bytes` each, are with the owners that `next` has. Groups copy at the same time, so it
 * is the time of the one that takes longest. */
struct moves_estimate moves_estimate(const struct config *present, const struct config *next,
                                     const uint64_t *bytes);

/* "45 s", "12 min", "3.5 h". */
const char *moves_time_text(uint64_t seconds, char out[32]);

#endif
