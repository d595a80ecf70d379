/* --rate: so many bytes a second at most, and no burst after a pause. One thread. */
#ifndef CLIENT_CTL_BACKUP_RATE_H
#define CLIENT_CTL_BACKUP_RATE_H

#include "base/clock.h"
#include "base/error.h"
#include "base/threads/yield.h"

struct rate {
    uint64_t bytes_a_second; /* 0: no bound */
    uint64_t free_ns;        /* when the next bytes may come */
    struct yield left;       /* see rate_give_way */
};

enum { RATE_LEAST_PART = 10 };

/* "50MB/s", "50MB", "48MiB/s", "1GB/s", a number of bytes; "none" is no bound. ERR_INVALID. */
int rate_parse(const char *text, struct rate *out) MUST_USE;
/* `bytes` came from a group that is `strained` or not. While programs wait there, the rate falls below its
 * bound, down to one part in RATE_LEAST_PART. Without a bound it gives way to nobody. */
void rate_give_way(struct rate *rate, uint64_t bytes, bool strained, uint64_t now_ns);
/* How much to ask for at once, so that nobody waits long behind one piece; 0: as much as there is. */
uint32_t rate_piece_bytes(const struct rate *rate);
/* `bytes` came at now_ns: when the next may. */
uint64_t rate_next_ns(struct rate *rate, uint64_t bytes, uint64_t now_ns);
/* The same, and waits until then. */
void rate_wait(struct rate *rate, uint64_t bytes, const struct clock *clock);

#endif
