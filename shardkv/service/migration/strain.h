/* Whether programs wait longer for this group than they usually do, so that whoever copies a shard from it, or to it,
 * can give way. It compares the last moments with how long commands took before; on a slow disk that is long, and no
 * sign of anything. One owner at a time. */
#ifndef SHARDKV_SERVICE_STRAIN_H
#define SHARDKV_SERVICE_STRAIN_H

#include "raft/node/node.h"

#define STRAIN_SPAN_NS (100 * NS_PER_MS) /* what is compared, at least */
#define STRAIN_REST_NS                                                                             \
    (3 * NS_PER_S) /* nobody has looked for so long: until then it was as usual */

/* All zero: nothing is known yet. */
struct strain {
    uint64_t looked_ns; /* 0: never */
    struct node_waits seen;
    uint64_t usual_ns; /* for a command; 0: not known */
    bool strained;     /* they wait half as long again as usual */
    bool slowed;       /* a quarter: a backup comes every day, and gives way sooner than a move */
};

/* With what node_waits says now. The answer stays the same for STRAIN_SPAN_NS, and for who read the clock before
 * the last one who looked. */
bool strain_look(struct strain *strain, struct node_waits waits, uint64_t now_ns);

#define WRITE_RATE_SPAN_NS (250 * NS_PER_MS)

/* How fast clients write. All zero: nothing is known yet. */
struct write_rate {
    uint64_t since_ns; /* 0: never measured */
    uint64_t since_bytes;
    uint64_t bytes_per_s;
};

/* `total_bytes` never decreases. Returns the rate of the last complete span. That is 0 for the
 * first span after a pause of STRAIN_REST_NS. */
uint64_t write_rate_update(struct write_rate *rate, uint64_t total_bytes, uint64_t now_ns);

#endif
