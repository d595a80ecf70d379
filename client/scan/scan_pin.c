/* See scan_pin.h. */
#include "client/scan/scan_pin.h"

#include "base/assert.h"
#include "base/threads/semaphore.h"
#include "base/threads/thread.h"
#include "client/caller.h"

#include <stdlib.h>

#define RETRY_NS (20 * NS_PER_MS)

struct scan_pin {
    struct skv_client *client;
    struct scan_pin_options options;
    pthread_t thread;
    sem_t closing;
};

static bool is_closing(void *context)
{
    int value = 0;
    return sem_getvalue(&((struct scan_pin *)context)->closing, &value) == 0 && value > 0;
}

static void *run(void *context)
{
    struct scan_pin *pin = context;
    const struct scan_pin_options *options = &pin->options;
    struct cluster_snapshot snapshot;
    char why[RPC_ERROR_TEXT_BYTES_MAX];
    int error;
    bool again;
    (void)client_caller_swap((struct client_caller){is_closing, pin});
    do {
        error = cluster_snapshot_take(pin->client, &options->snapshot, &snapshot, why, sizeof(why));
        again = options->taken(options->context, error == 0 ? &snapshot : NULL, error, why);
    } while (error != 0 && again && !semaphore_wait_for(&pin->closing, RETRY_NS));
    if (error == 0) {
        cluster_snapshot_keep(pin->client, &snapshot, &pin->closing);
        cluster_snapshot_free(&snapshot);
    }
    return NULL;
}

static void pin_free(struct scan_pin *pin)
{
    (void)sem_destroy(&pin->closing);
    free(pin);
}

int scan_pin_create(struct skv_client *client, const struct scan_pin_options *options,
                    struct scan_pin **out)
{
    struct scan_pin *pin = mem_calloc(1, sizeof(*pin));
    pin->client = client;
    pin->options = *options;
    ASSERT(sem_init(&pin->closing, 0, 0) == 0);
    int error = thread_start(&pin->thread, "skv-scan-pin", run, pin);
    if (error != 0) {
        pin_free(pin);
        return error;
    }
    *out = pin;
    return 0;
}

void scan_pin_destroy(struct scan_pin *pin)
{
    if (pin == NULL) {
        return;
    }
    ASSERT(sem_post(&pin->closing) == 0);
    ASSERT(pthread_join(pin->thread, NULL) == 0);
    pin_free(pin);
}
