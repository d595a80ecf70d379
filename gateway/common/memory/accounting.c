/* See accounting.h. */
#include "gateway/common/memory/accounting.h"

#include "base/log.h"
#include "base/min_max.h"
#include "gateway/common/memory/address_space.h"
#include "gateway/common/memory/resident.h"

#include <inttypes.h>

enum {
    PROCESS_BYTES_MIN = 64 * 1024 * 1024,
    IDLE_PROCESS_BYTES = 32 * 1024 * 1024,
    SMALL_CHARGE_BYTES = 128 * 1024,
    EVICTIONS_MAX = 32, /* for one charge, because each one searches all connections */
};

static uint64_t refusal_count;
static uint64_t configured_bytes = BUDGET_UNLIMITED;
static uint64_t limit_bytes = BUDGET_UNLIMITED;
static accounting_evict_fn evict_largest;

void accounting_init(uint64_t process_bytes, uint64_t fallback_bytes, accounting_evict_fn evict)
{
    configured_bytes = fallback_bytes;
    if (process_bytes != 0) {
        process_bytes = max_of(process_bytes, PROCESS_BYTES_MIN);
        /* The rest is for the budget's reserve, the caches, gRPC's buffers and fragmentation. */
        configured_bytes = (process_bytes - IDLE_PROCESS_BYTES) / 8 * 5;
    }
    resident_init(process_bytes);
    evict_largest = evict;
    accounting_tick();
    log_event(LOG_INFO, "memory.budget", "bytes=%" PRIu64 " clients=%" PRIu64, process_bytes,
              limit_bytes);
}

void accounting_tick(void)
{
    limit_bytes = min_of(configured_bytes, address_space_read().client_bytes);
    budget_set_limit(budget_client_memory(), limit_bytes);
}

size_t accounting_cache_bytes(size_t usual_bytes)
{
    return min_of(usual_bytes, limit_bytes / 12);
}

uint64_t accounting_refusals(void)
{
    return refusal_count;
}

/* The heaviest account if the charge had this amount. */
static uint64_t heaviest_with(struct charge *charge, uint64_t amount)
{
    uint64_t actual = charge->amount;
    charge_force(charge, amount);
    uint64_t heaviest = budget_heaviest(charge->budget);
    charge_force(charge, actual);
    return heaviest;
}

/* The margin keeps two heavy users from disconnecting each other's clients in turns. */
static bool reclaim(struct charge *charge, uint64_t amount)
{
    uint64_t growth = amount - charge->amount;
    uint64_t freed = 0;
    for (size_t i = 0; i < EVICTIONS_MAX && freed < growth; i++) {
        uint64_t heaviest = heaviest_with(charge, amount + limit_bytes / 4);
        size_t size = heaviest != charge->account ? evict_largest(heaviest) : 0;
        if (size == 0) {
            break;
        }
        freed += size;
    }
    /* A session frees its part only after its running command. */
    return growth <= freed + budget_available(charge->budget, charge->account) &&
           budget_total(charge->budget) + growth <= limit_bytes + limit_bytes / 4;
}

static bool set(struct charge *charge, uint64_t amount, uint64_t overdraft)
{
    uint64_t growth = amount - min_of(amount, charge->amount);
    if (!charge_set(charge, amount)) {
        if (amount > limit_bytes ||
            (budget_total(charge->budget) + growth > limit_bytes + overdraft &&
             !reclaim(charge, amount))) {
            refusal_count++;
            return false;
        }
        charge_force(charge, amount);
    }
    if (amount > SMALL_CHARGE_BYTES) {
        resident_note_growth(growth);
    }
    return true;
}

bool accounting_set(struct charge *charge, uint64_t amount)
{
    return set(charge, amount, amount <= SMALL_CHARGE_BYTES ? limit_bytes / 32 : 0);
}

bool accounting_set_buffers(struct charge *charge, uint64_t amount)
{
    return set(charge, amount, limit_bytes / 16);
}

bool accounting_is_tight(uint64_t account)
{
    uint64_t available = budget_available(budget_client_memory(), account);
    return available < limit_bytes / 32 ||
           (available < limit_bytes / 2 && budget_heaviest(budget_client_memory()) == account);
}
