/* Invariant: scans wait only while a bundle is in flight, whose end sends them. */
#include "client/scan/scan_bundler.h"

#include "base/assert.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/ranges/scan/scan_parts.h"

#include <pthread.h>
#include <stdlib.h>

struct bundled_scan {
    struct buf request;
    uint64_t deadline_ns;
    controller_done_fn done;
    void *context;
};

struct bundle {
    struct scan_bundler *bundler;
    uint32_t count;
    struct bundled_scan scans[SCAN_PARTS_MAX];
};

struct scan_bundler {
    struct controller_client *calls;
    const struct clock *clock;
    struct buf header;     /* the start of each request */
    pthread_mutex_t mutex; /* guards the rest */
    uint32_t flying_count;
    struct bundle *waiting;
};

/* Returns the scans that wait, and starts a new bundle. gives */
static struct bundle *take_waiting(struct scan_bundler *bundler)
{
    struct bundle *taken = bundler->waiting;
    bundler->waiting = mem_alloc(sizeof(*bundler->waiting));
    bundler->waiting->bundler = bundler;
    bundler->waiting->count = 0;
    return taken;
}

struct scan_bundler *scan_bundler_create(struct controller_client *calls, const struct clock *clock,
                                         uint64_t cluster_id)
{
    struct scan_bundler *bundler = mem_calloc(1, sizeof(*bundler));
    bundler->calls = calls;
    bundler->clock = clock;
    msg_scan_request_encode(&(struct msg_scan_request){.header = {.cluster_id = cluster_id}},
                            &bundler->header);
    pthread_mutex_init(&bundler->mutex, NULL);
    (void)take_waiting(bundler);
    return bundler;
}

void scan_bundler_destroy(struct scan_bundler *bundler)
{
    ASSERT_CMP(bundler->waiting->count, ==, 0);
    free(bundler->waiting);
    buf_deinit(&bundler->header);
    pthread_mutex_destroy(&bundler->mutex);
    free(bundler);
}

/* takes `bundle` */
static void finish(struct bundle *bundle, int error, const char *text, struct bytes reply)
{
    const struct scan_bundler *bundler = bundle->bundler;
    struct scan_parts parts;
    bool is_answered =
        error == 0 && scan_parts_decode(reply, &parts) == 0 && parts.count == bundle->count;
    for (uint32_t i = 0; i < bundle->count; i++) {
        struct bundled_scan *scan = &bundle->scans[i];
        if (is_answered && parts.items[i].size > 0) {
            scan->done(scan->context, 0, "", parts.items[i]);
        } else if (clock_now_ns(bundler->clock) >= scan->deadline_ns) {
            scan->done(scan->context, error != 0 ? error : ERR_TIMEOUT, text, BYTES_EMPTY);
        } else {
            int refusal = controller_client_call(bundler->calls, METHOD_KV_SCAN, &scan->request,
                                                 scan->deadline_ns, scan->done, scan->context);
            if (refusal != 0) {
                scan->done(scan->context, refusal, "", BYTES_EMPTY);
            }
        }
        buf_deinit(&scan->request);
    }
    free(bundle);
}

static void answered(void *context, int error, const char *text, struct bytes reply);

/* Mutex held. After an error the scans still wait. */
static int send_waiting(struct scan_bundler *bundler)
{
    struct bundle *bundle = bundler->waiting;
    struct buf request = {0};
    buf_append_bytes(&request, buf_view(&bundler->header));
    for (uint32_t i = 0; i < bundle->count; i++) {
        scan_parts_append(&request, buf_view(&bundle->scans[i].request));
    }
    int error = controller_client_call(bundler->calls, METHOD_KV_SCAN, &request,
                                       bundle->scans[0].deadline_ns, answered, bundle);
    if (error == 0) {
        bundler->flying_count++;
        (void)take_waiting(bundler);
    }
    buf_deinit(&request);
    return error;
}

static void answered(void *context, int error, const char *text, struct bytes reply)
{
    struct bundle *bundle = context;
    struct scan_bundler *bundler = bundle->bundler;
    pthread_mutex_lock(&bundler->mutex);
    bundler->flying_count--;
    int refusal =
        bundler->waiting->count > 0 && bundler->flying_count == 0 ? send_waiting(bundler) : 0;
    struct bundle *unsent = refusal != 0 ? take_waiting(bundler) : NULL;
    pthread_mutex_unlock(&bundler->mutex);
    finish(bundle, error, text, reply);
    if (unsent != NULL) {
        finish(unsent, refusal, "", BYTES_EMPTY);
    }
}

int scan_bundler_call(struct scan_bundler *bundler, struct buf *request, uint64_t deadline_ns,
                      controller_done_fn done, void *context)
{
    pthread_mutex_lock(&bundler->mutex);
    struct bundle *bundle = bundler->waiting;
    bundle->scans[bundle->count++] = (struct bundled_scan){*request, deadline_ns, done, context};
    bool is_due = bundler->flying_count == 0 || bundle->count == SCAN_PARTS_MAX;
    int error = is_due ? send_waiting(bundler) : 0;
    if (error == 0) {
        *request = (struct buf){0};
    } else {
        bundle->count--;
    }
    pthread_mutex_unlock(&bundler->mutex);
    return error;
}
