#include "gateway/common/runtime/permits.h"

#include "gateway/common/runtime/fiber.h"

#include <stdlib.h>
#include <sys/queue.h>

struct permit_waiter {
    STAILQ_ENTRY(permit_waiter) link;
    struct fiber *fiber;
};

struct permit_holder {
    struct charge charge;
    STAILQ_HEAD(, permit_waiter) waiters;
};

/* Returns the index of the current account's holder, which it adds if necessary. */
static size_t find_holder(struct permits *permits)
{
    uint64_t account = ~fiber_account(); /* a budget would not limit ACCOUNT_CLUSTER */
    for (size_t i = 0; i < permits->holders.count; i++) {
        if (permits->holders.items[i]->charge.account == account) {
            return i;
        }
    }
    struct permit_holder *holder = mem_alloc(sizeof(*holder));
    holder->charge = (struct charge){.budget = &permits->budget, .account = account};
    STAILQ_INIT(&holder->waiters);
    ARRAY_PUSH(&permits->holders, holder);
    return permits->holders.count - 1;
}

static bool take(struct permit_holder *holder)
{
    if (holder->charge.amount == 0) {
        charge_force(&holder->charge, 1);
        return true;
    }
    return charge_set(&holder->charge, holder->charge.amount + 1);
}

void permits_acquire(struct permits *permits)
{
    size_t index = find_holder(permits);
    struct permit_holder *holder = permits->holders.items[index];
    if (!STAILQ_EMPTY(&holder->waiters) || !take(holder)) {
        struct permit_waiter waiter = {.fiber = fiber_current()};
        STAILQ_INSERT_TAIL(&holder->waiters, &waiter, link);
        fiber_suspend();
    }
}

static bool wake_next(struct permits *permits)
{
    struct permit_holder *next = NULL;
    for (size_t i = 0; i < permits->holders.count; i++) {
        struct permit_holder *holder = permits->holders.items[i];
        if (!STAILQ_EMPTY(&holder->waiters) &&
            (next == NULL || holder->charge.amount < next->charge.amount)) {
            next = holder;
        }
    }
    if (next == NULL || !take(next)) {
        return false;
    }
    fiber_wake(STAILQ_FIRST(&next->waiters)->fiber);
    STAILQ_REMOVE_HEAD(&next->waiters, link);
    return true;
}

void permits_release(struct permits *permits)
{
    size_t index = find_holder(permits);
    struct permit_holder *holder = permits->holders.items[index];
    charge_force(&holder->charge, holder->charge.amount - 1);
    while (wake_next(permits)) {
    }
    if (holder->charge.amount == 0) {
        ARRAY_REMOVE(&permits->holders, index);
        free(holder);
    }
}
