/* The keys that this gateway's sessions watch or are blocked on. */
#include "gateway/redis/dispatch/internal.h"

#include "base/containers/hash_table.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/layout.h"

enum {
    TABLE_ENTRY_BYTES = 80, /* with the allocator's overhead */
    IMMEDIATE_REMOVALS_MAX = 1024,
};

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

size_t interest_cost(struct bytes name)
{
    return sizeof(struct interest) + sizeof(struct interesting_key) + TABLE_ENTRY_BYTES + name.size;
}

void interest_count_bytes(struct interest_owner *owner, size_t size)
{
    owner->bytes += size;
    owner->state->interest_bytes += size;
    session__totals.queued_bytes += size;
}

static struct interest_owner *create_owner(struct session_state *state)
{
    struct interest_owner owner = {.state = state,
                                   .charge = accounting_charge_of(state->session.store)};
    return mem_dup(&owner, sizeof(owner));
}

struct interest *interest_add(struct interest **list, struct session_state *state, uint32_t db,
                              struct bytes name)
{
    struct interest_owner *owner = *list != NULL ? (*list)->owner : create_owner(state);
    charge_force(&owner->charge, owner->charge.amount + interest_cost(name));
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
    *interest = (struct interest){.next = *list, .key = key, .owner = owner};
    TAILQ_INSERT_TAIL(&key->interests, interest, link);
    interest_count_bytes(owner, sizeof(*interest) + name.size);
    *list = interest;
    return interest;
}

/* Returns the next one. */
static struct interest *remove_first(struct interest *interest)
{
    struct interest *next = interest->next;
    struct interesting_key *key = interest->key;
    if (interest->line != NULL) {
        wait_line_leave(interest);
    } else {
        TAILQ_REMOVE(&key->interests, interest, link);
    }
    if (TAILQ_EMPTY(&key->interests) && key->blocked_count == 0) {
        hash_table_remove(&keys, layout_hash(key->db, key->name), key);
        free(key);
    }
    if (next == NULL) {
        charge_release(&interest->owner->charge);
        free(interest->owner);
    }
    free(interest);
    return next;
}

static void remove_rest(void *context)
{
    for (struct interest *next = context; next != NULL; next = remove_first(next)) {
        fiber_yield_if_due();
    }
    if (hash_table_count(&keys) == 0) {
        hash_table_deinit(&keys);
    }
}

void interest_remove_all(struct interest **list)
{
    struct interest *next = *list;
    if (next == NULL) {
        return;
    }
    *list = NULL;
    session__totals.queued_bytes -= next->owner->bytes;
    next->owner->state->interest_bytes -= next->owner->bytes;
    next->owner->state = NULL;
    for (size_t i = 0; next != NULL && i < IMMEDIATE_REMOVALS_MAX; i++) {
        next = remove_first(next);
    }
    if (next != NULL) {
        fiber_start_for(next->owner->charge.account, remove_rest, next);
    }
}

void interest_notify(const struct object *object)
{
    const struct interesting_key *key = interest_find_key(object->db, object->key);
    if (key == NULL) {
        return;
    }
    for (const struct interest *watch = TAILQ_FIRST(&key->interests); watch != NULL;
         watch = TAILQ_NEXT(watch, link)) {
        if (watch->owner->state != NULL) {
            /* Without a placeholder, a key that is created and deleted again keeps version 0. */
            watch->owner->state->multi.watch_touched |= watch->version == 0;
        }
    }
    wait_lines_notify(key, object);
}
