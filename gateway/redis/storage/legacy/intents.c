/* See intents.h. A reader of an intent writes the new value if the decision says "committed", and
 * otherwise the old one. That write is conditional on the intent and on the decision. It deletes a
 * pending decision, so that a gateway of 0.3 that still runs cannot commit the remaining intents.
 *
 * `restore` resolves intents itself, but `load` and older versions of shardctl copy them, before or after
 * their decision. So a decision that says "committed" is never deleted here.
 *
 * Resolving an intent needs permission on the commit's lowest key. */
#include "gateway/redis/storage/legacy/intents.h"

#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/transaction/internal.h"
#include "proto/redis/head_row.h"

#define DECISION_COMMITTED bytes_of_string("committed")

/* These keep a write within an ordinary transaction. */
enum { WINDOW_INTENTS = TXN_SHARDS_MAX - 1, WINDOW_BYTES = 4 * 1024 * 1024 };

struct decision {
    struct bytes key;
    uint64_t version; /* 0: there is none */
    bool committed;
};

bool intent_decode(struct bytes value, struct intent *out)
{
    if (value.size == 0 || value.data[0] != REDIS_TAG_INTENT) {
        return false;
    }
    struct reader reader = reader_of(bytes_of(value.data + 1, value.size - 1));
    out->decision_key = get_sized(&reader, SKV_KEY_BYTES_MAX);
    out->before.object = get_sized(&reader, value.size);
    out->before.ttl_ms = (int64_t)get_u64(&reader);
    out->after.object = get_sized(&reader, value.size);
    out->after.ttl_ms = (int64_t)get_u64(&reader);
    return !reader.failed && out->decision_key.size > 0 && out->before.ttl_ms >= 0 &&
           out->after.ttl_ms >= 0;
}

static struct intent intent_of(const struct tx_entry *entry)
{
    struct intent intent = {0};
    (void)intent_decode(entry->stored, &intent);
    return intent;
}

/* A user who may not read the decision can only wait until the intent is gone. */
static struct decision await_decision(struct tx_entry *entry)
{
    struct tx *tx = entry->tx;
    struct bytes key = intent_of(entry).decision_key;
    struct skv_command get = tx__command(SKV_GET, key);
    for (uint64_t since_ms = loop_monotonic_ms();; tx__wait(tx, since_ms)) {
        struct skv_result result;
        int code = store_run(tx->store, &get, 1, &result);
        tx__adopt(tx, &result, 1);
        struct bytes value = bytes_of(result.value, result.value_size);
        if (code == SKV_OK) {
            return (struct decision){key, result.version, bytes_equal(value, DECISION_COMMITTED)};
        }
        if (code != SKV_DENIED) {
            tx_fail(tx, SKV_NOT_DONE, code);
        }
        if (tx__is_stale(entry)) {
            tx_retry(tx);
        }
    }
}

/* An intent's own TTL, `left_ms`, gives its age by the cluster's clock. */
static struct intent_value outcome_of(const struct tx_entry *entry, bool committed, int64_t left_ms)
{
    struct intent intent = intent_of(entry);
    struct intent_value value = committed ? intent.after : intent.before;
    if (value.ttl_ms == 0) {
        return value;
    }
    value.ttl_ms -= left_ms > LAYOUT_TTL_MS_MAX ? SKV_TTL_MS_MAX - left_ms : 0;
    return value.ttl_ms > 0 ? value : (struct intent_value){BYTES_EMPTY, 0};
}

/* The first of the entries, and the following ones that share its decision and fit into one write. */
static struct tx_list take_window(struct tx_list *entries)
{
    struct tx_list window = {.items = entries->items};
    struct bytes decision_key = intent_of(entries->items[0]).decision_key;
    for (size_t bytes = 0;
         window.count < entries->count && window.count < WINDOW_INTENTS && bytes < WINDOW_BYTES;
         window.count++) {
        const struct tx_entry *entry = entries->items[window.count];
        if (!bytes_equal(intent_of(entry).decision_key, decision_key)) {
            break;
        }
        bytes += entry->stored.size + 2 * entry->row_key.size;
    }
    entries->items += window.count;
    entries->count -= window.count;
    return window;
}

/* Writes the outcomes if *may_write, and clears that after a refusal. The entries then keep the
 * outcomes only in memory: the user may not write, or the disk is full. */
static void resolve_window(struct tx *tx, const struct tx_list *window, bool *may_write)
{
    struct decision decision = await_decision(window->items[0]);
    const struct skv_result *ttls = tx__read_heads(tx, window, SKV_TTL, NULL);
    struct intent_value outcomes[WINDOW_INTENTS];
    struct txn_step steps[2 + 2 * WINDOW_INTENTS];
    steps[0] =
        (struct txn_step){.kind = TXN_IF_VERSION, .key = decision.key, .version = decision.version};
    uint64_t versions[WINDOW_INTENTS];
    size_t count = window->count;
    for (size_t i = 0; i < count; i++) {
        const struct tx_entry *entry = window->items[i];
        versions[i] = entry->version;
        outcomes[i] = outcome_of(entry, decision.committed, skv_result_ttl_ms(&ttls[i]));
        steps[1 + 2 * i] = tx__version_step(entry);
        steps[2 + 2 * i] = tx__head_step(entry, outcomes[i].object, outcomes[i].ttl_ms);
    }
    size_t step_count = 1 + 2 * count;
    if (decision.version != 0 && !decision.committed) {
        steps[step_count++] = (struct txn_step){.kind = TXN_DELETE, .key = decision.key};
    }
    if (*may_write) {
        struct skv_command command = tx__pack(tx, steps, step_count);
        struct skv_result result;
        command.timeout_ms = TX_REPAIR_TIMEOUT_MS;
        int code = store_run(tx->store, &command, 1, &result);
        *may_write = code == SKV_OK || code == SKV_VERSION_MISMATCH;
        if (!*may_write && tx->reads_as_stored) {
            tx_fail(tx, SKV_NOT_DONE, code);
        }
    }
    tx__fetch(tx, window);
    for (size_t i = 0; i < count && !*may_write; i++) {
        struct tx_entry *entry = window->items[i];
        if (entry->version == versions[i]) {
            entry->is_intent = true;
            entry->span.since_id = 0; /* the decision may be newer than the row */
            entry->stored = outcomes[i].object;
            entry->intent_ttl_ms = outcomes[i].ttl_ms;
        }
    }
}

void intents_resolve(struct tx *tx, const struct tx_list *entries)
{
    for (bool may_write = true;;) {
        struct tx_list intents = {0};
        for (size_t i = 0; i < entries->count; i++) {
            struct tx_entry *entry = entries->items[i];
            struct intent intent;
            fiber_work(FIBER_ITEM_WORK);
            if (!entry->is_intent && intent_decode(entry->stored, &intent)) {
                tx__push(tx, &intents, entry);
            }
        }
        if (intents.count == 0) {
            return;
        }
        tx__wait(tx, loop_monotonic_ms());
        while (intents.count > 0) {
            struct tx_list window = take_window(&intents);
            resolve_window(tx, &window, &may_write);
        }
    }
}

struct bytes intent_resolve_frozen(struct tx *tx, struct bytes value)
{
    struct intent intent;
    if (!intent_decode(value, &intent)) {
        return value;
    }
    struct skv_command get = tx__command(SKV_GET, intent.decision_key);
    const struct skv_result *decision = tx__read_frozen(tx, &get, 1);
    return bytes_equal(bytes_of(decision->value, decision->value_size), DECISION_COMMITTED)
               ? intent.after.object
               : intent.before.object;
}
