#include "shardkv/service/quota/excess.h"

enum {
    OVERDRAFT_SHARE = 16, /* of the quota */
    OVERDRAFT_BYTES_MIN = 2 * 1024 * 1024,
    UNCOUNTED_OVERDRAFTS = 8,
};

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t overdraft_bytes(uint64_t quota_bytes)
{
    uint64_t share = quota_bytes / OVERDRAFT_SHARE;
    return share > OVERDRAFT_BYTES_MIN ? share : OVERDRAFT_BYTES_MIN;
}

bool excess_allows(const struct excess *excess, uint64_t quota_bytes, struct growth growth)
{
    uint64_t used = excess->counted_bytes + excess->estimated_bytes;
    return growth_is_allowed(growth, (struct overdraft){used, overdraft_bytes(quota_bytes)});
}

bool excess_awaits_count(const struct excess *excess, uint64_t quota_bytes, struct growth growth)
{
    return growth.added_bytes > 0 &&
           excess->uncounted_bytes >= UNCOUNTED_OVERDRAFTS * overdraft_bytes(quota_bytes);
}

void excess_admit(struct excess *excess, struct growth growth)
{
    growth_apply(growth, &excess->estimated_bytes);
    excess->admitted_bytes += growth.added_bytes;
    excess->uncounted_bytes += growth.added_bytes;
}

void excess_counted(struct excess *excess, struct growth change, uint64_t prepared_bytes)
{
    growth_apply(change, &excess->counted_bytes);
    excess->counted_bytes = smaller(excess->counted_bytes, excess->admitted_bytes);
    excess->estimated_bytes = smaller(excess->estimated_bytes, prepared_bytes);
    excess->uncounted_bytes = smaller(excess->uncounted_bytes, prepared_bytes);
}
