/* Runs a transaction's commands, and collects their results. */
#include "client/interactive/internal.h"

#include "base/min_max.h"
#include "client/batching.h"
#include "client/caller.h"

enum { RUNNING_MAX = 512, FULL_CLIENT_WAIT_MS = 5 };

void tx__add_call(struct skv_tx *tx, struct tx_call call)
{
    call.tx = tx;
    ARRAY_PUSH(&tx->round.calls, call);
}

void tx__clear_round(struct skv_tx *tx)
{
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        buf_deinit(&tx->round.calls.items[i].value);
        skv_result_free(&tx->round.calls.items[i].result);
    }
    ARRAY_DEINIT(&tx->round.calls);
    tx->round = (struct tx_round){0};
}

/* A thread of the library. */
static void on_result(void *context, const struct skv_result *result)
{
    struct tx_call *call = context;
    struct skv_tx *tx = call->tx;
    size_t size = call->op == SKV_GET ? result->value_size : 0;
    int code = size > 0 ? tx__charge(tx, TX_MEMORY_VALUES, size) : SKV_OK;
    if (code == SKV_OK) {
        void *copy = size > 0 ? mem_dup(result->value, size) : NULL;
        call->result =
            (struct skv_result){result->outcome, result->code, result->version, copy, size, copy};
        call->span = client_read_span();
    } else {
        call->result = (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
    }
    if (--tx->running_count == 0) {
        tx__wake(tx);
    }
    tx__unref(tx);
}

static bool is_closed(void *context)
{
    return ((struct skv_tx *)context)->is_closed;
}

static int start_calls(struct skv_tx *tx, uint32_t timeout_ms)
{
    struct tx_round *round = &tx->round;
    struct tx_call *calls = round->calls.items + round->started_count;
    uint32_t count = (uint32_t)min_of(round->calls.count - round->started_count, RUNNING_MAX);
    struct skv_command *commands = mem_calloc(count, sizeof(*commands));
    void *contexts[RUNNING_MAX];
    for (uint32_t i = 0; i < count; i++) {
        commands[i] = (struct skv_command){.op = calls[i].op,
                                           .key = calls[i].key.data,
                                           .key_size = calls[i].key.size,
                                           .value = calls[i].value.data,
                                           .value_size = calls[i].value.size,
                                           .timeout_ms = timeout_ms};
        contexts[i] = &calls[i];
    }
    tx->references += count;
    tx->running_count += count;
    atomic_uint started = 1;
    struct client_caller outer = client_caller_swap((struct client_caller){is_closed, tx});
    int error = count == 1 ? client_start_once(tx->client, commands, calls->id, round->manner,
                                               on_result, calls)
                           : client_start_together(tx->client, commands, NULL, count, round->manner,
                                                   on_result, contexts, &started);
    (void)client_caller_swap(outer);
    uint32_t started_count = error == 0 ? started : 0;
    tx->references -= count - started_count;
    tx->running_count -= count - started_count;
    round->started_count += started_count;
    free(commands);
    return client_code(error);
}

bool tx__round_is_done(struct skv_tx *tx)
{
    struct tx_round *round = &tx->round;
    while (tx->running_count == 0) {
        if (round->started_count == round->calls.count) {
            return true;
        }
        uint32_t timeout_ms = tx__left_ms(tx);
        tx->last_timeout_ms = timeout_ms;
        int code = timeout_ms > 0 ? start_calls(tx, timeout_ms) : SKV_TIMEOUT;
        if (code == SKV_BUSY) {
            (void)tx__wait_until(tx, tx__now_ns(tx) + FULL_CLIENT_WAIT_MS * NS_PER_MS);
            return false;
        }
        while (code != SKV_OK && round->started_count < round->calls.count) {
            round->calls.items[round->started_count++].result =
                (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
        }
    }
    return false;
}
