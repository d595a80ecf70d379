/* Decides by measurement whether a client should spread its gets over all replicas.
 *
 * A busy leader does not imply that followers help: they may share its cores, or be far away. So a
 * client under load now and then uses the other mode for one window, called a trial, and compares
 * it with the window before. Two trials in a row must agree to change the mode. The trials also
 * keep the hot keys in the followers' caches.
 *
 * One decision covers all groups. A group that spread alone would seem faster, because its batches
 * skip the waves (router_waves.c), but their extra messages would slow the other groups down.
 *
 * A zeroed struct is ready for use, and reads from the leader. One owner. */
#ifndef CLIENT_ROUTER_READ_TRIALS_H
#define CLIENT_ROUTER_READ_TRIALS_H

#include <stdbool.h>
#include <stdint.h>

struct read_window {
    uint64_t duration_ns;
    uint64_t get_count;
    uint64_t latency_sum_ns;
};

struct read_trials {
    bool spread; /* the mode outside trials */
    bool in_trial;
    bool last_trial_won;
    uint32_t lost_count;   /* trials lost since the mode changed; each doubles the interval */
    uint32_t window_count; /* since the last trial */
    uint64_t window_start_ns;
    struct read_window current, previous;
};

/* Records `get_count` gets that were submitted at `submitted_ns` and answered now. */
void read_trials_record(struct read_trials *trials, uint32_t get_count, uint64_t submitted_ns,
                        uint64_t now_ns);

static inline bool read_trials_spread(const struct read_trials *trials)
{
    return trials->spread != trials->in_trial;
}

#endif
