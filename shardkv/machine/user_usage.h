/* Counts the use of a limited resource so that no single user can deny it to the others.
 *
 * A request is checked against the total use, without that of the other user who has the most. So
 * whatever one user holds, the others have the whole limit, and a lone user has it too. Admission
 * keeps the total within twice the limit. The result does not depend on the order of the additions.
 *
 * A user is a hash of its name; 0 stands for all callers without one. Pure. */
#ifndef SHARDKV_MACHINE_USER_USAGE_H
#define SHARDKV_MACHINE_USER_USAGE_H

#include "base/containers/array.h"

#include <stdint.h>

struct user_amount {
    uint64_t user;
    uint64_t amount;
};

struct user_usage { /* zeroed: empty */
    ARRAY(struct user_amount) users;
};

void user_usage_add(struct user_usage *usage, struct user_amount more);
/* Returns the amount that counts toward the limit for a request of `user`, and empties `usage`. */
uint64_t user_usage_finish(struct user_usage *usage, uint64_t user);

#endif
