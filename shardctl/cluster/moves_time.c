/* See moves_time.h. */
#include "shardctl/cluster/moves_time.h"

#include <string.h>

static uint64_t seconds_for(uint64_t bytes, uint64_t bytes_per_s)
{
    return bytes / bytes_per_s + (bytes % bytes_per_s != 0);
}

/* ---- under way ---- */

void move_pace_look(struct move_pace *pace, const struct move *move, uint64_t now_ns)
{
    if (move == NULL || !move->copies) {
        pace->count = 0;
        return;
    }
    if (pace->count > 0 &&
        (pace->to != move->to || move->copied < pace->looks[pace->count - 1].copied)) {
        pace->count = 0;
    }
    if (pace->count == MOVE_PACE_LOOKS) {
        pace->count--;
        memmove(&pace->looks[0], &pace->looks[1], pace->count * sizeof(pace->looks[0]));
    }
    pace->to = move->to;
    pace->looks[pace->count].at_ns = now_ns;
    pace->looks[pace->count].copied = move->copied;
    pace->count++;
}

bool move_pace_rate(const struct move_pace *pace, uint64_t *bytes_per_s)
{
    if (pace->count < 2 || pace->looks[pace->count - 1].at_ns <= pace->looks[0].at_ns) {
        return false;
    }
    uint64_t bytes = pace->looks[pace->count - 1].copied - pace->looks[0].copied;
    uint64_t took_ns = pace->looks[pace->count - 1].at_ns - pace->looks[0].at_ns;
    *bytes_per_s = (uint64_t)((double)bytes * (double)NS_PER_S / (double)took_ns);
    return true;
}

bool move_pace_left(const struct move_pace *pace, uint64_t total, uint64_t *seconds)
{
    uint64_t rate = 0;
    if (!move_pace_rate(pace, &rate) || rate == 0 || total <= pace->looks[pace->count - 1].copied) {
        return false;
    }
    *seconds = seconds_for(total - pace->looks[pace->count - 1].copied, rate);
    return true;
}

/* ---- planned ---- */

/* Both: 0 is none. */
static uint64_t limit_from(const struct config *config, uint64_t id)
{
    const struct config_group *group = config_find_group(config, id);
    return group != NULL ? group->copy_from_bytes_per_s : 0;
}

static uint64_t limit_to(const struct config *config, uint64_t id)
{
    const struct config_group *group = config_find_group(config, id);
    uint64_t own = group != NULL ? group->copy_to_bytes_per_s : 0;
    uint64_t each =
        config->copy_bytes_per_s != CONFIG_COPY_FULL_SPEED ? config->copy_bytes_per_s : 0;
    return own != 0 && (each == 0 || own < each) ? own : each;
}

/* What one group gives, or takes. */
struct flow {
    uint64_t bytes;
    uint64_t free_bytes; /* of them, with a limit at neither end */
};

static void add_flow(struct moves_estimate *estimate, struct flow flow, uint64_t limit)
{
    uint64_t seconds = limit != 0 ? seconds_for(flow.bytes, limit)
                                  : seconds_for(flow.free_bytes, MOVES_ASSUMED_BYTES_PER_S);
    estimate->seconds = seconds > estimate->seconds ? seconds : estimate->seconds;
    estimate->limited |= flow.bytes > flow.free_bytes;
    estimate->assumed |= flow.free_bytes > 0;
}

struct moves_estimate moves_estimate(const struct config *present, const struct config *next,
                                     const uint64_t *bytes)
{
    struct moves_estimate estimate = {0};
    for (uint32_t i = 0; i < next->group_count; i++) { /* who leaves is still among them */
        uint64_t id = next->groups[i].id;
        struct flow gives = {0};
        struct flow takes = {0};
        for (uint32_t shard = 0; shard < next->shard_count; shard++) {
            uint64_t from =
                present->owners[shard] != 0 ? present->owners[shard] : next->sources[shard];
            uint64_t to = next->owners[shard];
            if (to == 0 || from == to || (from != id && to != id)) {
                continue;
            }
            struct flow *flow = from == id ? &gives : &takes;
            flow->bytes += bytes[shard];
            if (limit_from(present, from) == 0 && limit_to(present, to) == 0) {
                flow->free_bytes += bytes[shard];
            }
        }
        add_flow(&estimate, gives, limit_from(present, id));
        add_flow(&estimate, takes, limit_to(present, id));
    }
    return estimate;
}

const char *moves_time_text(uint64_t seconds, char out[32])
{
    if (seconds < 120) {
        (void)snprintf(out, 32, "%u s", (unsigned)seconds);
    } else if (seconds < 120 * 60) {
        (void)snprintf(out, 32, "%u min", (unsigned)(seconds + 30) / 60);
    } else {
        (void)snprintf(out, 32, "%.1f h", (double)seconds / 3600);
    }
    return out;
}
