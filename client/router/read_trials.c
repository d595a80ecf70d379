#include "client/router/read_trials.h"

#include "base/clock.h"

#define WINDOW_NS (100 * NS_PER_MS) /* also the default period of a cgroup's CPU quota */

enum {
    LOADED_GETS_MIN = 64,     /* in a window */
    LOADED_IN_FLIGHT_MIN = 2, /* on average */
    INTERVAL_WINDOWS_MIN = 4,
    INTERVAL_DOUBLINGS_MAX = 3,
};

static double mean_latency(const struct read_window *window)
{
    return (double)window->latency_sum_ns / (double)window->get_count;
}

static double throughput(const struct read_window *window)
{
    return (double)window->get_count / (double)window->duration_ns;
}

/* Spreading costs more messages, so it must be clearly better. */
static bool spreading_pays(const struct read_window *spread, const struct read_window *leader)
{
    return mean_latency(spread) < 0.85 * mean_latency(leader) &&
           throughput(spread) > 0.95 * throughput(leader);
}

static void finish_trial(struct read_trials *trials)
{
    bool won = trials->spread ? !spreading_pays(&trials->previous, &trials->current)
                              : spreading_pays(&trials->current, &trials->previous);
    if (won && trials->last_trial_won) {
        *trials = (struct read_trials){.spread = !trials->spread};
        return;
    }
    if (!won && trials->lost_count < INTERVAL_DOUBLINGS_MAX) {
        trials->lost_count++;
    }
    trials->last_trial_won = won;
    trials->in_trial = false;
    trials->window_count = 0;
}

void read_trials_record(struct read_trials *trials, uint32_t get_count, uint64_t submitted_ns,
                        uint64_t now_ns)
{
    struct read_window *window = &trials->current;
    window->get_count += get_count;
    window->latency_sum_ns += get_count * (now_ns - submitted_ns);
    window->duration_ns = now_ns - trials->window_start_ns;
    if (window->duration_ns < WINDOW_NS) {
        return;
    }
    /* Once spreading has removed the leader's queue, few gets may be in flight. */
    bool loaded = window->get_count >= LOADED_GETS_MIN &&
                  (read_trials_spread(trials) ||
                   window->latency_sum_ns / window->duration_ns >= LOADED_IN_FLIGHT_MIN);
    if (!loaded) {
        *trials = (struct read_trials){.lost_count = trials->lost_count};
    } else if (trials->in_trial) {
        finish_trial(trials);
    } else {
        uint32_t interval = (uint32_t)INTERVAL_WINDOWS_MIN << trials->lost_count;
        trials->in_trial = ++trials->window_count >= (trials->last_trial_won ? 2 : interval);
    }
    trials->previous = *window;
    trials->current = (struct read_window){0};
    trials->window_start_ns = now_ns;
}
