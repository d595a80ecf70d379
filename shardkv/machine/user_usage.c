/* See user_usage.h. */
#include "shardkv/machine/user_usage.h"

void user_usage_add(struct user_usage *usage, struct user_amount more)
{
    for (size_t i = 0; i < usage->users.count; i++) {
        if (usage->users.items[i].user == more.user) {
            usage->users.items[i].amount += more.amount;
            return;
        }
    }
    ARRAY_PUSH(&usage->users, more);
}

uint64_t user_usage_finish(struct user_usage *usage, uint64_t user)
{
    uint64_t total = 0;
    uint64_t largest_other = 0;
    for (size_t i = 0; i < usage->users.count; i++) {
        const struct user_amount *held = &usage->users.items[i];
        total += held->amount;
        if (held->user != user && held->amount > largest_other) {
            largest_other = held->amount;
        }
    }
    ARRAY_DEINIT(&usage->users);
    return total - largest_other;
}
