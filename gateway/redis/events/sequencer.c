#include "gateway/redis/events/sequencer.h"

#include "base/metrics.h"
#include "gateway/redis/storage/layout.h"

enum {
    ORDERED_RECORDS_MAX = 4096, /* a larger commit keeps only the order of each key */
    OVERHEAD_BYTES = 64,        /* of an allocation and its entry in a table */
};

METRIC(redis_event_incomplete_commit_count, COUNTER,
       "commits whose keyspace events were delivered before all had arrived")

struct arriving_commit {
    uint64_t txn;
    uint64_t deadline_ms;
    uint32_t count;
    uint32_t arrived_count;
    uint32_t queued_count;
    uint32_t first; /* no earlier record is queued */
    struct arrival *records[];
};

static size_t arrival_bytes(const struct arrival *arrival)
{
    return sizeof(*arrival) + arrival->key.size + arrival->record.events.size;
}

static size_t commit_bytes(uint32_t count)
{
    return sizeof(struct arriving_commit) + count * sizeof(void *);
}

static bool has_txn(const void *commit, const void *txn)
{
    return ((const struct arriving_commit *)commit)->txn == *(const uint64_t *)txn;
}

static bool has_same_key(const void *item, const void *key)
{
    const struct arrival *a = item;
    const struct arrival *b = key;
    return a->db == b->db && bytes_equal(a->key, b->key);
}

static void join_commit(struct sequencer *sequencer, struct arrival *arrival)
{
    struct event_record record = arrival->record;
    struct arriving_commit *commit =
        hash_table_find(&sequencer->commits, arrival->txn, has_txn, &arrival->txn);
    if (commit == NULL) {
        commit = mem_calloc(1, commit_bytes(record.count));
        commit->txn = arrival->txn;
        commit->deadline_ms = arrival->arrived_ms + SEQUENCER_WAIT_MS;
        commit->count = record.count;
        hash_table_add(&sequencer->commits, commit->txn, commit);
        sequencer->bytes += OVERHEAD_BYTES + commit_bytes(commit->count);
    }
    if (record.index >= commit->first && record.index < commit->count &&
        commit->records[record.index] == NULL) {
        commit->records[record.index] = arrival;
        commit->arrived_count++;
        commit->queued_count++;
        arrival->commit = commit;
    }
}

static void leave_commit(struct sequencer *sequencer, const struct arrival *arrival)
{
    struct arriving_commit *commit = arrival->commit;
    commit->records[arrival->record.index] = NULL;
    if (--commit->queued_count == 0) {
        metric_add(&redis_event_incomplete_commit_count, commit->arrived_count < commit->count);
        hash_table_remove(&sequencer->commits, commit->txn, commit);
        sequencer->bytes -= OVERHEAD_BYTES + commit_bytes(commit->count);
        free(commit);
    }
}

static struct bytes copy_to(uint8_t *memory, struct bytes bytes)
{
    return bytes_of(bytes.size > 0 ? memcpy(memory, bytes.data, bytes.size) : memory, bytes.size);
}

void sequencer_add(struct sequencer *sequencer, const struct arrival *arrival)
{
    struct arrival *copy = mem_alloc(arrival_bytes(arrival));
    *copy = *arrival;
    copy->key = copy_to((uint8_t *)(copy + 1), arrival->key);
    copy->record.events = copy_to((uint8_t *)(copy + 1) + copy->key.size, arrival->record.events);
    sequencer->bytes += OVERHEAD_BYTES + arrival_bytes(copy);
    uint64_t hash = layout_hash(copy->db, copy->key);
    copy->previous_of_key = hash_table_find(&sequencer->last_of_key, hash, has_same_key, copy);
    if (copy->previous_of_key != NULL) {
        copy->previous_of_key->next_of_key = copy;
        hash_table_remove(&sequencer->last_of_key, hash, copy->previous_of_key);
    }
    hash_table_add(&sequencer->last_of_key, hash, copy);
    if (copy->record.count > 1 && copy->record.count <= ORDERED_RECORDS_MAX) {
        join_commit(sequencer, copy);
    }
    TAILQ_INSERT_TAIL(&sequencer->queue, copy, link);
}

static void dequeue(struct sequencer *sequencer, struct arrival *arrival)
{
    TAILQ_REMOVE(&sequencer->queue, arrival, link);
    sequencer->bytes -= OVERHEAD_BYTES + arrival_bytes(arrival);
    if (arrival->commit != NULL) {
        leave_commit(sequencer, arrival);
    }
    if (arrival->next_of_key != NULL) {
        arrival->next_of_key->previous_of_key = NULL;
    } else {
        hash_table_remove(&sequencer->last_of_key, layout_hash(arrival->db, arrival->key), arrival);
    }
}

/* NULL: there is none. */
static struct arrival *first_of_commit(struct arriving_commit *commit)
{
    while (commit != NULL && commit->records[commit->first] == NULL) {
        commit->first++;
    }
    return commit != NULL ? commit->records[commit->first] : NULL;
}

static void move_to_front(struct sequencer *sequencer, struct arrival *arrival)
{
    TAILQ_REMOVE(&sequencer->queue, arrival, link);
    TAILQ_INSERT_HEAD(&sequencer->queue, arrival, link);
}

struct arrival *sequencer_next(struct sequencer *sequencer, uint64_t now_ms, uint64_t *due_ms)
{
    *due_ms = UINT64_MAX;
    while (!TAILQ_EMPTY(&sequencer->queue)) {
        struct arrival *arrival = TAILQ_FIRST(&sequencer->queue);
        struct arriving_commit *commit = arrival->commit;
        if (commit != NULL && commit->arrived_count < commit->count &&
            now_ms < commit->deadline_ms) {
            *due_ms = commit->deadline_ms;
            return NULL;
        }
        arrival->was_first = true; /* so that forged records cannot form a cycle */
        struct arrival *earliest = first_of_commit(commit);
        if (earliest != NULL && !earliest->was_first) {
            move_to_front(sequencer, earliest);
        } else if (arrival->previous_of_key != NULL) {
            move_to_front(sequencer, arrival->previous_of_key);
        } else {
            bool has_more = commit != NULL && commit->queued_count > 1;
            dequeue(sequencer, arrival);
            if (has_more) { /* they go before the client's next command */
                move_to_front(sequencer, first_of_commit(commit));
            }
            return arrival;
        }
    }
    return NULL;
}

void sequencer_init(struct sequencer *sequencer)
{
    *sequencer = (struct sequencer){0};
    TAILQ_INIT(&sequencer->queue);
}

void sequencer_deinit(struct sequencer *sequencer)
{
    for (struct arrival *next = TAILQ_FIRST(&sequencer->queue); next != NULL;) {
        struct arrival *arrival = next;
        next = TAILQ_NEXT(arrival, link);
        free(arrival);
    }
    for (size_t i = 0; i < hash_table_count(&sequencer->commits); i++) {
        free(hash_table_at(&sequencer->commits, i));
    }
    hash_table_deinit(&sequencer->commits);
    hash_table_deinit(&sequencer->last_of_key);
}
