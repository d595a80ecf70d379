/* See spread.h. */
#include "client/ctl/backup/spread.h"

#include "base/assert.h"
#include "base/bytes.h"
#include <stdlib.h>

void spread_init(struct spread *spread, const uint64_t *owners, uint32_t count)
{
    *spread = (struct spread){.owners = owners, .count = count};
    spread->taken = mem_calloc((size_t)count + 1, sizeof(*spread->taken));
}

void spread_deinit(struct spread *spread)
{
    free(spread->taken);
    *spread = (struct spread){0};
}

static uint64_t owner_of(const struct spread *spread, uint32_t shard)
{
    return spread->owners != NULL ? spread->owners[shard] : 0;
}

/* The place of its owner among those who are busy; busy_count: there is none. */
static uint32_t find_busy(const struct spread *spread, uint32_t shard)
{
    uint32_t at = 0;
    while (at < spread->busy_count && spread->busy[at] != owner_of(spread, shard)) {
        at++;
    }
    return at;
}

bool spread_take(struct spread *spread, uint32_t *shard)
{
    while (spread->first < spread->count && spread->taken[spread->first]) {
        spread->first++;
    }
    for (uint32_t i = spread->first; i < spread->count && spread->busy_count < SPREAD_MAX; i++) {
        if (!spread->taken[i] && find_busy(spread, i) == spread->busy_count) {
            spread->taken[i] = true;
            spread->busy[spread->busy_count++] = owner_of(spread, i);
            *shard = i;
            return true;
        }
    }
    return false;
}

void spread_done(struct spread *spread, uint32_t shard)
{
    uint32_t at = find_busy(spread, shard);
    ASSERT_CMP(at, <, spread->busy_count);
    spread->busy[at] = spread->busy[--spread->busy_count];
}
