/* Saves what a read has learned about a key. If the cluster refuses such a commit, the body runs
 * again without the optional writes. */
#include "gateway/redis/storage/transaction/internal.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/hold.h"

/* The cluster logs each denial, so a read-only user does not try again at every read. */
enum { DENIAL_SLOTS = 1024, DENIAL_MEMORY_MS = 60 * 1000 };

static struct denial {
    uint64_t name; /* of the user and the key */
    uint64_t until_ms;
} denials[DENIAL_SLOTS];

static uint64_t name_of(const struct tx_entry *entry)
{
    return entry->hash ^ store_account(entry->tx->store);
}

void object_save_if_possible(struct object *object)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    struct tx *tx = entry->tx;
    const struct denial *denial = &denials[name_of(entry) % DENIAL_SLOTS];
    bool is_denied = denial->name == name_of(entry) && tx->started_ms < denial->until_ms;
    bool ends_hold = !tx->is_replaying && object_is_held(object);
    if (!entry->is_optional && !ends_hold && !is_denied && !tx->retries->skips_optional) {
        entry->is_optional = true;
        tx__push(tx, &tx->optional, entry);
    }
}

void tx__add_optional(struct tx *tx)
{
    /* For a reader, a mere cache is not worth a second conflict with the key's writers. */
    bool saves_caches = tx->retries->conflicts == 0 || tx->expects_writes || tx->changes.count > 0;
    for (size_t i = 0; i < tx->optional.count; i++) {
        struct tx_entry *entry = tx->optional.items[i];
        fiber_work(FIBER_ITEM_WORK);
        if (!entry->changed && (entry->saves_cutoff || saves_caches)) {
            tx__mark_changed(&entry->object);
            tx->optional_count++;
        }
    }
}

bool tx__is_only_optional(const struct tx *tx)
{
    return tx->optional_count > 0 && tx->optional_count == tx->changes.count && tx->rows.count == 0;
}

bool tx__drop_optional(struct tx *tx)
{
    struct tx_result *result = tx->result;
    if (tx__is_only_optional(tx) && result->doubt == NULL) {
        result->outcome = SKV_NOT_DONE; /* the client may safely repeat it */
    }
    bool is_outage = store_is_outage(result->code) || result->code == STORE_KEY_LOCKED;
    bool is_starved = result->code == SKV_BUSY && tx__is_only_optional(tx);
    bool has_optional = tx->optional_count > 0 || tx->events.has_optional;
    if (!has_optional || result->outcome != SKV_NOT_DONE || (is_outage && !is_starved)) {
        return false;
    }
    if (result->code == SKV_DENIED && tx->optional_count == 1 &&
        tx->changes.count + tx->rows.count == 1) {
        uint64_t name = name_of(tx->changes.items[0]);
        denials[name % DENIAL_SLOTS] = (struct denial){name, tx->started_ms + DENIAL_MEMORY_MS};
    }
    tx->retries->skips_optional = true;
    return true;
}
