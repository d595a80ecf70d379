/* When clients have written to the sources, and so how long a silence must last before it shows that
 * all of them have stopped. Zeroed, it is empty. */
#ifndef REDIS_IMPORT_REPLICA_WRITE_HISTORY_H
#define REDIS_IMPORT_REPLICA_WRITE_HISTORY_H

#include <stdint.h>

enum { WRITE_HISTORY_PAUSES = 32 };

struct write_pause {
    uint64_t length_ns;
    uint64_t ended_ns;
};

struct write_history {
    uint64_t quiet_ns; /* --quiet-time */
    uint64_t write_count;
    uint64_t written_ns; /* of the last write, or when the observation began */
    struct write_pause pauses[WRITE_HISTORY_PAUSES]; /* the latest long ones, as a ring */
    uint64_t pause_count;
};

void write_history_add(struct write_history *history, uint64_t now_ns);
/* Half as long again as the recent pauses between writes, and 1 to 20 times `quiet_ns`. */
uint64_t write_history_silence_ns(const struct write_history *history, uint64_t now_ns);

#endif
