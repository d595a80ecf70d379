/* The keys that this gateway's sessions watch or are blocked on. */
#include "gateway/redis/dispatch/internal.h"

#include "base/containers/hash_table.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/row_watch.h"

static struct hash_table keys;

static bool is_same_key(const void *item, const void *key)
{
    const struct interesting_key *a = item;
    const struct interesting_key *b = key;
    return a->db == b->db && bytes_equal(a->name, b->name);
}

struct interesting_key *interest_find_key(uint32_t db, struct bytes name)
{
    if (hash_table_count(&keys) == 0) {
        return NULL;
    }
    return hash_table_find(&keys, layout_hash(db, name), is_same_key,
                           &(struct interesting_key){.db = db, .name = name});
}

struct interest *interest_add(struct interest **list, struct session_state *state, uint32_t db,
                              struct bytes name)
{
    struct interesting_key *key = interest_find_key(db, name);
    if (key == NULL) {
        key = mem_alloc(sizeof(*key) + name.size);
        *key = (struct interesting_key){.db = db, .name = bytes_of(key + 1, name.size)};
        if (name.size > 0) {
            memcpy(key + 1, name.data, name.size);
        }
        TAILQ_INIT(&key->interests);
        hash_table_add(&keys, layout_hash(db, name), key);
    }
    struct interest *interest = mem_alloc(sizeof(*interest));
    *interest = (struct interest){.next = *list, .key = key, .state = state};
    TAILQ_INSERT_TAIL(&key->interests, interest, link);
    session__totals.queued_bytes += sizeof(*interest) + name.size;
    state->interest_bytes += sizeof(*interest) + name.size;
    *list = interest;
    return interest;
}

void interest_remove_all(struct interest **list)
{
    while (*list != NULL) {
        struct interest *interest = *list;
        struct interesting_key *key = interest->key;
        *list = interest->next;
        if (interest->listener != NULL) {
            row_watch_remove(interest->listener);
            key->blocked_count--;
        }
        TAILQ_REMOVE(&key->interests, interest, link);
        session__totals.queued_bytes -= sizeof(*interest) + key->name.size;
        interest->state->interest_bytes -= sizeof(*interest) + key->name.size;
        free(interest);
        if (TAILQ_EMPTY(&key->interests)) {
            hash_table_remove(&keys, layout_hash(key->db, key->name), key);
            free(key);
        }
    }
}

/* Blocked clients go before all waiting turns, and the one that has waited longest goes first. */
void interest_notify(const struct object *object)
{
    struct interesting_key *key = interest_find_key(object->db, object->key);
    for (struct interest *interest = key != NULL ? TAILQ_LAST(&key->interests, interest_list)
                                                 : NULL;
         interest != NULL; interest = TAILQ_PREV(interest, interest_list, link)) {
        struct session_state *state = interest->state;
        if (interest->listener == NULL) {
            /* A key that is created and deleted again has the same version, 0. */
            state->multi.watch_touched |= interest->version == 0;
        } else if (object->type != OBJECT_NONE) {
            block_wake(state);
            if (state->phase == SESSION_WAITING) {
                scheduler_prioritize(state);
            }
        }
    }
}
