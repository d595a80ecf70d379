#include "gateway/common/runtime/permits.h"

#include <stdlib.h>
#include <sys/queue.h>

struct permit_waiter {
    STAILQ_ENTRY(permit_waiter) link;
    struct fiber *fiber; /* NULL: it is started with the following */
    struct permits *permits;
    fiber_fn run;
    void *context;
};

struct permit_holder {
    struct charge charge;
    STAILQ_HEAD(, permit_waiter) waiters;
};

/* Returns the index of the account's holder, which it adds if necessary. */
static size_t find_holder(struct permits *permits, uint64_t account)
{
    account = ~account; /* a budget would not limit ACCOUNT_CLUSTER */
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
    size_t index = find_holder(permits, fiber_account());
    struct permit_holder *holder = permits->holders.items[index];
    if (!STAILQ_EMPTY(&holder->waiters) || !take(holder)) {
        struct permit_waiter waiter = {.fiber = fiber_current()};
        STAILQ_INSERT_TAIL(&holder->waiters, &waiter, link);
        fiber_suspend();
    }
}

static void run_with_permit(void *context)
{
    struct permit_waiter *waiter = context;
    waiter->run(waiter->context);
    permits_release(waiter->permits);
    free(waiter);
}

void permits_start(struct permits *permits, uint64_t account, fiber_fn run, void *context)
{
    size_t index = find_holder(permits, account);
    struct permit_holder *holder = permits->holders.items[index];
    struct permit_waiter *waiter = mem_alloc(sizeof(*waiter));
    *waiter = (struct permit_waiter){.permits = permits, .run = run, .context = context};
    if (STAILQ_EMPTY(&holder->waiters) && take(holder)) {
        fiber_start_for(account, run_with_permit, waiter);
    } else {
        STAILQ_INSERT_TAIL(&holder->waiters, waiter, link);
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
    struct permit_waiter *waiter = STAILQ_FIRST(&next->waiters);
    STAILQ_REMOVE_HEAD(&next->waiters, link);
    if (waiter->fiber != NULL) {
        fiber_wake(waiter->fiber);
    } else {
        fiber_start_for(~next->charge.account, run_with_permit, waiter);
    }
    return true;
}

void permits_release(struct permits *permits)
{
    size_t index = find_holder(permits, fiber_account());
    struct permit_holder *holder = permits->holders.items[index];
    charge_force(&holder->charge, holder->charge.amount - 1);
    while (wake_next(permits)) {
    }
    if (holder->charge.amount == 0) {
        ARRAY_REMOVE(&permits->holders, index);
        free(holder);
    }
}
