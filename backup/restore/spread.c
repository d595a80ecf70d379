/* See spread.h. */
#include "backup/restore/spread.h"

#include "base/assert.h"
#include "base/bytes.h"
#include <stdlib.h>

enum { PIECES_A_SECOND = 4 }; /* under --rate, so that it is not kept in bursts */

/* ---- the plan ---- */

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint32_t common_divisor(uint32_t a, uint32_t b)
{
    while (b != 0) {
        uint32_t rest = a % b;
        a = b;
        b = rest;
    }
    return a;
}

static struct spread_plan one_by_one(const struct spread_task *task)
{
    bool equal = task->backup_shards == task->cluster_shards;
    return (struct spread_plan){.classes = task->backup_shards,
                                .at_once = equal ? SPREAD_MAX : 1,
                                .a_group = 1,
                                .by_owner = equal};
}

struct spread_plan spread_plan(const struct spread_task *task)
{
    ASSERT(task->backup_shards > 0 && task->cluster_shards > 0 && task->chain > 0);
    uint32_t classes = common_divisor(task->backup_shards, task->cluster_shards);
    uint64_t read = task->backup_shards / classes;
    uint64_t filled = task->cluster_shards / classes;
    uint64_t at_once =
        least(SPREAD_SHARDS_OPEN_MAX / read, SPREAD_FILES_OPEN_MAX / (read * task->chain));
    at_once = least(at_once, (SPREAD_MAX + filled - 1) / filled);
    if (at_once == 0 || task->bytes / task->cluster_shards < SPREAD_SHARD_BYTES_MIN) {
        return one_by_one(task);
    }
    uint64_t bytes = least(FILL_BYTES_MAX, SPREAD_GATHERED_BYTES_MAX / (at_once * filled));
    if (task->bytes_a_second != 0) {
        bytes = least(bytes, task->bytes_a_second / PIECES_A_SECOND);
    }
    if (bytes < SPREAD_PIECE_BYTES_MIN) {
        return one_by_one(task);
    }
    return (struct spread_plan){.classes = classes,
                                .at_once = (uint32_t)at_once,
                                .a_group = SPREAD_PIECES_A_GROUP,
                                .by_owner = filled == 1,
                                .piece_bytes = (size_t)bytes};
}

/* ---- whose turn it is ---- */

void spread_init(struct spread *spread, const struct spread_plan *plan, const uint64_t *owners)
{
    *spread = (struct spread){.plan = *plan, .owners = owners};
    spread->taken = mem_calloc((size_t)plan->classes + 1, sizeof(*spread->taken));
}

void spread_deinit(struct spread *spread)
{
    free(spread->taken);
    *spread = (struct spread){0};
}

static bool has_room_for(const struct spread *spread, uint32_t class)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < spread->busy_count && spread->plan.by_owner; i++) {
        count += spread->owners[spread->busy[i]] == spread->owners[class];
    }
    return count < spread->plan.a_group;
}

bool spread_take(struct spread *spread, uint32_t *class)
{
    const struct spread_plan *plan = &spread->plan;
    while (spread->first < plan->classes && spread->taken[spread->first]) {
        spread->first++;
    }
    for (uint32_t i = spread->first; i < plan->classes && spread->busy_count < plan->at_once; i++) {
        if (!spread->taken[i] && has_room_for(spread, i)) {
            spread->taken[i] = true;
            spread->busy[spread->busy_count++] = i;
            *class = i;
            return true;
        }
    }
    return false;
}

void spread_done(struct spread *spread, uint32_t class)
{
    uint32_t at = 0;
    while (at < spread->busy_count && spread->busy[at] != class) {
        at++;
    }
    ASSERT_CMP(at, <, spread->busy_count);
    spread->busy[at] = spread->busy[--spread->busy_count];
}
