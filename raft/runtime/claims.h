/* Decides which process counts as each peer. A clone has the same IDs as the original, and may have
 * the same memory, so only the address can tell the two apart.
 *
 * A frame counts if it arrives on the data stream that this replica opened to the peer's address. On
 * any other stream, it must echo a ticket (tickets.h) that is as new as that stream. Otherwise it is a
 * **claim**: the caller withholds it, and greets the peer's address with the current ticket.
 *
 * A ticket stays valid until a process answers at the address on a newer stream. So a process that was
 * reached once still counts on its open streams if its address becomes unreachable, or is changed by
 * mistake.
 *
 * No I/O; one thread at a time. */
#ifndef RAFT_NODE_CLAIMS_H
#define RAFT_NODE_CLAIMS_H

#include "raft/core/types.h"

struct msg_frame;

enum { CLAIMS_PEERS_MAX = 2 * RAFT_MEMBERS_MAX, CLAIM_SOURCE_BYTES_MAX = 64 };
/* Larger frames carry data. A healthy peer's echo may be queued behind them on a slow link. */
enum { CLAIM_SMALL_FRAME_BYTES_MAX = 1024 };

/* How a frame has arrived. */
enum claim_route {
    CLAIM_UNVERIFIED, /* on a stream that confirms nothing */
    CLAIM_AT_ADDRESS, /* from the registered address, or one that an operator is registering */
    CLAIM_AT_FLAG,    /* from the address in --peers, which may be obsolete */
};

struct claim_arrival {
    enum claim_route route;
    uint64_t stream;    /* its serial number */
    const char *source; /* rpc_stream_peer of an incoming stream, or "" */
    uint64_t ticket;    /* this replica's current one */
    uint64_t now_ns;
    size_t frame_bytes;
};

/* A stream whose frames do not count. */
struct refused_stream {
    uint64_t serial; /* 0: none */
    uint64_t first_ns;
    uint64_t last_ns;
    uint64_t data_bytes; /* of the frames that are not small */
};

struct claim {
    uint64_t id;
    uint64_t answered_stream; /* the newest one on which it has answered at its address */
    uint64_t newest_stream;   /* the newest one with a refused frame */
    uint64_t last_stream;     /* of the last refused frame */
    uint64_t last_ns;
    bool is_pending; /* no frame has counted on last_stream since then */
    uint64_t greeted_ns;
    /* Any new stream may be refused briefly, so only one that stays refused is reported. */
    struct refused_stream longest;
    char source[CLAIM_SOURCE_BYTES_MAX];        /* of `longest`: IP address and listening port */
    char newer_address[RAFT_ADDRESS_BYTES_MAX]; /* from a newer membership than ours; or "" */
};

struct claims {
    uint64_t election_ns;
    bool has_members;
    struct raft_membership members;
    struct claim peers[CLAIMS_PEERS_MAX]; /* id 0: free, as are all after it */
};

void claims_init(struct claims *claims, uint64_t election_ns);
/* The registered addresses. No frame that uses tickets counts before the first call. */
void claims_set_members(struct claims *claims, const struct raft_membership *members);
/* Whether the frame counts. */
bool claims_admit(struct claims *claims, const struct msg_frame *frame,
                  const struct claim_arrival *arrival);
/* A claim whose address must be greeted now, or NULL. Call it until it returns NULL. The result lives
 * until the next call of this module, as does the next function's. */
const struct claim *claims_next_to_verify(struct claims *claims, uint64_t now_ns);
/* A process that has claimed to be a member for longer than a confirmation takes, or NULL. That
 * includes the time to connect to its address, and to receive its backlog over a slow link. */
const struct claim *claims_refused(const struct claims *claims, uint64_t now_ns);
/* Where the peer must be reachable, by the newest known membership; "" if it is not a member. */
const char *claims_address(const struct claims *claims, const struct claim *claim);

#endif
