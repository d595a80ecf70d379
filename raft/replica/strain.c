/* See strain.h. */
#include "raft/replica/strain.h"

enum {
    /* How fast 'usual' follows: much slower upwards, or a copy that lasts would become what is usual. */
    FALLS_BY = 32,
    RISES_BY = 512,
    COMMANDS_MIN = 3, /* fewer in a span may be the group's own */
};
#define MORE_THAN_USUAL_NS (NS_PER_MS / 2) /* or the least thing counts on a fast disk */

static uint64_t follow(uint64_t usual_ns, uint64_t mean_ns)
{
    return mean_ns < usual_ns ? usual_ns - (usual_ns - mean_ns) / FALLS_BY
                              : usual_ns + (mean_ns - usual_ns) / RISES_BY;
}

bool strain_look(struct strain *strain, struct node_waits waits, uint64_t now_ns)
{
    bool rested = strain->looked_ns == 0 || now_ns >= strain->looked_ns + STRAIN_REST_NS;
    if (!rested && now_ns < strain->looked_ns + STRAIN_SPAN_NS) {
        return strain->strained;
    }
    uint64_t count = waits.count - strain->seen.count;
    uint64_t mean_ns = count != 0 ? (waits.total_ns - strain->seen.total_ns) / count : 0;
    strain->looked_ns = now_ns;
    strain->seen = waits;
    strain->strained = false;
    strain->slowed = false;
    if (count < COMMANDS_MIN) {
        return false;
    }
    if (rested || strain->usual_ns == 0) {
        strain->usual_ns = mean_ns;
    } else {
        uint64_t more_ns = strain->usual_ns / 2 + MORE_THAN_USUAL_NS;
        strain->strained = mean_ns > strain->usual_ns + more_ns;
        strain->slowed = mean_ns > strain->usual_ns + more_ns / 2;
        strain->usual_ns = follow(strain->usual_ns, mean_ns);
    }
    return strain->strained;
}
