/* Commits more keys than a cluster transaction can hold, with a two-phase commit of its own.
 *
 * 1. Create a decision row that says "pending". It expires unless this gateway renews it.
 * 2. Replace each changed head with an intent, if it still has the version that was read. An intent
 *    holds the old and the new value. A key that was read as absent gets one too, because it has no
 *    version to compare.
 * 3. Read all keys again. If none has changed, the transaction takes effect between steps 2 and 3.
 *    A plain SET does not read the head, so it can overwrite an intent: before this step that is a
 *    conflict, and afterwards it is simply the later write.
 * 4. Change the decision to "committed", without a TTL. This is the commit point.
 * 5. Replace the intents with their new values, and then delete the decision.
 *
 * A reader of an intent waits while the decision is pending. It then writes the new value, or the old
 * one if there is no decision. That write is conditional on the intent's version, so it fails if the
 * decision is missing because step 5 has finished. No transaction waits while it has intents. */
#include "redis/storage/transaction/internal.h"

#include "base/metrics.h"
#include "client/batching.h"
#include "proto/shard_hash.h"
#include "redis/runtime/loop.h"

#define PENDING   bytes_of_string("pending")
#define COMMITTED bytes_of_string("committed")

enum { PENDING_MS = 10000, RENEW_MS = 1000, RESOLVE_TIMEOUT_MS = 2000, WINDOW = 1024 };

METRIC(redis_large_commit_count, COUNTER, "commits that exceeded one cluster transaction")

struct lock {
    struct tx_entry *entry;
    struct intent intent;
    bool placed;
    uint64_t placed_ms;
};

struct large_commit {
    struct bytes decision_key;
    uint64_t decision_version;
    uint64_t renewed_ms;
    struct lock *locks;
    size_t count;
    struct tx_entry *stale; /* the cause of a conflict, if known */
    bool committed;
    struct skv_command commands[WINDOW];
    struct skv_result results[WINDOW];
};

static struct intent_value aged(struct intent_value value, int64_t age_ms)
{
    if (value.ttl_ms == 0) {
        return value;
    }
    value.ttl_ms -= age_ms;
    return value.ttl_ms > 0 ? value : (struct intent_value){BYTES_EMPTY, 0};
}

static struct skv_command resolution(struct tx_entry *entry, struct intent_value value)
{
    const struct txn_step steps[] = {tx__version_step(entry),
                                     tx__head_step(entry, value.object, value.ttl_ms)};
    return tx__pack(entry->tx, steps, 2);
}

/* ---- the committing transaction ---- */

/* A backup can contain a later write to one group and miss an earlier write to another, unless a
 * cross-shard transaction comes between them (docs/internals/snapshots.md). So the decision is committed
 * and deleted together with a condition, which always holds, in each shard that has intents. */
static size_t add_fence(struct tx *tx, const struct large_commit *commit, struct txn_step *steps)
{
    uint32_t shard_count = client_shard_count(store_client(tx->store));
    bool *seen = memset(tx_alloc(tx, shard_count), 0, shard_count);
    size_t count = 0;
    for (size_t i = 0; i < commit->count && count < TXN_SHARDS_MAX - 1; i++) {
        struct tx_entry *entry = commit->locks[i].entry;
        uint32_t shard = shard_of_key(entry->row_key, shard_count);
        if (!seen[shard]) {
            seen[shard] = true;
            steps[count++] = (struct txn_step){.kind = TXN_IF_VERSION,
                                               .key = tx__commit_row(entry, ROW_PAGE, 0)};
        }
    }
    return count;
}

static void write_decision(struct tx *tx, struct large_commit *commit, bool final)
{
    struct txn_step steps[2 + TXN_SHARDS_MAX] = {
        {.kind = TXN_IF_VERSION, .key = commit->decision_key, .version = commit->decision_version},
        {.kind = final ? TXN_PUT : TXN_PUT_TTL,
         .key = commit->decision_key,
         .value = final ? COMMITTED : PENDING,
         .ttl_ms = final ? 0 : PENDING_MS},
    };
    commit->renewed_ms = loop_monotonic_ms();
    struct skv_result result =
        tx__write(tx, steps, 2 + (final ? add_fence(tx, commit, steps + 2) : 0));
    if (result.code == SKV_VERSION_MISMATCH) {
        tx_retry(tx);
    } else if (result.outcome != SKV_DONE) {
        tx_fail(tx, final ? result.outcome : SKV_NOT_DONE, result.code);
    }
    commit->decision_version = final ? commit->decision_version : result.version;
}

static void keep_pending(struct tx *tx, struct large_commit *commit)
{
    if (commit->count > 0 &&
        (commit->decision_version == 0 || loop_monotonic_ms() - commit->renewed_ms >= RENEW_MS)) {
        write_decision(tx, commit, false);
    }
}

static struct skv_command placement(struct lock *lock, struct bytes decision_key)
{
    struct tx_entry *entry = lock->entry;
    struct intent_value before = {entry->stored, entry->stored_ttl_ms};
    lock->intent = (struct intent){decision_key, before, before};
    if (entry->changed) {
        lock->intent.after =
            (struct intent_value){entry->encoded, entry->ttl_set ? entry->ttl_ms : before.ttl_ms};
    }
    struct buf *value = tx__buffer();
    intent_encode(value, &lock->intent);
    const struct txn_step steps[] = {
        tx__version_step(entry),
        {.kind = TXN_PUT_TTL,
         .key = entry->row_key,
         .value = tx_copy(entry->tx, buf_view(value)),
         .ttl_ms = SKV_TTL_MS_MAX},
        {.kind = TXN_IF_PRESENT, .key = entry->lease_key},
    };
    return tx__pack(entry->tx, steps, entry->lease_key.size > 0 ? 3 : 2);
}

static void place_intents(struct tx *tx, struct large_commit *commit, struct lock *locks,
                          size_t count)
{
    for (size_t i = 0; i < count; i++) {
        commit->commands[i] = placement(&locks[i], commit->decision_key);
    }
    int code = store_run(tx->store, commit->commands, count, commit->results);
    for (size_t i = 0; i < count; i++) {
        locks[i].placed = commit->results[i].outcome == SKV_DONE;
        locks[i].placed_ms = loop_monotonic_ms();
        if (locks[i].placed) {
            locks[i].entry->version = commit->results[i].version;
        } else {
            commit->stale = locks[i].entry;
        }
    }
    if (code == SKV_VERSION_MISMATCH) {
        tx_retry(tx);
    } else if (code != SKV_OK) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
}

static size_t window_at(size_t at, size_t count)
{
    return count - at < WINDOW ? count - at : WINDOW;
}

static void decide(struct tx *tx, void *context)
{
    struct large_commit *commit = context;
    for (size_t at = 0; at < commit->count; at += WINDOW) {
        keep_pending(tx, commit);
        place_intents(tx, commit, commit->locks + at, window_at(at, commit->count));
    }
    for (size_t at = 0; at < tx->reads.count; at += WINDOW) {
        keep_pending(tx, commit);
        commit->stale =
            tx__find_stale(tx, &(struct tx_list){.items = tx->reads.items + at,
                                                 .count = window_at(at, tx->reads.count)});
        if (commit->stale != NULL) {
            tx_retry(tx);
        }
    }
    if (commit->count > 0) {
        write_decision(tx, commit, true);
    }
}

/* A claim changes an intent's version without resolving it. */
static bool has_intents_left(struct tx *tx, const struct large_commit *commit)
{
    tx__fetch(tx, &tx->changes);
    for (size_t i = 0; i < tx->changes.count; i++) {
        struct intent intent;
        if (intent_decode(((struct tx_entry *)tx->changes.items[i])->stored, &intent) &&
            bytes_equal(intent.decision_key, commit->decision_key)) {
            return true;
        }
    }
    return false;
}

/* If it fails, readers and the sweeper resolve the remaining intents. */
static void finish(struct tx *tx, void *context)
{
    struct large_commit *commit = context;
    bool raced = false;
    for (size_t at = 0; at < commit->count;) {
        size_t count = 0;
        for (; at < commit->count && count < WINDOW; at++) {
            const struct lock *lock = &commit->locks[at];
            if (lock->placed) {
                commit->commands[count++] = resolution(
                    lock->entry, aged(commit->committed ? lock->intent.after : lock->intent.before,
                                      (int64_t)(loop_monotonic_ms() - lock->placed_ms)));
            }
        }
        (void)store_run(tx->store, commit->commands, count, commit->results);
        for (size_t i = 0; i < count; i++) {
            if (commit->results[i].outcome != SKV_DONE &&
                commit->results[i].code != SKV_VERSION_MISMATCH) {
                return;
            }
            raced |= commit->results[i].outcome != SKV_DONE;
        }
    }
    if (raced && commit->committed && has_intents_left(tx, commit)) {
        return;
    }
    struct txn_step steps[1 + TXN_SHARDS_MAX] = {{.kind = TXN_DELETE, .key = commit->decision_key}};
    (void)tx__write(tx, steps, 1 + (commit->committed ? add_fence(tx, commit, steps + 1) : 0));
}

/* An intent needs the old value and TTL, even of a key that the body only overwrote. */
static void load_old_values(struct tx *tx)
{
    struct tx_list unloaded = {0};
    for (size_t i = 0; i < tx->changes.count; i++) {
        struct tx_entry *entry = tx->changes.items[i];
        if (!entry->loaded) {
            tx__push(tx, &unloaded, entry);
        }
        if (!entry->read) {
            tx__push(tx, &tx->reads, entry);
        }
    }
    tx__fetch(tx, &unloaded);
    tx__resolve_intents(tx, &unloaded);
    for (size_t i = 0; i < unloaded.count; i++) {
        struct tx_entry *entry = unloaded.items[i];
        struct head head;
        entry->claims = head_decode(entry->stored, &head) ? head.claims : BYTES_EMPTY;
    }
    tx__respect_claims(tx);
    tx__load_ttls(tx);
}

static int compare_locks(const void *a, const void *b)
{
    return bytes_compare(((const struct lock *)a)->entry->row_key,
                         ((const struct lock *)b)->entry->row_key);
}

void tx__commit_large(struct tx *tx)
{
    metric_add(&redis_large_commit_count, 1);
    load_old_values(tx);
    struct large_commit *commit = memset(tx_alloc(tx, sizeof(*commit)), 0, sizeof(*commit));
    commit->locks = tx_alloc(tx, tx->reads.count * sizeof(*commit->locks));
    for (size_t i = 0; i < tx->reads.count; i++) {
        struct tx_entry *entry = tx->reads.items[i];
        if (entry->changed || entry->version == 0) {
            commit->locks[commit->count++] = (struct lock){.entry = entry};
        }
    }
    if (commit->count > 0) {
        /* In a common order, overlapping commits meet early, and one of them usually wins. */
        qsort(commit->locks, commit->count, sizeof(*commit->locks), compare_locks);
        commit->decision_key = tx__commit_row(commit->locks->entry, ROW_DECISION, 0);
    }
    commit->committed = tx_try(tx, decide, commit);
    bool conflict = !commit->committed && tx->retry;
    if (commit->decision_version != 0 &&
        (commit->committed || conflict || tx->result->outcome == SKV_NOT_DONE)) {
        (void)tx_try(tx, finish, commit);
    }
    if (conflict) {
        tx__conflict(tx, commit->stale);
    } else if (!commit->committed) {
        tx_rethrow(tx);
    }
}

/* ---- readers ---- */

struct decided_intent {
    uint64_t version;
    struct intent_value value;
};

/* Returns whether the transaction has committed. A user who may not read the decision can only wait
 * until the intent is gone. */
static bool await_decision(struct tx_entry *entry, struct bytes decision_key)
{
    struct tx *tx = entry->tx;
    struct skv_command get = tx__command(SKV_GET, decision_key);
    for (uint64_t since_ms = loop_monotonic_ms();; tx__wait(tx, since_ms)) {
        struct skv_result result;
        int code = store_run(tx->store, &get, 1, &result);
        tx__adopt(tx, &result, 1);
        struct bytes decision = bytes_of(result.value, result.value_size);
        if (code == SKV_OK && !bytes_equal(decision, PENDING)) {
            return bytes_equal(decision, COMMITTED);
        }
        if (code != SKV_OK && code != SKV_DENIED) {
            tx_fail(tx, SKV_NOT_DONE, code);
        }
        if (code == SKV_DENIED && tx__is_stale(entry)) {
            tx_retry(tx);
        }
    }
}

static void resolve_once(struct tx *tx, const struct tx_list *entries)
{
    struct decided_intent *decided = tx_alloc(tx, entries->count * sizeof(*decided));
    struct skv_command *commands = tx_alloc(tx, entries->count * sizeof(*commands));
    struct bytes decision_key = BYTES_EMPTY;
    bool committed = false;
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        struct intent intent;
        (void)intent_decode(entry->stored, &intent);
        if (!bytes_equal(intent.decision_key, decision_key)) {
            decision_key = intent.decision_key;
            committed = await_decision(entry, decision_key);
        }
        decided[i] =
            (struct decided_intent){entry->version, committed ? intent.after : intent.before};
        commands[i] = tx__command(SKV_TTL, entry->row_key);
    }
    /* An intent's own TTL gives its age by the cluster's clock. */
    const struct skv_result *ttls = tx__read(tx, commands, entries->count, NULL);
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        int64_t left_ms = skv_result_ttl_ms(&ttls[i]);
        decided[i].value =
            aged(decided[i].value, left_ms > LAYOUT_TTL_MS_MAX ? SKV_TTL_MS_MAX - left_ms : 0);
        commands[i] = resolution(entry, decided[i].value);
        commands[i].timeout_ms = RESOLVE_TIMEOUT_MS;
    }
    (void)store_run(tx->store, commands, entries->count,
                    tx_alloc(tx, entries->count * sizeof(struct skv_result)));
    tx__fetch(tx, entries);
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        if (entry->version ==
            decided[i].version) { /* the user may not write, or the disk is full */
            entry->is_intent = true;
            entry->stored = decided[i].value.object;
            entry->stored_ttl_ms = decided[i].value.ttl_ms;
        }
    }
}

void tx__resolve_intents(struct tx *tx, const struct tx_list *entries)
{
    for (;;) {
        struct tx_list intents = {0};
        for (size_t i = 0; i < entries->count; i++) {
            struct tx_entry *entry = entries->items[i];
            struct intent intent;
            if (!entry->is_intent && intent_decode(entry->stored, &intent)) {
                tx__push(tx, &intents, entry);
            }
        }
        if (intents.count == 0) {
            return;
        }
        tx__wait(tx, loop_monotonic_ms());
        resolve_once(tx, &intents);
    }
}
