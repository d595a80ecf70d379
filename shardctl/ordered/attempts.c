/* Sends changes of the shard map, and retries while the cluster is not ready for them. */
#include "shardctl/ordered/ordered_internal.h"

#include "proto/methods.h"
#include "shardctl/settle.h"

#include <string.h>
#include <time.h>

#define PAUSE_MIN_NS (20 * NS_PER_MS)
#define PAUSE_MAX_NS (500 * NS_PER_MS)
#define NOTE_NS      (3 * NS_PER_S)

int ordered__send(struct ordered_run *run, struct msg_change_ranges_request *request)
{
    struct ctl *ctl = run->ctl;
    struct msg_change_response response = {0};
    struct buf bytes = {0};
    struct buf reply = {0};
    request->header.cluster_id = ctl->cluster_id;
    controller_client_next_ids(ctl->controller, &request->header.client_id,
                               &request->header.sequence);
    request->header.acked_below = request->header.sequence;
    msg_change_ranges_request_encode(request, &bytes);
    int error = ctl_call(ctl, METHOD_CONTROLLER_CHANGE_RANGES, &bytes, &reply, run->waits_for,
                         sizeof(run->waits_for));
    error = error != 0 ? error : msg_change_response_decode(buf_view(&reply), &response);
    buf_deinit(&bytes);
    buf_deinit(&reply);
    run->config_number = response.config_number;
    /* Groups report their version a moment after an upgrade or a restore. */
    if (error == ERR_UNSUPPORTED && request->action == RANGE_ACTION_FENCE) {
        run->version_deadline_ns =
            run->version_deadline_ns != 0 ? run->version_deadline_ns : ctl_deadline_ns(ctl);
        if (clock_now_ns(ctl->clock) < run->version_deadline_ns) {
            return ORDERED_AGAIN;
        }
    }
    return error == 0                      ? CTL_DONE
           : error == ERR_VERSION_MISMATCH ? ORDERED_AGAIN
                                           : ctl_fail_error(ctl, error, false, run->waits_for);
}

static int attempt_once(struct ordered_run *run, ordered_attempt_fn attempt)
{
    struct msg_query_response state;
    /* The controllers end a fence by themselves, so wait through their failover. */
    bool is_fenced = run->fence_config != 0;
    bool was_quiet = run->ctl->quiet;
    run->ctl->quiet |= is_fenced;
    int code = ctl_query_more(
        run->ctl, (struct msg_query_request){.latest = true, .with_moved = is_fenced}, &state);
    run->ctl->quiet = was_quiet;
    if (code == CTL_DONE) {
        run->config_number = state.config->number;
        code = attempt(run, &state);
    } else if (is_fenced) {
        (void)snprintf(run->waits_for, sizeof(run->waits_for), "the controllers do not answer");
        code = ORDERED_AGAIN;
    }
    msg_query_response_deinit(&state);
    return code;
}

int ordered__repeat(struct ordered_run *run, ordered_attempt_fn attempt)
{
    int code = attempt_once(run, attempt); /* may wait for the operator */
    uint64_t began_ns = clock_now_ns(run->ctl->clock);
    bool is_noted = false;
    while (code == ORDERED_AGAIN) {
        uint64_t waited_ns = clock_now_ns(run->ctl->clock) - began_ns;
        if (waited_ns >= run->timeout_ns) {
            code = ctl_fail(run->ctl, run->fence_config != 0 ? CTL_UNKNOWN : CTL_NOT_SETTLED,
                            "timed out: %s; see 'shardctl status' and 'shardctl ordered list'",
                            run->waits_for);
            break;
        }
        if (waited_ns >= NOTE_NS && !is_noted) {
            fprintf(stderr, "waiting: %s\n", run->waits_for);
            is_noted = true;
        }
        uint64_t pause_ns = PAUSE_MIN_NS + waited_ns / 4;
        pause_ns = pause_ns < PAUSE_MAX_NS ? pause_ns : PAUSE_MAX_NS;
        (void)nanosleep(&(struct timespec){.tv_nsec = (long)pause_ns}, NULL);
        code = attempt_once(run, attempt);
    }
    buf_deinit(&run->merge_bound);
    return code;
}

int ordered_add(struct ctl *ctl, struct bytes prefix)
{
    struct ordered_run run = {.ctl = ctl, .key = prefix, .timeout_ns = SETTLE_TIMEOUT_NS};
    return ordered__repeat(&run, ordered__try_add);
}
