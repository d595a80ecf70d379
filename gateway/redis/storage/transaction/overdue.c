/* Deletes the heads that have outlived their deadline.
 *
 * A row's TTL starts at its commit, pauses during an outage, and restarts in a restore. It thus only
 * frees the space, and the deadline in the head decides whether the key exists. A reader that finds an
 * overdue head deletes it before it reports the key as absent. Otherwise the key could reappear:
 * through a gateway whose time is slightly behind, or through a PERSIST that is still in flight.
 * The deletion stores nothing, so a full disk or quota does not refuse it.
 *
 * A user who may not write skips that deletion. Listings read the heads of all keys that have a
 * TTL. */
#include "gateway/redis/storage/transaction/internal.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/sweeper.h"
#include "proto/redis/head_row.h"

bool tx__is_overdue(const struct tx_entry *entry)
{
    struct head head;
    return !entry->tx->reads_as_stored && head_decode(entry->stored, &head) &&
           head_deadline_ms(&head) != 0 && head_deadline_ms(&head) <= cluster_time_ms() &&
           !(head.is_held && entry->tx->is_replaying && !redis_head_is_placeholder(entry->stored));
}

static void note_deletion(struct tx_entry *entry)
{
    struct head head;
    if (head_decode(entry->stored, &head) && head.has_pages) {
        sweeper_sweep_key(entry->tx->store, entry->row_key);
    }
    head_cache_put(entry, 0);
    entry->version = 0;
    entry->span = tx__new_span();
}

struct tx_list tx__delete_overdue(struct tx *tx, const struct tx_list *entries)
{
    struct tx_list overdue = {0};
    struct tx_list unsettled = {0};
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        fiber_work(FIBER_ITEM_WORK);
        bool is_placeholder = tx__note_placeholder(entry);
        if (!tx__is_overdue(entry)) {
            continue;
        }
        if (cluster_time_is_synchronized() && !tx__is_held(entry) && !is_placeholder) {
            tx__push(tx, &overdue, entry);
        } else {
            entry->stored = BYTES_EMPTY; /* the row stays; an unchecked clock may be wrong */
        }
    }
    if (overdue.count == 0) {
        return unsettled;
    }
    struct skv_command *commands = tx_alloc(tx, overdue.count * sizeof(*commands));
    struct skv_result *results = tx_alloc(tx, overdue.count * sizeof(*results));
    for (size_t i = 0; i < overdue.count; i++) {
        struct tx_entry *entry = overdue.items[i];
        struct txn_step steps[4] = {tx__version_step(entry), tx__head_step(entry, BYTES_EMPTY, 0)};
        fiber_work(FIBER_ITEM_WORK);
        commands[i] = tx__pack(tx, steps, 2 + tx__expiry_steps(entry, steps + 2));
        commands[i].timeout_ms = TX_REPAIR_TIMEOUT_MS;
    }
    (void)store_run(tx->store, commands, overdue.count, results);
    for (size_t i = 0; i < overdue.count; i++) {
        struct tx_entry *entry = overdue.items[i];
        if (results[i].code == SKV_VERSION_MISMATCH || store_is_outage(results[i].code)) {
            tx__push(tx, &unsettled, entry);
            continue;
        }
        if (results[i].outcome == SKV_DONE) {
            note_deletion(entry);
        }
        entry->stored = BYTES_EMPTY; /* also if the user may not write */
    }
    if (unsettled.count > 0) {
        tx__wait(tx, loop_monotonic_ms());
    }
    return unsettled;
}
