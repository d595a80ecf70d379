/* See continuity.h. */
#include "raft/runtime/continuity.h"

#include "base/clock.h"
#include "proto/messages/messages.h"

#define GREETING_INTERVAL_NS (50 * NS_PER_MS)
/* A leader without a quorum steps down within two election timeouts. */
enum { QUORUM_PROVEN_ELECTIONS = 3 };

static void prove(struct continuity *continuity, uint64_t stream, uint64_t ticket)
{
    if (stream > continuity->proven && stream <= ticket) {
        continuity->proven = stream;
    }
}

bool continuity_admit(struct continuity *continuity, const struct msg_frame *frame, uint64_t stream,
                      uint64_t ticket, uint64_t now_ns)
{
    if (continuity->term == 0 || stream <= continuity->proven) {
        prove(continuity, frame->echo, ticket);
        prove(continuity, frame->refused_echo, ticket);
        return true;
    }
    if (continuity->awaited == 0) {
        continuity->awaited = ticket;
        continuity->awaited_since_ns = now_ns;
        continuity->greeted_ns = now_ns - GREETING_INTERVAL_NS;
    }
    return false;
}

static enum continuity_action await_proof(struct continuity *continuity,
                                          const struct continuity_state *state)
{
    uint64_t waited_ns = state->now_ns - continuity->awaited_since_ns;
    if (state->is_leader && waited_ns >= QUORUM_PROVEN_ELECTIONS * continuity->election_ns) {
        prove(continuity, continuity->awaited, state->ticket);
    }
    if (continuity->term == 0 || continuity->awaited <= continuity->proven) {
        continuity->awaited = 0;
        return CONTINUITY_RELEASE;
    }
    if (!state->is_leader && waited_ns >= continuity->election_ns) {
        continuity->term = 0;
        continuity->awaited = 0;
        return CONTINUITY_BROKEN;
    }
    if (state->now_ns - continuity->greeted_ns < GREETING_INTERVAL_NS) {
        return CONTINUITY_NONE;
    }
    continuity->greeted_ns = state->now_ns;
    return CONTINUITY_GREET;
}

enum continuity_action continuity_poll(struct continuity *continuity,
                                       const struct continuity_state *state)
{
    continuity->is_alone = state->has_one_voter ||
                           (continuity->is_alone && state->is_leader && state->is_changing_members);
    /* A new term comes from a peer, so from a proven stream. */
    if (state->term != continuity->term || continuity->is_alone) {
        continuity->term = state->is_leader && !continuity->is_alone ? state->term : 0;
        continuity->proven = state->ticket;
    }
    return continuity->awaited == 0 ? CONTINUITY_NONE : await_proof(continuity, state);
}
