/* See tickets.h. */
#include "raft/runtime/tickets.h"

void tickets_init(struct tickets *tickets, const struct clock *clock, uint64_t seed)
{
    *tickets = (struct tickets){.clock = clock, .offset = seed >> 2};
    pthread_mutex_init(&tickets->lock, NULL);
}

void tickets_deinit(struct tickets *tickets)
{
    pthread_mutex_destroy(&tickets->lock);
}

/* A clone of this process issues tickets too. With a plain counter, it could get ahead of this one,
 * and issue tickets for streams that this one opens later. */
uint64_t tickets_next_serial(struct tickets *tickets)
{
    uint64_t serial = tickets->offset + clock_now_ns(tickets->clock);
    pthread_mutex_lock(&tickets->lock);
    serial = serial > tickets->newest ? serial : tickets->newest + 1;
    tickets->newest = serial;
    pthread_mutex_unlock(&tickets->lock);
    return serial;
}

uint64_t tickets_current(struct tickets *tickets)
{
    return tickets->newest;
}

/* The entry of `peer`, or else the one that has been unused for longest. */
static struct peer_echoes *entry_locked(struct tickets *tickets, uint64_t peer)
{
    struct peer_echoes *oldest = tickets->peers;
    for (size_t i = 0; i < TICKETS_PEERS_MAX; i++) {
        struct peer_echoes *entry = &tickets->peers[i];
        if (entry->id == peer) {
            return entry;
        }
        oldest = entry->noted_ns < oldest->noted_ns ? entry : oldest;
    }
    return oldest;
}

bool tickets_note(struct tickets *tickets, uint64_t peer, uint64_t ticket, bool is_admitted)
{
    uint64_t now_ns = clock_now_ns(tickets->clock);
    pthread_mutex_lock(&tickets->lock);
    struct peer_echoes *entry = entry_locked(tickets, peer);
    struct echoes echoes = entry->id == peer ? entry->echoes : (struct echoes){0};
    bool is_new = ticket != echoes.admitted && ticket != echoes.refused;
    if (is_admitted) {
        echoes.admitted = ticket;
    } else {
        echoes.refused = ticket;
    }
    *entry = (struct peer_echoes){.id = peer, .noted_ns = now_ns + 1, .echoes = echoes};
    pthread_mutex_unlock(&tickets->lock);
    return is_new;
}

struct echoes tickets_echoes(struct tickets *tickets, uint64_t peer)
{
    pthread_mutex_lock(&tickets->lock);
    const struct peer_echoes *entry = entry_locked(tickets, peer);
    struct echoes echoes = entry->id == peer ? entry->echoes : (struct echoes){0};
    pthread_mutex_unlock(&tickets->lock);
    return echoes;
}
