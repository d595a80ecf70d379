/* Shares a limited resource, such as memory or connections, among accounts. Thread-safe.
 *
 * An *account* is a user, or the address of a caller that is no user. One account alone can take the
 * whole limit. An eighth more is kept in reserve, and an account may hold at most eight times what is
 * still free. So the heaviest accounts are refused first, and leave some
 * to lighter ones (Choudhury and Hahne's dynamic thresholds). */
#ifndef BASE_LIMITS_BUDGET_H
#define BASE_LIMITS_BUDGET_H

#include "base/bytes.h"
#include "base/containers/hash_table.h"
#include "base/error.h"

#include <pthread.h>

/* The cluster's own work, such as replication. It is neither counted nor refused. */
#define ACCOUNT_CLUSTER ((uint64_t)0)
uint64_t account_of_user(struct bytes name);
/* `address` has no port. */
uint64_t account_of_address(struct bytes address);
bool account_is_user(uint64_t account);

#define BUDGET_UNLIMITED (UINT64_C(1) << 56)
enum { BUDGET_LOAN_BYTES = 20 << 20 }; /* the largest value and a copy of it fit */

/* The fields are private. Without charges, a budget holds no memory. */
struct budget {
    pthread_mutex_t mutex;
    uint64_t limit;
    uint64_t total;
    uint64_t borrower; /* the last account that got a loan */
    struct hash_table balances;
};
#define BUDGET_INITIALIZER(amount)                                                                 \
    {                                                                                              \
        .mutex = PTHREAD_MUTEX_INITIALIZER, .limit = (amount)                                      \
    }

/* The bytes that clients make this process hold. It is unlimited until the program sets a limit. */
struct budget *budget_client_memory(void);

/* Existing charges stay, even above the new limit. */
void budget_set_limit(struct budget *budget, uint64_t limit);
uint64_t budget_limit(struct budget *budget);
uint64_t budget_total(struct budget *budget);
uint64_t budget_held(struct budget *budget, uint64_t account);
uint64_t budget_overdraft(struct budget *budget, uint64_t account);
/* The most that the account could add now. */
uint64_t budget_available(struct budget *budget, uint64_t account);
/* The account that holds the most; ACCOUNT_CLUSTER: there is none. Takes O(accounts). */
uint64_t budget_heaviest(struct budget *budget);

/* What one object holds. Set `budget` and `account`. One thread at a time may use it. */
struct charge {
    struct budget *budget;
    uint64_t account;
    uint64_t amount;
};

/* Call it before allocating. False: the charge is unchanged. A reduction always succeeds. */
bool charge_set(struct charge *charge, uint64_t amount) MUST_USE;
/* For what is allocated already, or cannot be refused. */
void charge_force(struct charge *charge, uint64_t amount);
/* As charge_force, but the part that does not fit is an *overdraft*. It counts only against its own
 * account, so the others keep their reserve. The caller must limit it. */
void charge_overdraw(struct charge *charge, uint64_t amount);
/* As charge_set, for the memory of a short-lived request, which may be larger than the reserve. If
 * others have filled the budget, one light account at a time may overdraw it by BUDGET_LOAN_BYTES. */
bool charge_request(struct charge *charge, uint64_t amount) MUST_USE;
/* Also safe on a zeroed charge. */
void charge_release(struct charge *charge);

#endif
