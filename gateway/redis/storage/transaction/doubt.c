/* Learns the outcome of a commit after its timeout, through a request ID
 * (docs/internals/transactions.md).
 *
 * Blocking pops use this. It only asks, and never executes the commit late, because that could
 * overwrite newer writes. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

enum { SETTLE_MS_MAX = REQUEST_WINDOW_MS / 2, RETRY_MS = 200 };

struct tx_doubt {
    struct request_id id;
    uint64_t sent_ms;
    struct skv_command command; /* points into this struct */
    struct skv_update update;
    uint8_t data[];
};

void tx_track_outcome(struct tx *tx)
{
    tx->tracks_outcome = true;
}

static struct tx_doubt *copy_command(struct skv_command command)
{
    ASSERT(command.value != NULL);
    const struct skv_update *update = command.op != SKV_TXN ? command.value : NULL;
    struct bytes value = update != NULL ? bytes_of(update->value, update->value_size)
                                        : bytes_of(command.value, command.value_size);
    struct tx_doubt *doubt = mem_calloc(1, sizeof(*doubt) + command.key_size + value.size);
    doubt->command = command;
    doubt->command.key = memcpy(doubt->data, command.key, command.key_size);
    doubt->command.value = memcpy(doubt->data + command.key_size, value.data, value.size);
    if (update != NULL) {
        doubt->update = *update;
        doubt->update.value = doubt->command.value;
        doubt->command.value = &doubt->update;
    }
    return doubt;
}

struct skv_result tx__write_tracked(struct tx *tx, struct skv_command command)
{
    static struct request_id last_id;
    while (last_id.part[0] == 0) {
        last_id = (struct request_id){{rng_seed_from_system(), rng_seed_from_system()}};
    }
    last_id.part[1]++;
    struct request_id id = last_id;
    uint64_t sent_ms = loop_monotonic_ms();
    struct skv_result result = tx__may_overdraw(tx)
                                   ? store_run_removal(tx->store, command, id, tx__lock_wait(tx))
                                   : store_run_once(tx->store, command, id, tx__lock_wait(tx));
    if (result.outcome == SKV_UNKNOWN) {
        tx->result->doubt = copy_command(command);
        tx->result->doubt->id = id;
        tx->result->doubt->sent_ms = sent_ms;
    }
    return result;
}

/* Any other refusal says nothing about the first attempt. */
static bool is_final(struct skv_result result)
{
    return result.outcome == SKV_DONE ||
           (result.outcome == SKV_NOT_DONE && result.code == SKV_VERSION_MISMATCH);
}

enum skv_outcome tx_settle(struct store *store, struct tx_doubt *doubt)
{
    enum skv_outcome outcome = SKV_UNKNOWN;
    while (outcome == SKV_UNKNOWN && loop_monotonic_ms() - doubt->sent_ms < SETTLE_MS_MAX) {
        struct skv_result result = store_settle(store, doubt->command, doubt->id);
        if (is_final(result)) {
            outcome = result.outcome;
            log_event(LOG_INFO, "redis.commit_settled", "executed=%d", outcome == SKV_DONE);
        } else {
            fiber_sleep_ms(RETRY_MS);
        }
    }
    free(doubt);
    return outcome;
}
