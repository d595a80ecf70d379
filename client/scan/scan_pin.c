/* See scan_pin.h. */
#include "client/scan/scan_pin.h"

#include "base/assert.h"
#include "base/threads/thread.h"

#include <stdlib.h>

#define RENEW_NS (60 * NS_PER_S)
#define RETRY_NS (20 * NS_PER_MS)

struct scan_pin {
    struct skv_client *client;
    struct scan_pin_options options;
    pthread_t thread;
    pthread_mutex_t mutex; /* guards `closing` */
    pthread_cond_t changed;
    bool closing;
};

/* False: the pin is being destroyed. */
static bool sleep_for(struct scan_pin *pin, uint64_t duration_ns)
{
    uint64_t until_ns = clock_now_ns(pin->client->clock) + duration_ns;
    const struct timespec until = {.tv_sec = (time_t)(until_ns / NS_PER_S),
                                   .tv_nsec = (long)(until_ns % NS_PER_S)};
    pthread_mutex_lock(&pin->mutex);
    while (!pin->closing && pthread_cond_timedwait(&pin->changed, &pin->mutex, &until) == 0) {
    }
    bool open = !pin->closing;
    pthread_mutex_unlock(&pin->mutex);
    return open;
}

static void *run(void *context)
{
    struct scan_pin *pin = context;
    const struct scan_pin_options *options = &pin->options;
    struct cluster_snapshot snapshot;
    char why[RPC_ERROR_TEXT_BYTES_MAX];
    int error;
    bool again;
    do {
        error = cluster_snapshot_take(pin->client, &options->snapshot, &snapshot, why, sizeof(why));
        again = options->taken(options->context, error == 0 ? &snapshot : NULL, error, why);
    } while (error != 0 && again && sleep_for(pin, RETRY_NS));
    if (error == 0) {
        while (sleep_for(pin, RENEW_NS)) {
            cluster_snapshot_renew(pin->client, &snapshot);
        }
        cluster_snapshot_unpin(pin->client, &snapshot);
        cluster_snapshot_free(&snapshot);
    }
    return NULL;
}

static void pin_free(struct scan_pin *pin)
{
    pthread_cond_destroy(&pin->changed);
    pthread_mutex_destroy(&pin->mutex);
    free(pin);
}

int scan_pin_create(struct skv_client *client, const struct scan_pin_options *options,
                    struct scan_pin **out)
{
    struct scan_pin *pin = mem_calloc(1, sizeof(*pin));
    pin->client = client;
    pin->options = *options;
    pthread_condattr_t attributes;
    ASSERT(pthread_mutex_init(&pin->mutex, NULL) == 0);
    ASSERT(pthread_condattr_init(&attributes) == 0);
    ASSERT(pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC) == 0);
    ASSERT(pthread_cond_init(&pin->changed, &attributes) == 0);
    pthread_condattr_destroy(&attributes);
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
    pthread_mutex_lock(&pin->mutex);
    pin->closing = true;
    pthread_cond_signal(&pin->changed);
    pthread_mutex_unlock(&pin->mutex);
    ASSERT(pthread_join(pin->thread, NULL) == 0);
    pin_free(pin);
}
