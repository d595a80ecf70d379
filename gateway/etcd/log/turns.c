#include "gateway/etcd/log/turns.h"

#include "base/min_max.h"

#include <string.h>

enum {
    PATIENCE_MS_MIN = 20,
    COMMIT_MS_MAX = 250,
    HOLD_MS_MAX = 10000,
    /* One loss only shows an outdated index, as when a client alternates between gateways. */
    LOSSES_BEFORE_REQUEST = 2,
};

static uint64_t patience_ms(const struct etcd_turns *turns)
{
    return PATIENCE_MS_MIN + 2 * turns->commit_ms;
}

static bool is_queued(const struct etcd_head *head, uint32_t id)
{
    for (size_t i = 0; i < ETCD_TURNS_MAX; i++) {
        if (head->turns[i] == id) {
            return true;
        }
    }
    return false;
}

static void enqueue(struct etcd_head *head, uint32_t id)
{
    for (size_t i = 0; i < ETCD_TURNS_MAX; i++) {
        if (head->turns[i] == 0 || head->turns[i] == id) {
            head->turns[i] = id;
            return;
        }
    }
}

void etcd_turns_note_request(struct etcd_turns *turns, uint32_t id, uint32_t hold_ms,
                             uint64_t now_ms)
{
    uint64_t until_ms = now_ms + min_of(hold_ms, HOLD_MS_MAX);
    if (until_ms > turns->held_until_ms) {
        turns->held_until_ms = until_ms;
        turns->holder = id;
    }
    for (size_t i = 0; i < ETCD_TURNS_MAX && id != turns->id; i++) {
        if (turns->requests[i].id == id || turns->requests[i].expires_ms <= now_ms) {
            turns->requests[i].id = id;
            turns->requests[i].expires_ms = now_ms + patience_ms(turns);
            return;
        }
    }
}

void etcd_turns_note_commit(struct etcd_turns *turns, bool has_lost, uint64_t duration_ms)
{
    bool was_slow = has_lost && duration_ms > PATIENCE_MS_MIN;
    turns->hold_ms = was_slow ? (uint32_t)min_of(3 * duration_ms, HOLD_MS_MAX) : 0;
    turns->commit_ms = min_of(turns->last_commit_ms, duration_ms);
    turns->last_commit_ms = min_of(duration_ms, COMMIT_MS_MAX);
    turns->loss_count = has_lost ? turns->loss_count + 1 : 0;
}

void etcd_turns_see(struct etcd_turns *turns, const struct etcd_head *head)
{
    for (size_t i = 0; i < ETCD_TURNS_MAX; i++) {
        if (is_queued(head, turns->requests[i].id)) {
            turns->requests[i].expires_ms = 0;
        }
    }
    if (is_queued(head, turns->id)) {
        turns->next_request_ms = 0;
    }
}

struct etcd_turn_advice etcd_turns_advise(struct etcd_turns *turns, const struct etcd_head *head,
                                          uint64_t age_ms, uint64_t now_ms)
{
    struct etcd_turn_advice advice = {.waits = head->turns[0] != 0 && head->turns[0] != turns->id &&
                                               age_ms < patience_ms(turns)};
    bool is_outside = !is_queued(head, turns->id);
    if (is_outside && (advice.waits || turns->loss_count >= LOSSES_BEFORE_REQUEST) &&
        now_ms >= turns->next_request_ms) {
        advice.requests = true;
        turns->next_request_ms = now_ms + patience_ms(turns);
    }
    if (is_outside && turns->hold_ms > 0 && turns->loss_count >= LOSSES_BEFORE_REQUEST) {
        advice.waits |= age_ms < patience_ms(turns); /* another slow loss would waste its turn */
    }
    if (!is_outside || !advice.waits) {
        turns->waiting_since_ms = 0;
    } else if (turns->waiting_since_ms == 0) {
        turns->waiting_since_ms = now_ms;
    } else { /* if its requests do not arrive, it must compete */
        advice.waits = now_ms - turns->waiting_since_ms < 3 * patience_ms(turns);
    }
    advice.waits |= head->turns[0] == turns->holder && turns->holder != turns->id &&
                    now_ms < turns->held_until_ms;
    return advice;
}

void etcd_turns_pass(const struct etcd_turns *turns, struct etcd_head *head, bool wants_another,
                     uint64_t now_ms)
{
    const struct etcd_head old = *head;
    memset(head->turns, 0, sizeof(head->turns));
    for (size_t i = 1; i < ETCD_TURNS_MAX; i++) {
        if (old.turns[i] != turns->id) {
            enqueue(head, old.turns[i]);
        }
    }
    for (size_t i = 0; i < ETCD_TURNS_MAX; i++) {
        if (turns->requests[i].expires_ms > now_ms) {
            enqueue(head, turns->requests[i].id);
        }
    }
    if (wants_another && head->turns[0] != 0) {
        enqueue(head, turns->id);
    }
}
