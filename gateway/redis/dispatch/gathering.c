/* See gathering.h. */
#include "gateway/redis/dispatch/gathering.h"

#include "base/min_max.h"

enum { WAIT_DIVISOR = 4 };

void gathering_init(struct gathering *gathering, bool is_bulk)
{
    *gathering = (struct gathering){.is_bulk = is_bulk};
    TAILQ_INIT(&gathering->running);
}

static bool is_young(const struct gathered_turn *turn, uint64_t now_ns)
{
    return turn != NULL && now_ns - turn->started_ns < GATHERING_BULK_WAIT_NS_MAX;
}

static bool is_committing(const struct gathering *gathering, uint64_t now_ns)
{
    return gathering->is_bulk && is_young(TAILQ_LAST(&gathering->running, gathered_turns), now_ns);
}

/* Once a commit has stalled, a turn no longer waits for groups that it does not need. */
static bool must_bypass(const struct gathering *gathering, uint64_t groups, uint64_t now_ns)
{
    return !is_young(TAILQ_FIRST(&gathering->running), now_ns) &&
           (TAILQ_LAST(&gathering->running, gathered_turns)->groups & ~groups) != 0;
}

static void release_by(struct gathering *gathering, uint64_t time_ns)
{
    if (gathering->release_ns == 0 || time_ns < gathering->release_ns) {
        gathering->release_ns = time_ns;
    }
}

static uint64_t wait_ns(const struct gathering *gathering)
{
    uint64_t limit_ns = gathering->is_bulk ? GATHERING_BULK_WAIT_NS_MAX : GATHERING_WAIT_NS_MAX;
    return gathering->expected_count > 0 ? min_of(gathering->round_ns / WAIT_DIVISOR, limit_ns) : 0;
}

static void forget_slow_clients(struct gathering *gathering, uint64_t now_ns)
{
    if (now_ns - gathering->ended_ns > gathering->round_ns) {
        gathering->expected_count = 0;
    }
}

bool gathering_arrive(struct gathering *gathering, uint64_t groups, uint64_t now_ns)
{
    forget_slow_clients(gathering, now_ns);
    gathering->expected_count -= gathering->expected_count > 0;
    bool holds_others = gathering->release_ns != 0;
    if (is_committing(gathering, now_ns) && gathering->running_count >= GATHERING_OTHERS_MIN) {
        if (must_bypass(gathering, groups, now_ns)) {
            return false;
        }
        release_by(gathering, now_ns + GATHERING_BULK_WAIT_NS_MAX);
    } else if (holds_others || gathering->expected_count >= GATHERING_OTHERS_MIN) {
        release_by(gathering, now_ns + wait_ns(gathering));
    }
    return gathering->release_ns != 0;
}

void gathering_release(struct gathering *gathering)
{
    gathering->release_ns = 0;
    gathering->expected_count = 0;
}

void gathering_begin(struct gathering *gathering, struct gathered_turn *turn)
{
    TAILQ_INSERT_TAIL(&gathering->running, turn, link);
    gathering->running_count++;
}

void gathering_end(struct gathering *gathering, struct gathered_turn *turn, uint64_t now_ns)
{
    TAILQ_REMOVE(&gathering->running, turn, link);
    gathering->running_count--;
    forget_slow_clients(gathering, now_ns);
    uint64_t duration_ns = now_ns - turn->started_ns;
    if (gathering->expected_count++ == 0 || duration_ns < gathering->round_ns) {
        gathering->round_ns = duration_ns;
    }
    gathering->ended_ns = now_ns;
    if (gathering->release_ns != 0 && !is_committing(gathering, now_ns)) {
        release_by(gathering, now_ns + wait_ns(gathering));
    }
}
