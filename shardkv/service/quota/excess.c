#include "shardkv/service/quota/excess.h"

#include "base/min_max.h"

enum {
    OVERDRAFT_SHARE = 16, /* of the quota */
    OVERDRAFT_BYTES_MIN = 2 * 1024 * 1024,
    UNCOUNTED_OVERDRAFTS = 8,
};

static uint64_t overdraft_bytes(uint64_t quota_bytes)
{
    uint64_t share = quota_bytes / OVERDRAFT_SHARE;
    return share > OVERDRAFT_BYTES_MIN ? share : OVERDRAFT_BYTES_MIN;
}

bool excess_allows(const struct excess *excess, uint64_t quota_bytes, struct growth growth)
{
    uint64_t used = top_account_discount(excess->grower, growth.account,
                                         excess->counted_bytes + excess->estimated_bytes);
    return growth_is_allowed(growth, (struct overdraft){used, overdraft_bytes(quota_bytes)});
}

bool excess_awaits_count(const struct excess *excess, uint64_t quota_bytes, struct growth growth)
{
    return growth.added_bytes > 0 &&
           top_account_discount(excess->mover, growth.account, excess->uncounted_bytes) >=
               UNCOUNTED_OVERDRAFTS * overdraft_bytes(quota_bytes);
}

void excess_admit(struct excess *excess, struct growth growth)
{
    growth_apply(growth, &excess->estimated_bytes);
    excess->admitted_bytes += growth.added_bytes;
    excess->uncounted_bytes += growth.added_bytes;
    top_account_add(&excess->grower, growth.account, growth_net_bytes(growth));
    top_account_add(&excess->mover, growth.account, growth.added_bytes);
}

void excess_counted(struct excess *excess, struct growth change, uint64_t prepared_bytes)
{
    uint64_t unseen =
        excess->estimated_bytes; /* at most; the count may have missed recent writes */
    /* Growth beyond the estimate comes from transfers that spent the same bytes twice. */
    uint64_t unexpected = change.added_bytes - min_of(change.added_bytes, excess->estimated_bytes);
    top_account_add(&excess->grower, excess->mover.account, unexpected);
    growth_apply(change, &excess->counted_bytes);
    excess->counted_bytes = min_of(excess->counted_bytes, excess->admitted_bytes);
    excess->estimated_bytes = min_of(excess->estimated_bytes, prepared_bytes);
    excess->uncounted_bytes = min_of(excess->uncounted_bytes, prepared_bytes);
    excess->grower.lead = min_of(excess->grower.lead, excess->counted_bytes + unseen);
    excess->mover.lead = min_of(excess->mover.lead, excess->uncounted_bytes);
}
