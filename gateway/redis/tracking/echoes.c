/* This gateway's commits invalidate keys directly. A scope's watch reports each of those writes again,
 * before or after the commit returns. That report is the write's *echo*.
 *
 * A scope ignores one change of a key for each such write. If it mistakes an earlier change for the
 * echo, it applies the real echo instead. So the last change of a key is never missed.
 *
 * Direct invalidation gives Redis's order and identifies the writer for NOLOOP. If the commit
 * fails after a change was ignored, the key is invalidated then. */
#include "gateway/redis/tracking/internal.h"

#include "gateway/redis/storage/layout.h"

enum { INDEX_BYTES = 64 };

struct echo_count {
    uint64_t scope_id;
    struct bytes key;
    size_t commits; /* in flight */
    size_t expected;
    uint64_t absorbed;
    struct charge charge;
};

static struct hash_table counts;

static uint64_t hash_of(const struct echo_count *count)
{
    return layout_hash(0, count->key) + count->scope_id;
}

static bool is_same(const void *item, const void *other)
{
    const struct echo_count *a = item;
    const struct echo_count *b = other;
    return a->scope_id == b->scope_id && bytes_equal(a->key, b->key);
}

static struct echo_count *find(const struct tracking_scope *scope, struct bytes key)
{
    const struct echo_count wanted = {.scope_id = scope->id, .key = key};
    return hash_table_find(&counts, hash_of(&wanted), is_same, &wanted);
}

static void free_if_unused(struct echo_count *count)
{
    if (count->commits == 0 && count->expected == 0) {
        hash_table_remove(&counts, hash_of(count), count);
        charge_release(&count->charge);
        free(count);
    }
}

struct expected_echo echo_expect(const struct tracking_scope *scope, struct bytes key)
{
    struct echo_count *count = find(scope, key);
    if (count == NULL) {
        struct charge charge = accounting_charge_of(scope->table->store);
        /* The watch needs memory to deliver the echoes. */
        if (accounting_is_tight(charge.account) ||
            !charge_set(&charge, sizeof(*count) + INDEX_BYTES + key.size)) {
            return (struct expected_echo){0};
        }
        count = mem_alloc(sizeof(*count) + key.size);
        key.data = key.size > 0 ? memcpy(count + 1, key.data, key.size) : NULL;
        *count = (struct echo_count){.scope_id = scope->id, .key = key, .charge = charge};
        hash_table_add(&counts, hash_of(count), count);
    }
    count->commits++;
    count->expected++;
    return (struct expected_echo){count, count->absorbed};
}

bool echo_settle(struct expected_echo echo, bool committed)
{
    struct echo_count *count = echo.count;
    if (count == NULL) {
        return false;
    }
    bool has_absorbed = count->absorbed != echo.absorbed_before;
    count->commits--;
    count->expected -= !committed && count->expected > 0;
    free_if_unused(count);
    return !committed && has_absorbed;
}

bool echo_absorb(const struct tracking_scope *scope, struct bytes key)
{
    struct echo_count *count = find(scope, key);
    if (count == NULL || count->expected == 0) {
        return false;
    }
    count->expected--;
    count->absorbed++;
    free_if_unused(count);
    return true;
}

void echoes_forget(const struct tracking_scope *scope)
{
    for (size_t i = hash_table_count(&counts); i-- > 0;) {
        struct echo_count *count = hash_table_at(&counts, i);
        if (count->scope_id == scope->id) {
            count->expected = 0;
            free_if_unused(count);
        }
    }
}
