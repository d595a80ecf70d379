/* A bound on operations a second: a bucket of tokens, of which each operation takes one. It fills
 * at the rate, up to what BUCKET_BURST_NS bring, or one token if that is more. So in any span of
 * time at most the rate times (the span + BUCKET_BURST_NS) are let through, or one more.
 *
 * Pure: time comes from outside, in ns, and never goes back. One of all zeroes has no bound. */
#ifndef SHARDKV_SERVICE_BUCKET_H
#define SHARDKV_SERVICE_BUCKET_H

#include "base/clock.h"
#include <stdbool.h>

#define BUCKET_BURST_NS NS_PER_S

struct bucket {
    uint64_t cost_ns;  /* in which one token comes; 0: no bound */
    uint64_t spent_ns; /* the tokens that came before this time are used */
    uint64_t told_ns;  /* those who were refused come back up to this time */
    double debt;       /* in tokens; those that overflow the full bucket repay it */
};

/* Takes effect at once; tokens that are there stay. A rate of 0 lets one operation through in
 * BUCKET_SLOWEST_NS. It is kept to within 1 %, up to 10,000,000 a second. */
#define BUCKET_SLOWEST_NS (10 * NS_PER_S)
void bucket_set_rate(struct bucket *bucket, double operations_per_s);
bool bucket_has_token(const struct bucket *bucket, uint64_t now_ns);
void bucket_take(struct bucket *bucket, uint64_t now_ns); /* there must be one */
/* Takes `count` more tokens, and borrows missing ones from at most the next BUCKET_BURST_NS. */
void bucket_borrow(struct bucket *bucket, uint32_t count, uint64_t now_ns);
/* As bucket_borrow, but tokens that cannot be borrowed become debt. Debt delays only the callers
 * that check bucket_may_charge, so one large charge does not lock out other operations. */
void bucket_charge(struct bucket *bucket, uint32_t count, uint64_t now_ns);
/* False: `count` is more than BUCKET_BURST_NS bring, and earlier debt is not yet repaid. */
bool bucket_may_charge(const struct bucket *bucket, uint32_t count, uint64_t now_ns);
/* For one who finds no token: after how many milliseconds to come back, 1 to BUCKET_WAIT_MS_MAX.
 * Each further one is told a later time, so that not all come back at once. When the last of them
 * does, the bucket has not run over yet, so nothing was lost by waiting; and the rate may be
 * another one by then. */
enum { BUCKET_WAIT_MS_MAX = 1000 };
uint32_t bucket_wait_ms(struct bucket *bucket, uint64_t now_ns);

#endif
