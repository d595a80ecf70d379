/* Limits the rate of a process's unauthenticated attempts: 20 per second for each account (budget.h)
 * and 100 in total, after a burst of three seconds' worth. Accounts without recent attempts are
 * refused last. It takes constant memory, so a few accounts share a limit. Thread-safe. */
#ifndef BASE_LIMITS_ATTEMPTS_H
#define BASE_LIMITS_ATTEMPTS_H

#include <stdbool.h>
#include <stdint.h>

/* Counts `weight` attempts, unless it returns false. `now_ns` is of the monotonic clock. */
bool attempts_allow(uint64_t account, uint32_t weight, uint64_t now_ns);

/* TLS handshakes have limits of their own: 100 per second for an address, and 200 in total, after a
 * burst of 500 and 1,000. They wait instead of failing, because a real client may share the address.
 * Counts one, and returns for how many nanoseconds it must wait; at most 4 seconds. */
uint64_t attempts_begin_handshake(uint64_t account, uint64_t now_ns);
/* The connection was admitted, so its handshake does not count. Its address becomes exempt from the
 * total, so that a flood from elsewhere does not delay replicas that reconnect. */
void attempts_refund_handshake(uint64_t account);

#endif
