/* One client's transactions take turns on a contended key, so that only one of them competes for it
 * in the cluster. A conflict creates the key's queue, which lasts until it is empty, or until
 * several transactions in a row have not written the key.
 *
 * If a writer then had to wait for its reservation, other clients compete too. The key is *hot*, and
 * the next transaction skips its optimistic attempt.
 *
 * A transaction is in at most one queue, and never waits there with a reservation.
 *
 * A queued transaction waits at most half a second for each predecessor. */
#include "client/interactive/internal.h"

#include "proto/request/request_id.h"

/* The first transaction then loses its place. It may be waiting for one of the others. */
#define TURN_NS (500 * NS_PER_MS)
enum { READERS_MAX = 4 };

struct tx_queue {
    uint64_t hash;
    uint64_t turn_ends_ns;
    uint32_t reader_count; /* at READERS_MAX, nobody joins or waits any more */
    TAILQ_HEAD(, skv_tx) members;
};

uint64_t tx__hash(struct bytes key)
{
    return request_fingerprint(0, key);
}

static bool is_queue_of(const void *item, const void *hash)
{
    const struct tx_queue *queue = item;
    return queue->hash == *(const uint64_t *)hash && queue->reader_count < READERS_MAX;
}

static bool is_key_of(const void *item, const void *hash)
{
    return tx__hash(((const struct tx_key *)item)->name) == *(const uint64_t *)hash;
}

static uint64_t *hot_slot(struct skv_client *client, uint64_t hash)
{
    return &client->tx_hot_hashes[hash % (sizeof(client->tx_hot_hashes) / sizeof(hash))];
}

/* In the queue of a range, any write counts, because the commit locks the range exclusively. */
static void count_turn(const struct skv_tx *tx, struct tx_queue *queue)
{
    const struct tx_key *key = hash_table_find(&tx->keys, queue->hash, is_key_of, &queue->hash);
    bool writes = key != NULL ? key->writes.count > 0 : tx->steps.count > 0;
    *hot_slot(tx->client, queue->hash) = writes && tx->reservation.has_waited ? queue->hash : 0;
    if (queue->reader_count < READERS_MAX && tx == TAILQ_FIRST(&queue->members)) {
        queue->reader_count = writes ? 0 : queue->reader_count + 1;
    }
}

void tx__join_queue(struct skv_tx *tx, uint64_t hash, bool creates)
{
    struct skv_client *client = tx->client;
    pthread_mutex_lock(&client->mutex);
    struct tx_queue *queue = hash_table_find(&client->tx_queues, hash, is_queue_of, &hash);
    if (tx->queue == NULL && queue == NULL && creates) {
        queue = mem_alloc(sizeof(*queue));
        *queue = (struct tx_queue){.hash = hash, .turn_ends_ns = tx__now_ns(tx) + TURN_NS};
        TAILQ_INIT(&queue->members);
        hash_table_add(&client->tx_queues, hash, queue);
    }
    if (tx->queue == NULL && queue != NULL) {
        tx->queue = queue;
        TAILQ_INSERT_TAIL(&queue->members, tx, queue_link);
    }
    pthread_mutex_unlock(&client->mutex);
}

void tx__approach_key(struct skv_tx *tx, struct tx_key *key)
{
    uint64_t hash = tx__hash(key->name);
    pthread_mutex_lock(&tx->client->mutex);
    bool is_hot = tx->queue == NULL && *hot_slot(tx->client, hash) == hash;
    pthread_mutex_unlock(&tx->client->mutex);
    tx__join_queue(tx, hash, is_hot);
    if (is_hot) {
        tx->is_pessimistic = true;
        tx__want_key(tx, key, SPAN_EXCLUSIVE);
    }
}

/* Mutex held. Gives a reference to the transaction whose turn begins, or NULL. */
static struct skv_tx *remove_member(struct skv_tx *tx)
{
    struct hash_table *queues = &tx->client->tx_queues;
    struct tx_queue *queue = tx->queue;
    struct skv_tx *next = tx == TAILQ_FIRST(&queue->members) ? TAILQ_NEXT(tx, queue_link) : NULL;
    TAILQ_REMOVE(&queue->members, tx, queue_link);
    tx->queue = NULL;
    if (next != NULL) {
        queue->turn_ends_ns = tx__now_ns(tx) + TURN_NS;
        next->references++;
    } else if (TAILQ_EMPTY(&queue->members)) {
        hash_table_remove(queues, queue->hash, queue);
        free(queue);
    }
    if (hash_table_count(queues) == 0) {
        hash_table_deinit(queues);
    }
    return next;
}

static void begin_turn(struct skv_tx *next)
{
    if (next != NULL) {
        tx__wake(next);
        tx__unref(next);
    }
}

int tx__await_turn(struct skv_tx *tx)
{
    struct skv_tx *next = NULL;
    uint64_t now_ns = tx__now_ns(tx);
    pthread_mutex_lock(&tx->client->mutex);
    if (tx->queue != NULL && tx->queue->reader_count == READERS_MAX) {
        next = remove_member(tx);
    }
    bool waits = tx->queue != NULL && tx != TAILQ_FIRST(&tx->queue->members);
    uint64_t turn_ends_ns = waits ? tx->queue->turn_ends_ns : UINT64_MAX;
    if (waits && now_ns >= turn_ends_ns) {
        tx->queue->reader_count++; /* slow functions must not keep a queue alive */
        *hot_slot(tx->client, tx->queue->hash) = 0;
        next = remove_member(TAILQ_FIRST(&tx->queue->members));
    }
    pthread_mutex_unlock(&tx->client->mutex);
    begin_turn(next);
    if (!waits) {
        return SKV_OK;
    }
    return now_ns < tx->deadline_ns ? tx__wait_until(tx, turn_ends_ns) : SKV_CONFLICT;
}

void tx__leave_queue(struct skv_tx *tx)
{
    pthread_mutex_lock(&tx->client->mutex);
    struct skv_tx *next = NULL;
    if (tx->queue != NULL) {
        count_turn(tx, tx->queue);
        next = remove_member(tx);
    }
    pthread_mutex_unlock(&tx->client->mutex);
    begin_turn(next);
}
