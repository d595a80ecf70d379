/* Limits the rate of a process's unauthenticated attempts: 20 per second for each account (budget.h)
 * and 100 in total, after a burst of three seconds' worth. Accounts without recent attempts are
 * refused last. It takes constant memory, so a few accounts share a limit. Thread-safe. */
#ifndef BASE_LIMITS_ATTEMPTS_H
#define BASE_LIMITS_ATTEMPTS_H

#include <stdbool.h>
#include <stdint.h>

/* Counts `weight` attempts, unless it returns false. `now_ns` is of the monotonic clock. */
bool attempts_allow(uint64_t account, uint32_t weight, uint64_t now_ns);

#endif
