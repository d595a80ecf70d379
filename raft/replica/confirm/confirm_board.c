/* See confirm_board.h. */
#include "raft/replica/confirm/confirm_board.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/mutant.h"

#include <pthread.h>
#include <stdlib.h>

struct confirm_board {
    _Atomic uint64_t epoch;
    _Atomic uint64_t next_number; /* changes under the lock */
    pthread_mutex_t lock;
    struct confirm_probe *probes; /* newest first */
};

struct confirm_board *confirm_board_create(uint64_t seed)
{
    struct confirm_board *board = mem_calloc(1, sizeof(*board));
    board->epoch = (seed / 2) + 1; /* it cannot wrap to 0 */
    board->next_number = 1;
    pthread_mutex_init(&board->lock, nullptr);
    return board;
}

void confirm_board_destroy(struct confirm_board *board)
{
    if (board != nullptr) {
        ASSERT(board->probes == nullptr);
        pthread_mutex_destroy(&board->lock);
        free(board);
    }
}

uint64_t confirm_board_epoch(const struct confirm_board *board)
{
    return board->epoch;
}

void confirm_board_advance(struct confirm_board *board)
{
    board->epoch++;
}

uint64_t confirm_board_next_number(const struct confirm_board *board)
{
    return board->next_number;
}

void confirm_board_begin(struct confirm_board *board, struct confirm_probe *probe)
{
    ASSERT_CMP(probe->peer.epoch, !=, 0);
    pthread_mutex_lock(&board->lock);
    probe->number = board->next_number++;
    probe->waiters = nullptr;
    probe->next = board->probes;
    board->probes = probe;
    pthread_mutex_unlock(&board->lock);
}

void confirm_board_end(struct confirm_board *board, struct confirm_probe *probe, uint64_t epoch)
{
    pthread_mutex_lock(&board->lock);
    struct confirm_probe **link = &board->probes;
    while (*link != probe) {
        link = &(*link)->next;
    }
    *link = probe->next;
    bool is_confirmed = epoch == probe->peer.epoch || MUTANT(probe_ignores_new_epoch);
    for (struct confirm_waiter *waiter = probe->waiters; waiter != nullptr; waiter = waiter->next) {
        waiter->probe = nullptr;
        waiter->state = is_confirmed ? CONFIRM_CONFIRMED : CONFIRM_FAILED;
        waiter->wake(waiter->context);
    }
    pthread_mutex_unlock(&board->lock);
}

bool confirm_board_wait(struct confirm_board *board, struct confirm_waiter *waiter,
                        struct confirm_peer peer, uint64_t number, uint64_t *begun_ns)
{
    ASSERT(waiter->state == CONFIRM_IDLE);
    pthread_mutex_lock(&board->lock);
    struct confirm_probe *probe = board->probes;
    while (probe != nullptr &&
           (probe->peer.epoch != peer.epoch || probe->peer.machine != peer.machine)) {
        probe = probe->next;
    }
    bool waits = probe != nullptr && (probe->number >= number || MUTANT(probe_older_than_read));
    if (waits) {
        waiter->probe = probe;
        waiter->next = probe->waiters;
        waiter->state = CONFIRM_WAITING;
        probe->waiters = waiter;
        *begun_ns = probe->begun_ns;
    }
    pthread_mutex_unlock(&board->lock);
    return waits;
}

void confirm_board_leave(struct confirm_board *board, struct confirm_waiter *waiter)
{
    pthread_mutex_lock(&board->lock);
    if (waiter->probe != nullptr) {
        struct confirm_waiter **link = &waiter->probe->waiters;
        while (*link != waiter) {
            link = &(*link)->next;
        }
        *link = waiter->next;
        waiter->probe = nullptr;
    }
    waiter->state = CONFIRM_IDLE;
    pthread_mutex_unlock(&board->lock);
}
