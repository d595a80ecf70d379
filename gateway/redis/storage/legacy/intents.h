/* The intents that a gateway of version 0.3 has left if it stopped in its own two-phase commit. They
 * can be on disks, in backups and in exports.
 *
 * That gateway created a decision row that said "pending" and had a TTL, and replaced each head with an
 * intent, which holds the old and the new value. It committed by changing the decision to "committed".
 * It then replaced the intents with their new values, and deleted the decision.
 *
 *   intent  u8 0x0f; sized key of the decision row; 2 x { sized object, u64 ttl_ms } */
#ifndef REDIS_STORAGE_LEGACY_INTENTS_H
#define REDIS_STORAGE_LEGACY_INTENTS_H

#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/tx.h"

struct tx_list;

struct intent_value {
    struct bytes object; /* empty: the key is absent */
    int64_t ttl_ms;      /* from the time at which the intent was written; 0: none */
};

struct intent {
    struct bytes decision_key;
    struct intent_value before;
    struct intent_value after;
};

/* False: it is no intent. Returns views into `value`. */
bool intent_decode(struct bytes value, struct intent *out);
/* Recognizes an intent in a scan of keys alone. Only tx_get can say if its key exists. */
static inline bool intent_has_ttl(uint64_t ttl_ms)
{
    return ttl_ms > LAYOUT_TTL_MS_MAX;
}

/* For a transaction's files. Both may suspend or abort. */

/* Replaces the intents among freshly fetched entries with their outcomes. */
void intents_resolve(struct tx *tx, const struct tx_list *entries);
/* In a frozen run: the outcome if `value` is an intent, and otherwise `value`. */
struct bytes intent_resolve_frozen(struct tx *tx, struct bytes value);

#endif
