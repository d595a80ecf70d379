/* Keeps a transaction from starving.
 *
 * A gateway with a hot key always has a commit in flight, so another gateway's read of that key is
 * always outdated when its commit arrives. After repeated conflicts, the loser therefore appends a
 * claim to the head, which needs no version. Other writers wait until the claim is gone, or for its
 * duration by their own clocks. Among claims, the lowest ticket goes first. Any write of the head
 * removes its claims. They are advisory: correctness depends only on the versions.
 * The dispatcher learns of the conflicts, and then avoids further ones (dispatch/hot_sets.c).
 *
 * A transaction that fails leaves its claims behind, so a later write must always get past them. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/codec.h"
#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

enum {
    CONFLICTS_BEFORE_CLAIM = 2,
    CONFLICTS_BEFORE_CLAIMING_ALL = 6,
    STREAK_SLOTS = 4096,
    BLIND_WRITES_PER_CHECK = 8,
    SIGHTING_SLOTS = 1024,
    CLAIM_MS_MIN = 20,
    CLAIM_MS_MAX = 10000,
};

struct claim {
    uint64_t ticket; /* Unix time in milliseconds, then 16 random bits; 0: none */
    uint32_t duration_ms;
};

static bool has_own_claim(const struct tx_entry *entry)
{
    for (size_t at = 0; at < entry->claims.size; at += HEAD_CLAIM_BYTES) {
        if (load_u64(entry->claims.data + at) == entry->tx->retries->ticket) {
            return true;
        }
    }
    return false;
}

static void take_ticket(struct tx_retries *retries)
{
    if (retries->ticket == 0) {
        uint64_t ticket = (uint64_t)loop_unix_ms() << 16;
        ticket = ticket > retries->awaited_ticket ? ticket : retries->awaited_ticket + 1;
        retries->ticket = ticket + (rng_seed_from_system() & 0xffff);
    }
}

static void claim(struct tx *tx, const struct tx_list *entries)
{
    struct tx_retries *retries = tx->retries;
    take_ticket(retries);
    uint64_t duration_ms =
        CLAIM_MS_MIN + (2 + retries->conflicts) * (loop_monotonic_ms() - tx->started_ms);
    uint8_t value[HEAD_CLAIM_BYTES];
    store_u64(value, retries->ticket);
    store_u32(value + 8, duration_ms < CLAIM_MS_MAX ? (uint32_t)duration_ms : CLAIM_MS_MAX);
    struct skv_command *commands = tx_alloc(tx, entries->count * sizeof(*commands));
    struct skv_result *results = tx_alloc(tx, entries->count * sizeof(*results));
    for (size_t i = 0; i < entries->count; i++) {
        const struct tx_entry *entry = entries->items[i];
        const struct txn_step steps[] = {
            {.kind = TXN_IF_PRESENT, .key = entry->row_key},
            {.kind = TXN_APPEND, .key = entry->row_key, .value = bytes_of(value, sizeof(value))},
        };
        fiber_work(FIBER_ITEM_WORK);
        commands[i] = tx__pack(tx, steps, 2);
    }
    (void)tx__run_commands(tx, commands, entries->count, results);
    for (size_t i = 0; i < entries->count; i++) {
        if (store_is_full(results[i].code)) { /* a pop or the sweeper must still get its turn */
            commands[i].timeout_ms = TX_REPAIR_TIMEOUT_MS;
            (void)store_run_removal(tx->store, commands[i], (struct request_id){{0, 0}},
                                    tx__lock_wait(tx));
        }
    }
}

static void report_conflict(const struct tx_entry *entry)
{
    entry->tx->result->conflict_count++;
    entry->tx->result->conflict_hash = entry->hash;
}

void tx__conflict(struct tx *tx, struct tx_entry *entry)
{
    tx->retries->conflicts++;
    if (entry == NULL) {
        tx_retry(tx);
    }
    head_cache_put(entry, 0);
    if (tx__is_only_optional(tx) && tx->retries->conflicts < CONFLICTS_BEFORE_CLAIMING_ALL) {
        tx_retry(tx); /* the winner has usually saved the same */
    }
    report_conflict(entry);
    /* With a claim already in place, the cause is usually another transaction's claim. */
    if (tx->retries->conflicts >= CONFLICTS_BEFORE_CLAIM && !has_own_claim(entry)) {
        struct tx_list entries = {0};
        if (entry->placeholder_until_ms == 0) { /* readers would not see a claim there */
            tx__push(tx, &entries, entry);
        }
        for (size_t i = 0; i < tx->reads.count; i++) {
            struct tx_entry *other = tx->reads.items[i];
            if (tx->retries->conflicts >= CONFLICTS_BEFORE_CLAIMING_ALL && other != entry &&
                other->stored.size > 0 && !other->watched && !has_own_claim(other)) {
                tx__push(tx, &entries, other);
            }
        }
        claim(tx, &entries);
    }
    tx_retry(tx);
}

void tx_conflict(struct object *object)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    tx__conflict(entry->tx, entry);
}

static bool is_due_for_check(uint64_t hash)
{
    static struct streak {
        uint64_t hash;
        uint32_t length;
    } streaks[STREAK_SLOTS];
    struct streak *streak = &streaks[hash % STREAK_SLOTS];
    *streak = (struct streak){hash, streak->hash == hash ? streak->length + 1 : 1};
    return streak->length % BLIND_WRITES_PER_CHECK == 0;
}

/* A plain SET does not read the head, so a stream of them would never see a claim. Some writes of such
 * a stream therefore look for claims, if the user may read. */
static void load_claims_of_blind_writes(struct tx *tx)
{
    struct tx_list due = {0};
    for (size_t i = 0; i < tx->changes.count; i++) {
        struct tx_entry *entry = tx->changes.items[i];
        fiber_work(FIBER_ITEM_WORK);
        if (!entry->loaded && is_due_for_check(entry->hash)) {
            tx__push(tx, &due, entry);
        }
    }
    struct skv_command *gets = tx_alloc(tx, due.count * sizeof(*gets));
    struct skv_result *results = tx_alloc(tx, due.count * sizeof(*results));
    for (size_t i = 0; i < due.count; i++) {
        gets[i] = tx__command(SKV_GET, ((struct tx_entry *)due.items[i])->row_key);
    }
    int code = tx__run_commands(tx, gets, due.count, results);
    tx__adopt(tx, results, due.count);
    if (store_is_outage(code)) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
    for (size_t i = 0; i < due.count; i++) {
        struct tx_entry *entry = due.items[i];
        struct head head;
        if (head_decode(bytes_of(results[i].value, results[i].value_size), &head)) {
            entry->claims = head.claims;
            entry->version = results[i].version;
        }
    }
}

/* When this gateway first waited for this version of the head. The time outlives the transaction, which
 * may end without a write, as when the client of a blocking pop disconnects. */
static uint64_t first_seen_ms(const struct tx_entry *entry)
{
    static struct sighting {
        uint64_t hash;
        uint64_t version;
        uint64_t time_ms;
    } sightings[SIGHTING_SLOTS];
    struct sighting *sighting = &sightings[entry->hash % SIGHTING_SLOTS];
    if (sighting->hash != entry->hash || sighting->version != entry->version) {
        *sighting = (struct sighting){entry->hash, entry->version, loop_monotonic_ms()};
    }
    return sighting->time_ms;
}

/* A claim can be longer than the timeout, so the second half of the timeout is reserved for the commit. */
static uint64_t end_of_wait_ms(const struct tx *tx, struct claim awaited)
{
    uint64_t duration_ms = awaited.duration_ms < CLAIM_MS_MAX ? awaited.duration_ms : CLAIM_MS_MAX;
    uint64_t expiry_ms = tx->retries->awaited_since_ms + duration_ms;
    uint64_t halfway_ms = tx->retries->deadline_ms - store_timeout_ms(tx->store) / 2;
    return expiry_ms < halfway_ms ? expiry_ms : halfway_ms;
}

void tx__respect_claims(struct tx *tx)
{
    load_claims_of_blind_writes(tx);
    struct tx_retries *retries = tx->retries;
    struct claim first = {.ticket = retries->ticket != 0 ? retries->ticket : UINT64_MAX};
    struct tx_entry *claimed = NULL;
    for (size_t i = 0; i < tx->changes.count; i++) {
        struct tx_entry *entry = tx->changes.items[i];
        for (size_t at = 0; at < entry->claims.size; at += HEAD_CLAIM_BYTES) {
            const uint8_t *data = entry->claims.data + at;
            if (load_u64(data) < first.ticket) {
                first = (struct claim){load_u64(data), load_u32(data + 8)};
                claimed = entry;
            }
        }
    }
    if (claimed == NULL) {
        return;
    }
    if (first.ticket != retries->awaited_ticket) {
        retries->awaited_ticket = first.ticket;
        retries->awaited_since_ms = first_seen_ms(claimed);
        retries->conflicts++;
        report_conflict(claimed);
        take_ticket(retries); /* later claims no longer delay this transaction */
    }
    uint64_t until_ms = end_of_wait_ms(tx, first);
    if (loop_monotonic_ms() < until_ms) {
        do {
            tx__wait(tx, retries->awaited_since_ms);
        } while (loop_monotonic_ms() < until_ms && !tx__is_stale(claimed));
        tx_retry(tx);
    }
}

void tx__drop_claims(struct tx *tx, void *context)
{
    (void)context;
    struct skv_command *commands = tx_alloc(tx, tx->reads.count * sizeof(*commands));
    size_t count = 0;
    for (size_t i = 0; i < tx->reads.count; i++) {
        const struct tx_entry *entry = tx->reads.items[i];
        if (!entry->changed && !entry->is_intent && has_own_claim(entry)) {
            const struct txn_step steps[] = {
                tx__version_step(entry),
                {.kind = TXN_PUT_KEEP_TTL,
                 .key = entry->row_key,
                 .value = bytes_of(entry->stored.data, entry->stored.size - entry->claims.size)},
            };
            commands[count++] = tx__pack(tx, steps, 2);
        }
    }
    (void)tx__run_commands(tx, commands, count, tx_alloc(tx, count * sizeof(struct skv_result)));
}
