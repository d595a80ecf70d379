/* Decides when each chunk of an outgoing Raft snapshot may be sent, and how large it is. Each receiver
 * gets the configured rate. While the group's write latency is higher than usual (strain.h), that
 * falls to as little as a quarter. No I/O and no clock; one owner at a time. */
#ifndef RAFT_REPLICA_SNAPSHOT_PACER_H
#define RAFT_REPLICA_SNAPSHOT_PACER_H

#include "base/threads/yield.h"
#include "raft/replica/strain.h"

struct paced_stream {
    uint64_t peer;    /* 0: unused */
    uint64_t next_ns; /* when the bytes granted so far are paid for */
    struct yield yield;
};

/* All zero: no limit. */
struct snapshot_pacer {
    uint64_t bytes_per_s; /* the owner may change it at any time; 0: unlimited */
    struct strain strain;
    struct paced_stream streams[RAFT_MEMBERS_MAX];
};

struct chunk_request {
    uint64_t peer;
    uint64_t bytes_max; /* at least 1 */
    uint64_t now_ns;
    struct node_waits waits;
};
struct chunk_grant {
    uint64_t bytes;  /* from 1 to bytes_max */
    uint64_t due_ns; /* send the chunk no earlier */
};
/* Chunks shrink with the rate, so that none waits long enough to be taken for lost. */
struct chunk_grant snapshot_pacer_grant(struct snapshot_pacer *pacer,
                                        const struct chunk_request *request);

#endif
