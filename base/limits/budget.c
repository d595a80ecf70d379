/* See budget.h. */
#include "base/limits/budget.h"

#include "base/min_max.h"

#include <stdlib.h>

enum { FREE_FACTOR = 8 };

struct balance {
    uint64_t account;
    uint64_t amount;
    uint64_t overdraft; /* the part of `amount` that the budget's total omits */
};

enum excess { EXCESS_REFUSED, EXCESS_BORROWED, EXCESS_FORCED, EXCESS_OVERDRAWN };

/* FNV-1a. The two lowest bits keep the kinds apart, so no address can share a user's account. */
static uint64_t account_of(struct bytes name, uint64_t kind)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325);
    for (size_t i = 0; i < name.size; i++) {
        hash = (hash ^ name.data[i]) * UINT64_C(0x100000001b3);
    }
    return hash << 2 | kind;
}

uint64_t account_of_user(struct bytes name)
{
    return account_of(name, 1);
}

bool account_is_user(uint64_t account)
{
    return (account & 3) == 1;
}

uint64_t account_of_address(struct bytes address)
{
    return account_of(address, 2);
}

struct budget *budget_client_memory(void)
{
    static struct budget budget = BUDGET_INITIALIZER(BUDGET_UNLIMITED);
    return &budget;
}

void budget_set_limit(struct budget *budget, uint64_t limit)
{
    pthread_mutex_lock(&budget->mutex);
    budget->limit = min_of(limit, BUDGET_UNLIMITED);
    pthread_mutex_unlock(&budget->mutex);
}

uint64_t budget_limit(struct budget *budget)
{
    pthread_mutex_lock(&budget->mutex);
    uint64_t limit = budget->limit;
    pthread_mutex_unlock(&budget->mutex);
    return limit;
}

uint64_t budget_total(struct budget *budget)
{
    pthread_mutex_lock(&budget->mutex);
    uint64_t total = budget->total;
    pthread_mutex_unlock(&budget->mutex);
    return total;
}

static bool is_account(const void *item, const void *key)
{
    return ((const struct balance *)item)->account == *(const uint64_t *)key;
}

static struct balance *find_balance(const struct budget *budget, uint64_t account)
{
    return hash_table_find(&budget->balances, account, is_account, &account);
}

uint64_t budget_held(struct budget *budget, uint64_t account)
{
    pthread_mutex_lock(&budget->mutex);
    const struct balance *balance = find_balance(budget, account);
    uint64_t amount = balance != NULL ? balance->amount : 0;
    pthread_mutex_unlock(&budget->mutex);
    return amount;
}

uint64_t budget_overdraft(struct budget *budget, uint64_t account)
{
    pthread_mutex_lock(&budget->mutex);
    const struct balance *balance = find_balance(budget, account);
    uint64_t amount = balance != NULL ? balance->overdraft : 0;
    pthread_mutex_unlock(&budget->mutex);
    return amount;
}

/* Solves held + x <= 8 * (limit * 9 / 8 - total - x) for x. */
static uint64_t available(const struct budget *budget, const struct balance *balance)
{
    uint64_t capacity = (FREE_FACTOR + 1) * budget->limit;
    uint64_t taken = FREE_FACTOR * budget->total +
                     (balance != NULL ? balance->amount + FREE_FACTOR * balance->overdraft : 0);
    return capacity > taken ? (capacity - taken) / (FREE_FACTOR + 1) : 0;
}

uint64_t budget_available(struct budget *budget, uint64_t account)
{
    pthread_mutex_lock(&budget->mutex);
    uint64_t amount = available(budget, find_balance(budget, account));
    pthread_mutex_unlock(&budget->mutex);
    return account == ACCOUNT_CLUSTER ? BUDGET_UNLIMITED : amount;
}

uint64_t budget_heaviest(struct budget *budget)
{
    struct balance heaviest = {.account = ACCOUNT_CLUSTER};
    pthread_mutex_lock(&budget->mutex);
    for (size_t i = 0; i < hash_table_count(&budget->balances); i++) {
        const struct balance *balance = hash_table_at(&budget->balances, i);
        heaviest = balance->amount > heaviest.amount ? *balance : heaviest;
    }
    pthread_mutex_unlock(&budget->mutex);
    return heaviest.account;
}

static void book(const struct charge *charge, struct balance *balance, uint64_t amount,
                 uint64_t overdraft_max)
{
    struct budget *budget = charge->budget;
    if (balance == NULL) {
        balance = mem_dup(&(struct balance){.account = charge->account}, sizeof(*balance));
        hash_table_add(&budget->balances, charge->account, balance);
    }
    budget->total -= balance->amount - balance->overdraft;
    balance->amount = balance->amount - charge->amount + amount;
    /* The overdraft shrinks as soon as more of the balance fits. */
    uint64_t excess = balance->amount - min_of(balance->amount, available(budget, NULL));
    balance->overdraft = min_of(balance->overdraft + overdraft_max, excess);
    budget->total += balance->amount - balance->overdraft;
    if (balance->amount == 0) {
        hash_table_remove(&budget->balances, charge->account, balance);
        free(balance);
    }
    if (hash_table_count(&budget->balances) == 0) {
        hash_table_deinit(&budget->balances);
    }
}

static bool take_loan(struct budget *budget, uint64_t account, uint64_t growth)
{
    const struct balance *balance = find_balance(budget, account);
    const struct balance *last = find_balance(budget, budget->borrower);
    const struct balance own = balance != NULL ? *balance : (struct balance){0};
    bool is_light = growth <= budget->limit / 2 && own.amount <= budget->limit / 2 - growth;
    /* A borrower that has become heavy owes its overdraft for replies, which have their own limit. */
    bool is_taken =
        last != NULL && last != balance && last->overdraft > 0 && last->amount <= budget->limit / 2;
    if (!is_light || is_taken ||
        own.overdraft + growth > available(budget, balance) + BUDGET_LOAN_BYTES) {
        return false;
    }
    budget->borrower = account;
    return true;
}

static bool resize(struct charge *charge, uint64_t amount, enum excess excess)
{
    bool fits = true;
    if (amount != charge->amount && charge->account != ACCOUNT_CLUSTER) {
        struct budget *budget = charge->budget;
        pthread_mutex_lock(&budget->mutex);
        struct balance *balance = find_balance(budget, charge->account);
        uint64_t growth = amount - min_of(amount, charge->amount);
        if (excess == EXCESS_BORROWED) {
            bool borrows =
                growth > available(budget, balance) && take_loan(budget, charge->account, growth);
            excess = borrows ? EXCESS_OVERDRAWN : EXCESS_REFUSED;
        }
        fits = excess != EXCESS_REFUSED || growth <= available(budget, balance);
        if (fits) {
            book(charge, balance, amount, excess == EXCESS_OVERDRAWN ? growth : 0);
        }
        pthread_mutex_unlock(&budget->mutex);
    }
    charge->amount = fits ? amount : charge->amount;
    return fits;
}

bool charge_set(struct charge *charge, uint64_t amount)
{
    return resize(charge, amount, EXCESS_REFUSED);
}

void charge_force(struct charge *charge, uint64_t amount)
{
    (void)resize(charge, amount, EXCESS_FORCED);
}

void charge_overdraw(struct charge *charge, uint64_t amount)
{
    (void)resize(charge, amount, EXCESS_OVERDRAWN);
}

bool charge_request(struct charge *charge, uint64_t amount)
{
    return resize(charge, amount, EXCESS_BORROWED);
}

void charge_release(struct charge *charge)
{
    charge_force(charge, 0);
}
