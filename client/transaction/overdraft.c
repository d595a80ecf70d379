/* See overdraft.h. The callbacks of one window of gets share `left`; the last one continues. */
#include "client/transaction/overdraft.h"

#include "client/client_internal.h"
#include "client/transaction/txn_start.h"
#include "proto/access.h"
#include "proto/counter.h"
#include "proto/transaction.h"

#include <stdatomic.h>
#include <stdlib.h>

enum { WINDOW_GETS = 256, GETS_MAX = 16 * 1024 };

struct retry {
    struct ended_txn txn;
    struct buf packed;
    struct txn_step *steps; /* one for each key that is replaced or deleted */
    uint32_t count;
    uint32_t next;
    uint64_t written_bytes;
    _Atomic uint64_t freed_bytes;
    atomic_uint left;
    struct lookup {
        struct retry *retry;
        size_t key_size;
    } lookups[WINDOW_GETS];
};

static void finish(void *context, const struct skv_result *result)
{
    struct retry *retry = context;
    retry->txn.done(retry->txn.context, result);
    buf_deinit(&retry->packed);
    free(retry->steps);
    free(retry);
}

static void advance(struct retry *retry);

static void on_row(void *context, const struct skv_result *result)
{
    const struct lookup *lookup = context;
    struct retry *retry = lookup->retry;
    if (result->code == SKV_OK) {
        atomic_fetch_add(&retry->freed_bytes, lookup->key_size + result->value_size);
    }
    if (atomic_fetch_sub(&retry->left, 1) == 1) {
        retry->next += WINDOW_GETS;
        advance(retry);
    }
}

static int read_window(struct retry *retry, uint32_t timeout_ms)
{
    struct skv_command gets[WINDOW_GETS];
    void *contexts[WINDOW_GETS];
    uint32_t count = 0;
    for (; count < WINDOW_GETS && retry->next + count < retry->count; count++) {
        struct bytes key = retry->steps[retry->next + count].key;
        gets[count] = (struct skv_command){
            .op = SKV_GET, .key = key.data, .key_size = key.size, .timeout_ms = timeout_ms};
        retry->lookups[count] = (struct lookup){retry, key.size};
        contexts[count] = &retry->lookups[count];
    }
    return client_start_together(retry->txn.client, gets, NULL, count, 0, on_row, contexts,
                                 &retry->left);
}

static void advance(struct retry *retry)
{
    const struct ended_txn *txn = &retry->txn;
    uint64_t now_ns = clock_now_ns(txn->client->clock);
    uint32_t left_ms =
        now_ns < txn->deadline_ns ? (uint32_t)((txn->deadline_ns - now_ns) / NS_PER_MS) : 0;
    int error = ERR_NO_SPACE;
    if (left_ms > 0 && retry->count > 0) {
        if (atomic_load(&retry->freed_bytes) >= retry->written_bytes) {
            const struct skv_command command = {.op = SKV_TXN,
                                                .key = retry->steps->key.data,
                                                .key_size = retry->steps->key.size,
                                                .value = retry->packed.data,
                                                .value_size = retry->packed.size,
                                                .timeout_ms = left_ms};
            error = client_start_once(txn->client, &command, txn->request, CLIENT_OVERDRAFT, finish,
                                      retry);
        } else if (retry->next < retry->count) {
            error = read_window(retry, left_ms);
        }
    }
    if (error != 0) {
        finish(retry, &txn->result);
    }
}

static int compare_keys(const void *a, const void *b)
{
    return bytes_compare(((const struct txn_step *)a)->key, ((const struct txn_step *)b)->key);
}

static void list_replaced_keys(struct retry *retry, uint32_t step_count)
{
    struct txn_step *steps = retry->steps;
    uint32_t count = 0;
    for (uint32_t i = 0; i < step_count; i++) {
        struct txn_step step = steps[i];
        if (txn_step_writes(&step) && step.kind != TXN_DELETE) {
            retry->written_bytes +=
                step.key.size + (txn_step_increments(&step) ? COUNTER_BYTES_MAX : step.value.size);
        }
        if (txn_step_writes(&step) && step.kind != TXN_APPEND && count < GETS_MAX) {
            steps[count++] = step;
        }
    }
    qsort(steps, count, sizeof(*steps), compare_keys);
    for (uint32_t i = 0; i < count; i++) {
        if (i == 0 || !bytes_equal(steps[i].key, steps[retry->count - 1].key)) {
            steps[retry->count++] = steps[i];
        }
    }
}

void client__txn_deliver(const struct ended_txn *txn, struct buf *packed)
{
    if (client__txn_restart(txn, buf_view(packed))) {
        return;
    }
    const struct skv_result *result = &txn->result;
    bool is_full = result->code == SKV_NO_SPACE ||
                   (result->code == SKV_DENIED && result->version == RESULT_QUOTA_FULL);
    if (!is_full || result->outcome != SKV_NOT_DONE || (txn->manner & CLIENT_OVERDRAFT) != 0) {
        txn->done(txn->context, result);
        return;
    }
    struct retry *retry = mem_calloc(1, sizeof(*retry));
    retry->txn = *txn;
    retry->packed = *packed;
    *packed = (struct buf){0};
    uint32_t step_count = 0;
    if (txn_read_large(buf_view(&retry->packed), &retry->steps, &step_count) == 0) {
        list_replaced_keys(retry, step_count);
    }
    advance(retry);
}
