/* How fast to do what nobody waits for, such as a copy, beside programs that do wait. While they wait no longer than
 * usual there is no bound. When they do, the work goes slower than it just went, and then faster again, bit by bit, until
 * somebody waits. So it finds out what cores and disks have left, whatever else is going on there. One owner at a time. */
#ifndef BASE_YIELD_H
#define BASE_YIELD_H

#include <stdbool.h>
#include <stdint.h>

/* All zero: nothing was done yet. */
struct yield {
    uint64_t bytes_per_s; /* what programs leave; 0: nobody has had to wait yet */
    uint64_t since_ns;    /* of the next two, which the owner sets */
    uint64_t bytes;       /* that were done */
    bool strained;        /* programs waited longer than usual */
};

/* Ten times a second at most, makes bytes_per_s of what happened since the last time, and forgets that: true. It never
 * falls below `least_bytes_per_s`, so the work ends some time also where it is always in somebody's way. */
bool yield_look(struct yield *yield, uint64_t least_bytes_per_s, uint64_t now_ns);

#endif
