/* A transaction's lifetime, memory and failures, and how its caller waits. */
#include "client/interactive/internal.h"

#include "base/min_max.h"
#include "base/threads/condition.h"
#include "client/batching.h"
#include "client/sized_options.h"

#include <stdio.h>

/* ---- waiting ---- */

uint64_t tx__now_ns(const struct skv_tx *tx)
{
    return clock_now_ns(tx->client->clock);
}

uint32_t tx__left_ms(const struct skv_tx *tx)
{
    return (uint32_t)((tx->deadline_ns - min_of(tx->deadline_ns, tx__now_ns(tx))) / NS_PER_MS);
}

int tx__wait_until(struct skv_tx *tx, uint64_t wake_ns)
{
    tx->wake_ns = min_of(wake_ns, tx->deadline_ns);
    return SKV_PENDING;
}

void tx__wake(void *context)
{
    struct skv_tx *tx = context;
    bool may_call = client__callbacks_begin();
    pthread_mutex_lock(&tx->mutex);
    tx->was_woken = true;
    pthread_cond_signal(&tx->woken);
    if (may_call && !tx->is_closed && tx->options.ready != NULL) {
        tx->options.ready(tx->options.ready_context);
    }
    pthread_mutex_unlock(&tx->mutex);
    client__callbacks_end();
}

int tx__run(struct skv_tx *tx, int (*step)(struct skv_tx *tx))
{
    for (;;) { /* every step ends at the deadline */
        tx->wake_ns = UINT64_MAX;
        int code = step(tx);
        if (code == SKV_PENDING && tx->timer != NULL && tx->wake_ns != UINT64_MAX) {
            rpc_timer_set(tx->timer, tx->wake_ns);
        }
        if (code != SKV_PENDING || tx->timer != NULL) {
            return code;
        }
        pthread_mutex_lock(&tx->mutex);
        while (!tx->was_woken && condition_wait_until(&tx->woken, &tx->mutex, tx->wake_ns)) {
        }
        tx->was_woken = false;
        pthread_mutex_unlock(&tx->mutex);
    }
}

/* ---- failures ---- */

int tx__check(struct skv_tx *tx)
{
    if (client__is_inherited(tx->client)) {
        return tx__note(tx, SKV_SHUTDOWN);
    }
    return tx->failure == SKV_OK && tx->phase != FINISH_IDLE ? SKV_INVALID : tx->failure;
}

int tx__note(struct skv_tx *tx, int code)
{
    if (code == SKV_OK || code == SKV_PENDING || tx->failure != SKV_OK) {
        return code;
    }
    tx->failure = code;
    if (tx->why[0] == '\0' && code == SKV_TOO_LARGE) {
        (void)snprintf(
            tx->why, sizeof(tx->why),
            "a key exceeds %d bytes, a value %u MiB, or the transaction %d MiB%s; use smaller ones",
            SKV_KEY_BYTES_MAX, SKV_VALUE_BYTES_MAX >> 20, SKV_TX_BYTES_MAX >> 20,
            tx->set_charge != NULL ? " or what the server's --memory allows" : "");
    } else if (tx->why[0] == '\0') {
        client_reason(tx->client, code, tx->why, sizeof(tx->why));
    }
    return code;
}

int tx__conflict(struct skv_tx *tx, struct bytes key)
{
    tx->conflict_hash = tx__hash(key);
    return SKV_CONFLICT;
}

const char *skv_tx_error(struct skv_tx *tx)
{
    return tx->why;
}

/* ---- memory ---- */

static size_t total_bytes(const struct skv_tx *tx)
{
    size_t total = 0;
    for (size_t i = 0; i < TX_MEMORY_KINDS; i++) {
        total += tx->bytes[i];
    }
    return total;
}

/* A commit copies the steps about three times. */
static size_t peak_bytes(const struct skv_tx *tx)
{
    return total_bytes(tx) + 3 * tx->bytes[TX_MEMORY_ATTEMPT] + tx->bytes[TX_MEMORY_KEYS];
}

int tx__charge(struct skv_tx *tx, enum tx_memory kind, size_t bytes)
{
    pthread_mutex_lock(&tx->mutex);
    tx->bytes[kind] += bytes;
    int code = total_bytes(tx) > SKV_TX_BYTES_MAX ? SKV_TOO_LARGE : SKV_OK;
    if (code == SKV_OK && tx->charge.budget != NULL &&
        !tx->set_charge(&tx->charge, peak_bytes(tx))) {
        code = peak_bytes(tx) > budget_limit(tx->charge.budget) / 4 * 3 ? SKV_TOO_LARGE : SKV_BUSY;
    }
    tx->bytes[kind] -= code != SKV_OK ? bytes : 0;
    pthread_mutex_unlock(&tx->mutex);
    return code;
}

void tx__uncharge(struct skv_tx *tx, enum tx_memory kind)
{
    pthread_mutex_lock(&tx->mutex);
    tx->bytes[kind] = 0;
    if (tx->charge.budget != NULL) {
        charge_force(&tx->charge, peak_bytes(tx));
    }
    pthread_mutex_unlock(&tx->mutex);
}

void client_tx_set_account(struct skv_tx *tx, uint64_t account, client_tx_charge_fn set_charge)
{
    tx->set_charge = set_charge;
    tx->charge = (struct charge){.budget = budget_client_memory(), .account = account};
}

/* ---- lifetime ---- */

int skv_tx_open(struct skv_client *client, const struct skv_tx_options *options,
                struct skv_tx **out)
{
    if (client__is_inherited(client)) {
        return SKV_SHUTDOWN;
    }
    if (!sized_options_check(options, sizeof(*options), "skv_tx_options", NULL, 0) ||
        options->timeout_ms > UINT32_MAX) {
        return SKV_INVALID;
    }
    uint64_t timeout_ms =
        options->timeout_ms != 0 ? options->timeout_ms : SKV_TX_TIMEOUT_MS_DEFAULT;
    struct skv_tx *tx = mem_calloc(1, sizeof(*tx));
    tx->client = client;
    tx->options = *options;
    tx->map = client_shard_map(client);
    tx->began_ns = tx__now_ns(tx);
    tx->deadline_ns = tx->began_ns + timeout_ms * NS_PER_MS;
    tx->references = 1;
    pthread_mutex_init(&tx->mutex, NULL);
    condition_init(&tx->woken);
    tx->timer = options->ready != NULL ? rpc_timer_create(client->rpc, tx__wake, tx) : NULL;
    (void)tx__note(tx, tx->map == NULL ? SKV_UNAVAILABLE : SKV_OK);
    *out = tx;
    return SKV_OK;
}

void tx__clear_attempt(struct skv_tx *tx)
{
    tx__clear_round(tx);
    tx__clear_read(tx);
    tx__clear_rows(tx);
    for (size_t i = 0; i < hash_table_count(&tx->keys); i++) {
        struct tx_key *key = hash_table_at(&tx->keys, i);
        ARRAY_DEINIT(&key->writes);
        *key = (struct tx_key){.name = key->name, .wanted = key->wanted};
    }
    for (size_t i = 0; i < tx->steps.count; i++) {
        free((void *)tx->steps.items[i].value.data);
    }
    ARRAY_DEINIT(&tx->steps);
    ARRAY_DEINIT(&tx->reads);
    ARRAY_DEINIT(&tx->scans);
    buf_deinit(&tx->ticket);
    tx__uncharge(tx, TX_MEMORY_ATTEMPT);
    tx->failure = SKV_OK;
    tx->why[0] = '\0';
}

void tx__unref(struct skv_tx *tx)
{
    if (--tx->references > 0) {
        return;
    }
    tx__clear_attempt(tx);
    tx__free_reservation(tx);
    shard_map_unref(tx->map);
    for (size_t i = 0; i < hash_table_count(&tx->keys); i++) {
        free(hash_table_at(&tx->keys, i));
    }
    hash_table_deinit(&tx->keys);
    for (size_t i = 0; i < tx->ranges.count; i++) {
        scan_range_deinit(&tx->ranges.items[i]->bounds);
        free(tx->ranges.items[i]);
    }
    ARRAY_DEINIT(&tx->ranges);
    charge_release(&tx->charge);
    pthread_cond_destroy(&tx->woken);
    pthread_mutex_destroy(&tx->mutex);
    free(tx);
}

void skv_tx_close(struct skv_tx *tx)
{
    if (tx == NULL || client__is_inherited(tx->client)) {
        return;
    }
    pthread_mutex_lock(&tx->mutex);
    tx->is_closed = true;
    pthread_mutex_unlock(&tx->mutex);
    if (tx->timer != NULL) {
        rpc_timer_destroy(tx->timer);
    }
    skv_scan_close(tx->scanner.scan);
    tx__leave_queue(tx);
    tx__unref(tx);
}

int skv_transact(struct skv_client *client, skv_tx_fn function, void *context, uint32_t timeout_ms,
                 struct skv_result *result)
{
    const struct skv_tx_options options = {.size = sizeof(options), .timeout_ms = timeout_ms};
    struct skv_tx *tx = NULL;
    int code = skv_tx_open(client, &options, &tx);
    if (code != SKV_OK) {
        *result = (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
        return code;
    }
    do {
        code = function(tx, context);
    } while (skv_tx_finish(tx, code == SKV_OK, result) == SKV_RETRY);
    skv_tx_close(tx);
    if (code != SKV_OK && result->code == SKV_CANCELED) {
        result->code = code;
    }
    return result->code;
}
