/* Decides when competing gateways commit. Pure.
 *
 * The head lists the gateways that write next. While that queue is empty, any gateway commits at once.
 * One that keeps losing writes a turn row, and the next commit appends it to the queue. The first in
 * the queue commits even if it has no writes, to pass the turn. If it does not, the others skip it.
 * A gateway whose lost attempt was slow, as for a large revision, asks them to *hold* on for longer. */
#ifndef GATEWAY_ETCD_LOG_TURNS_H
#define GATEWAY_ETCD_LOG_TURNS_H

#include "proto/etcd/rows.h"

/* Zero it, and set `id`. */
struct etcd_turns {
    struct {
        uint64_t expires_ms;
        uint32_t id;
    } requests[ETCD_TURNS_MAX]; /* of other gateways */
    uint64_t commit_ms;         /* the shorter of this gateway's last two commits */
    uint64_t last_commit_ms;
    uint64_t next_request_ms;
    uint64_t held_until_ms; /* for `holder` */
    uint32_t holder;
    uint32_t hold_ms;          /* what this gateway asks for */
    uint64_t waiting_since_ms; /* outside the queue; 0: it is not waiting */
    uint32_t id;
    uint32_t loss_count; /* consecutive */
};

void etcd_turns_note_request(struct etcd_turns *turns, uint32_t id, uint32_t hold_ms,
                             uint64_t now_ms);
/* The duration includes the evaluation. */
void etcd_turns_note_commit(struct etcd_turns *turns, bool has_lost, uint64_t duration_ms);
/* Forgets the requests that this head has granted. */
void etcd_turns_see(struct etcd_turns *turns, const struct etcd_head *head);

struct etcd_turn_advice {
    bool waits;
    bool requests; /* write a turn row */
};
/* For a gateway that has writes. It has known the head for `age_ms`. */
struct etcd_turn_advice etcd_turns_advise(struct etcd_turns *turns, const struct etcd_head *head,
                                          uint64_t age_ms, uint64_t now_ms);
/* Updates the queue for this gateway's commit. */
void etcd_turns_pass(const struct etcd_turns *turns, struct etcd_head *head, bool wants_another,
                     uint64_t now_ms);

#endif
