#include "shardkv/service/scan_bundle.h"

#include "proto/ranges/scan/scan_parts.h"
#include "shardkv/service/limits/charges.h"

#include <pthread.h>
#include <stdlib.h>

enum {
    FULL_BYTES = 4 * 1024 * 1024,
    PART_HEAD_BYTES_MAX = 6, /* its tag and size */
};
_Static_assert(FULL_BYTES + RESULTS_BYTES_MAX < MESSAGE_BYTES_MAX, "a largest row still fits");

struct scan_bundle {
    struct rpc_call *call;
    uint32_t count;
    pthread_mutex_t mutex; /* guards the rest */
    uint32_t answered_count;
    size_t bytes;
    struct charge memory;
    struct buf answers[];
};

struct scan_bundle *scan_bundle_create(struct rpc_call *call, uint32_t count)
{
    struct scan_bundle *bundle = mem_calloc(1, sizeof(*bundle) + count * sizeof(struct buf));
    bundle->call = call;
    bundle->count = count;
    bundle->memory = charge_for_memory(rpc_call_account(call));
    pthread_mutex_init(&bundle->mutex, NULL);
    return bundle;
}

bool scan_bundle_is_full(struct scan_bundle *bundle)
{
    pthread_mutex_lock(&bundle->mutex);
    bool is_full = bundle->bytes >= FULL_BYTES;
    pthread_mutex_unlock(&bundle->mutex);
    return is_full;
}

/* takes `bundle` */
static void reply(struct scan_bundle *bundle)
{
    struct buf message = {0};
    (void)buf_reserve(&message, bundle->bytes + ((size_t)bundle->count + 1) * PART_HEAD_BYTES_MAX);
    for (uint32_t i = 0; i < bundle->count; i++) {
        scan_parts_append(&message, buf_view(&bundle->answers[i]));
        buf_deinit(&bundle->answers[i]);
    }
    charge_release(&bundle->memory);
    rpc_call_outcome(bundle->call, 0);
    rpc_call_reply(bundle->call, &message);
    buf_deinit(&message);
    pthread_mutex_destroy(&bundle->mutex);
    free(bundle);
}

void scan_bundle_answer(struct scan_bundle *bundle, uint32_t part,
                        const struct msg_scan_response *response)
{
    pthread_mutex_lock(&bundle->mutex);
    if (response != NULL && bundle->bytes < FULL_BYTES) {
        msg_scan_response_encode(response, &bundle->answers[part]);
        bundle->bytes += bundle->answers[part].size;
        charge_force(&bundle->memory, bundle->bytes);
    }
    bool is_last = ++bundle->answered_count == bundle->count;
    pthread_mutex_unlock(&bundle->mutex);
    if (is_last) {
        reply(bundle);
    }
}
