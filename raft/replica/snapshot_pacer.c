/* See snapshot_pacer.h. */
#include "raft/replica/snapshot_pacer.h"

#include "base/assert.h"

/* Unused time that a stream may make up for. Chunks are released by ticks, and so leave late. */
#define CREDIT_NS (50 * NS_PER_MS)

enum {
    FLOOR_SHARE = 4,       /* of the rate is always granted, so that a transfer finishes */
    CHUNKS_PER_S_MIN = 32, /* each costs the receiver a sync, however small it is */
};

static uint64_t clamp(uint64_t value, uint64_t low, uint64_t high)
{
    return value < low ? low : value > high ? high : value;
}

/* A new receiver replaces the one that was served longest ago. After a pause it starts afresh. */
static struct paced_stream *stream_of(struct snapshot_pacer *pacer, uint64_t peer, uint64_t now_ns)
{
    struct paced_stream *stream = &pacer->streams[0];
    for (size_t i = 1; i < RAFT_MEMBERS_MAX && stream->peer != peer; i++) {
        if (pacer->streams[i].peer == peer || pacer->streams[i].next_ns < stream->next_ns) {
            stream = &pacer->streams[i];
        }
    }
    if (stream->peer != peer || now_ns >= stream->next_ns + STRAIN_REST_NS) {
        *stream = (struct paced_stream){.peer = peer, .next_ns = now_ns};
    }
    return stream;
}

static uint64_t current_rate(struct snapshot_pacer *pacer, struct yield *yield,
                             const struct chunk_request *request)
{
    uint64_t floor = (pacer->bytes_per_s + FLOOR_SHARE - 1) / FLOOR_SHARE;
    yield->strained |= strain_look(&pacer->strain, request->waits, request->now_ns);
    (void)yield_look(yield, floor, request->now_ns);
    if (yield->bytes_per_s >= pacer->bytes_per_s) {
        yield->bytes_per_s = 0; /* recovered */
    }
    return yield->bytes_per_s == 0 ? pacer->bytes_per_s
                                   : clamp(yield->bytes_per_s, floor, pacer->bytes_per_s);
}

struct chunk_grant snapshot_pacer_grant(struct snapshot_pacer *pacer,
                                        const struct chunk_request *request)
{
    ASSERT_CMP(request->bytes_max, >, 0);
    ASSERT_CMP(request->bytes_max, <=, UINT32_MAX);
    if (pacer->bytes_per_s == 0) {
        return (struct chunk_grant){.bytes = request->bytes_max};
    }
    struct paced_stream *stream = stream_of(pacer, request->peer, request->now_ns);
    uint64_t rate = current_rate(pacer, &stream->yield, request);
    if (request->now_ns > stream->next_ns + CREDIT_NS) {
        stream->next_ns = request->now_ns - CREDIT_NS;
    }
    const struct chunk_grant grant = {
        .bytes = clamp(rate / CHUNKS_PER_S_MIN, 1, request->bytes_max), .due_ns = stream->next_ns};
    stream->next_ns += grant.bytes * NS_PER_S / rate;
    stream->yield.bytes += grant.bytes;
    return grant;
}
