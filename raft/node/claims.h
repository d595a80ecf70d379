/* Decides which process counts as each peer. A copy of a disk has the same IDs as the original, so
 * only the address can tell the two apart.
 *
 * Each process draws a **run ID** when it starts, and puts it into every frame. A frame that arrives
 * on a connection which this replica opened to a peer's address **confirms** its run. Only frames of
 * the confirmed run count. Any other frame is a **claim**: it is dropped, and the caller greets the
 * peer's address to learn who answers there.
 *
 * A run stays confirmed until another one answers at the address. So a process that was reached once
 * still counts if its address becomes unreachable, or is changed by mistake.
 *
 * Frames of versions before 0.4.0 have no run ID, and always count. No I/O; one thread at a time. */
#ifndef RAFT_NODE_CLAIMS_H
#define RAFT_NODE_CLAIMS_H

#include "raft/core/types.h"

struct msg_frame;

enum { CLAIMS_PEERS_MAX = 2 * RAFT_MEMBERS_MAX, CLAIM_SOURCE_BYTES_MAX = 64 };

/* How a frame has arrived. */
enum claim_route {
    CLAIM_UNVERIFIED, /* on a stream that confirms nothing */
    CLAIM_AT_ADDRESS, /* from the registered address, or one that an operator is registering */
    CLAIM_AT_FLAG,    /* from the address in --peers, which may be obsolete */
};

struct claim {
    uint64_t id;
    uint64_t confirmed_run; /* 0: none yet */
    uint64_t run;           /* of the last dropped frame; 0: there is no claim */
    uint64_t first_ns;
    uint64_t last_ns;
    uint64_t greeted_ns;
    char source[CLAIM_SOURCE_BYTES_MAX];        /* the claimant's IP address and listening port */
    char newer_address[RAFT_ADDRESS_BYTES_MAX]; /* from a newer membership than ours; or "" */
};

struct claims {
    uint64_t election_ns;
    bool has_members;
    struct raft_membership members;
    struct claim peers[CLAIMS_PEERS_MAX]; /* id 0: free */
};

void claims_init(struct claims *claims, uint64_t election_ns);
/* The registered addresses. No frame with a run ID counts before the first call. */
void claims_set_members(struct claims *claims, const struct raft_membership *members);
/* Whether the frame counts. `source` is rpc_stream_peer of an incoming stream, or "". */
bool claims_admit(struct claims *claims, const struct msg_frame *frame, enum claim_route route,
                  const char *source, uint64_t now_ns);
/* A claim whose address must be greeted now, or NULL. Call it until it returns NULL. The result lives
 * until the next call of this module, as does the next function's. */
const struct claim *claims_next_to_verify(struct claims *claims, uint64_t now_ns);
/* A process that has claimed to be a member for longer than a confirmation takes, or NULL. */
const struct claim *claims_refused(const struct claims *claims, uint64_t now_ns);

#endif
