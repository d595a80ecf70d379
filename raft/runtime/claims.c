/* See claims.h.
 *
 * Frames are withheld for an election timeout, or while a backlog of up to 32 MiB arrives. A
 * reconnect therefore costs one more round trip.
 *
 * A member that has moved looks like a clone, but the group may need it to commit the new
 * address. So while its recorded address does not answer, a peer tries a second address from:
 *   - a set-address request, if the peer knows no leader;
 *   - the member's frames, if they carry a newer membership with another address;
 *   - the peer's --peers, if the process there agrees on its recorded address. A clone at a
 *     former address does not. */
#include "raft/runtime/claims.h"

#include "base/clock.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"

#include <stdio.h>
#include <string.h>

#define GREETING_INTERVAL_NS (50 * NS_PER_MS)
/* After a partition, our connection attempt may have to time out and back off (base/rpc/channel.c), or wait
 * for a SYN retransmission, before the ticket can leave. */
#define RECONNECT_NS (5 * NS_PER_S)
enum {
    SLOWEST_LINK_BYTES_PER_S = 32 * 1024,
    BACKLOG_BYTES_MAX = 32 * 1024 * 1024,
    /* In election timeouts. Every replica greets its peers at least once in ten. */
    REFUSED_AFTER_ELECTIONS = 4,
    EXPIRES_AFTER_ELECTIONS = 12,
};

void claims_init(struct claims *claims, uint64_t election_ns)
{
    *claims = (struct claims){.election_ns = election_ns};
}

void claims_set_members(struct claims *claims, const struct raft_membership *members)
{
    claims->members = *members;
    claims->has_members = true;
}

/* A new peer replaces the non-member that has been silent for longest. */
static struct claim *claim_of(struct claims *claims, uint64_t id)
{
    for (size_t i = 0; i < CLAIMS_PEERS_MAX; i++) {
        if (claims->peers[i].id == id) {
            return &claims->peers[i];
        }
    }
    struct claim *oldest = claims->peers;
    uint64_t oldest_ns = UINT64_MAX;
    for (size_t i = 0; i < CLAIMS_PEERS_MAX; i++) {
        struct claim *claim = &claims->peers[i];
        uint64_t heard_ns = claim->id != 0 ? claim->last_ns + 1 : 0;
        if (heard_ns < oldest_ns && raft_membership_find(&claims->members, claim->id) == NULL) {
            oldest = claim;
            oldest_ns = heard_ns;
        }
    }
    *oldest = (struct claim){.id = id};
    return oldest;
}

/* "ipv4:192.0.2.4:51234" becomes "192.0.2.4:7402". Newer gRPC escapes the brackets of IPv6. */
static void describe_source(struct claim *claim, const char *source, uint32_t listen_port)
{
    const char *host = strchr(source, ':');
    const char *end = strrchr(source, ':');
    if (host == end) {
        return;
    }
    host++;
    bool is_escaped = strncmp(host, "%5B", 3) == 0 && end - host >= 6;
    int size = (int)(end - host);
    if (is_escaped) {
        (void)snprintf(claim->source, sizeof(claim->source), "[%.*s]:%u", size - 6, host + 3,
                       listen_port);
    } else {
        (void)snprintf(claim->source, sizeof(claim->source), "%.*s:%u", size, host, listen_port);
    }
}

static bool is_valid(const struct claim *claim, const struct claim_arrival *arrival, uint64_t echo)
{
    return echo >= arrival->stream && echo >= claim->answered_stream && echo <= arrival->ticket;
}

static void note_refusal(const struct claims *claims, struct claim *claim,
                         const struct msg_frame *frame, const struct claim_arrival *arrival)
{
    uint64_t now_ns = arrival->now_ns;
    claim->last_ns = now_ns;
    claim->last_stream = arrival->stream;
    claim->is_pending = true;
    if (arrival->stream > claim->newest_stream) {
        claim->newest_stream = arrival->stream;
        claim->greeted_ns = 0; /* the last greeting's ticket may be too old for it */
    }
    if (arrival->source[0] == '\0') {
        return; /* this replica opened the stream, so it does not come from a second address */
    }
    if (claim->longest.serial == arrival->stream) {
        claim->longest.last_ns = now_ns;
        if (arrival->frame_bytes > CLAIM_SMALL_FRAME_BYTES_MAX) {
            claim->longest.data_bytes += arrival->frame_bytes;
        }
    } else if (claim->longest.serial == 0 ||
               now_ns - claim->longest.last_ns > REFUSED_AFTER_ELECTIONS * claims->election_ns) {
        claim->longest = (struct refused_stream){
            .serial = arrival->stream, .first_ns = now_ns, .last_ns = now_ns};
        describe_source(claim, arrival->source, frame->listen_port);
    }
}

bool claims_admit(struct claims *claims, const struct msg_frame *frame,
                  const struct claim_arrival *arrival)
{
    if (!claims->has_members) {
        return false;
    }
    const struct raft_member *member = raft_membership_find(&claims->members, frame->from);
    const struct raft_position theirs = {frame->members_index, frame->members_term};
    bool disagrees = frame->address[0] != '\0' &&
                     (member == NULL || strcmp(member->address, frame->address) != 0);
    bool knows_better = disagrees && raft_position_before(claims->members.position, theirs);
    if (member == NULL && !knows_better) {
        return true; /* it has no address to check, and the core counts only members */
    }
    struct claim *claim = claim_of(claims, frame->from);
    /* A copy that was left at a former address does not know the replica's current one. */
    bool is_at_address = arrival->route == CLAIM_AT_ADDRESS ||
                         (arrival->route == CLAIM_AT_FLAG && (!disagrees || knows_better));
    if (is_at_address && arrival->stream >= claim->answered_stream) {
        claim->answered_stream = arrival->stream;
        return true;
    }
    if (is_valid(claim, arrival, frame->echo) || is_valid(claim, arrival, frame->refused_echo) ||
        MUTANT(copied_disk_counts)) {
        claim->is_pending = claim->is_pending && claim->last_stream != arrival->stream;
        if (claim->longest.serial == arrival->stream) {
            claim->longest.serial = 0;
        }
        return true;
    }
    note_refusal(claims, claim, frame, arrival);
    (void)snprintf(claim->newer_address, sizeof(claim->newer_address), "%s",
                   knows_better ? frame->address : "");
    return false;
}

const struct claim *claims_next_to_verify(struct claims *claims, uint64_t now_ns)
{
    for (size_t i = 0; i < CLAIMS_PEERS_MAX && claims->peers[i].id != 0; i++) {
        struct claim *claim = &claims->peers[i];
        /* The first greeting may find the connection still down. */
        if (claim->is_pending && now_ns - claim->last_ns <= claims->election_ns &&
            (claim->greeted_ns == 0 || now_ns - claim->greeted_ns >= GREETING_INTERVAL_NS)) {
            claim->greeted_ns = now_ns;
            return claim;
        }
    }
    return NULL;
}

/* How long the stream of a healthy peer may stay refused. */
static uint64_t confirmation_ns(const struct claims *claims, const struct refused_stream *stream)
{
    uint64_t wait_ns = REFUSED_AFTER_ELECTIONS * claims->election_ns;
    uint64_t backlog =
        stream->data_bytes < BACKLOG_BYTES_MAX ? stream->data_bytes : BACKLOG_BYTES_MAX;
    return (wait_ns > RECONNECT_NS ? wait_ns : RECONNECT_NS) +
           (backlog * NS_PER_S / SLOWEST_LINK_BYTES_PER_S);
}

const char *claims_address(const struct claims *claims, const struct claim *claim)
{
    const struct raft_member *member = raft_membership_find(&claims->members, claim->id);
    return member == NULL || claim->newer_address[0] != '\0' ? claim->newer_address
                                                             : member->address;
}

const struct claim *claims_refused(const struct claims *claims, uint64_t now_ns)
{
    for (size_t i = 0; i < CLAIMS_PEERS_MAX && claims->peers[i].id != 0; i++) {
        const struct claim *claim = &claims->peers[i];
        const struct refused_stream *stream = &claim->longest;
        if (stream->serial != 0 &&
            now_ns - stream->last_ns <= EXPIRES_AFTER_ELECTIONS * claims->election_ns &&
            stream->last_ns - stream->first_ns >= confirmation_ns(claims, stream) &&
            claims_address(claims, claim)[0] != '\0') {
            return claim;
        }
    }
    return NULL;
}
