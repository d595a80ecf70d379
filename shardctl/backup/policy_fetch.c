/* See policy_fetch.h. */
#include "shardctl/backup/policy_fetch.h"

#include "base/containers/array.h"
#include "base/threads/thread.h"
#include "proto/methods.h"
#include <pthread.h>
#include <stdatomic.h>

#define POLL_TIMEOUT_NS (2 * NS_PER_S)

/* Appends the encoded policy to `out`. */
static int query_roles(struct ctl *ctl, struct buf *out, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    const struct msg_query_roles_request message = {.header = {.cluster_id = ctl->cluster_id},
                                                    .with_quotas = true,
                                                    .with_credentials = true,
                                                    .with_rotations = true};
    struct msg_query_roles_response response = {0};
    struct buf request = {0};
    struct buf reply = {0};
    msg_query_roles_request_encode(&message, &request);
    int error = ctl_call(ctl, METHOD_CONTROLLER_QUERY_ROLES, &request, &reply, text,
                         RPC_ERROR_TEXT_BYTES_MAX);
    error = error != 0 ? error : msg_query_roles_response_decode(buf_view(&reply), &response);
    if (error == 0) {
        buf_append_bytes(out, response.roles);
    }
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

int policy_fetch(struct ctl *ctl, struct saved_policy *policy)
{
    /* The version comes first: any user may ask for it, and it adds nothing to the audit log. */
    struct msg_query_response response;
    int code = ctl_query_more(ctl, (struct msg_query_request){.latest = true}, &response);
    struct saved_policy fetched = {.recorded = true, .version = response.roles_version};
    msg_query_response_deinit(&response);
    if (code != CTL_DONE || (policy->recorded && policy->version >= fetched.version)) {
        return code;
    }
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    int error = query_roles(ctl, &fetched.data, text);
    if (error == 0 || error == ERR_DENIED) {
        uint64_t now_ms = clock_wall_ns(ctl->clock) / NS_PER_MS;
        fetched.version = error == 0 ? roles_version_of(buf_view(&fetched.data)) : fetched.version;
        /* A version is the time of the change, by the clock of the controllers' leader. */
        fetched.time_ms = fetched.version < now_ms ? fetched.version : now_ms;
        saved_policy_update(policy, &fetched);
    } else {
        code = ctl_fail_error(ctl, error, true, text);
    }
    saved_policy_deinit(&fetched);
    return code;
}

void policy_warn_if_denied(const struct saved_policy *policy)
{
    if (saved_policy_is_denied(policy)) {
        (void)fprintf(stderr, "warning: users, roles and quotas are not saved; to include them, "
                              "run the backup as a user with the role 'admin'\n");
    }
}

/* ---- the tracker ---- */

struct policy_changes {
    ARRAY(struct saved_policy) list;
};

struct policy_tracker {
    uint64_t poll_every_ns;
    atomic_bool unreachable;
    struct saved_policy written; /* used by policy_tracker_write alone */

    pthread_mutex_t poll_mutex; /* guards the next three; taken before `mutex` */
    struct ctl ctl;
    struct saved_policy newest;
    uint64_t polled_ms; /* when the last successful poll began */

    pthread_mutex_t mutex; /* guards the rest */
    struct policy_changes unwritten;
};

/* Queues the newest policy for the journal. */
static void add_record(struct policy_tracker *tracker, struct policy_gap unseen)
{
    struct saved_policy copy = {0};
    saved_policy_update(&copy, &tracker->newest);
    copy.unseen = unseen;
    pthread_mutex_lock(&tracker->mutex);
    ARRAY_PUSH(&tracker->unwritten.list, copy);
    pthread_mutex_unlock(&tracker->mutex);
}

static void poll_once(struct policy_tracker *tracker)
{
    pthread_mutex_lock(&tracker->poll_mutex);
    struct saved_policy *newest = &tracker->newest;
    bool was_recorded = newest->recorded;
    uint64_t version = newest->version;
    uint64_t began_ms = clock_wall_ns(tracker->ctl.clock) / NS_PER_MS;
    bool failed = policy_fetch(&tracker->ctl, newest) != CTL_DONE;
    bool had_failed = atomic_exchange(&tracker->unreachable, failed);
    const struct policy_gap unseen = {
        .from_ms = tracker->polled_ms < began_ms ? tracker->polled_ms : began_ms,
        .to_ms = failed ? POLICY_GAP_OPEN : clock_wall_ns(tracker->ctl.clock) / NS_PER_MS};
    tracker->polled_ms = failed ? tracker->polled_ms : began_ms;
    if (failed && !had_failed) {
        (void)fprintf(stderr, "note: cannot query the controllers; changes to users, roles and "
                              "quotas are recorded when they answer again\n");
    }
    if (newest->recorded != was_recorded || newest->version != version) {
        /* The controllers' clock may be slow. */
        newest->time_ms = newest->time_ms > unseen.from_ms ? newest->time_ms : unseen.from_ms + 1;
        policy_warn_if_denied(newest);
        add_record(tracker, unseen);
    } else if (failed != had_failed && newest->recorded) {
        add_record(tracker, unseen);
    }
    pthread_mutex_unlock(&tracker->poll_mutex);
}

static void *poll_until_exit(void *context)
{
    struct policy_tracker *tracker = context;
    for (;;) {
        poll_once(tracker);
        thread_sleep_ns(tracker->poll_every_ns);
    }
    return NULL;
}

struct policy_tracker *policy_tracker_start(const struct ctl *ctl, uint64_t since_ms,
                                            uint64_t poll_every_ns)
{
    struct policy_tracker *tracker = mem_calloc(1, sizeof(*tracker));
    pthread_t thread;
    tracker->poll_every_ns = poll_every_ns;
    tracker->polled_ms = since_ms;
    tracker->ctl = *ctl;
    tracker->ctl.quiet = true;
    tracker->ctl.timeout_ns = POLL_TIMEOUT_NS;
    (void)pthread_mutex_init(&tracker->poll_mutex, NULL);
    (void)pthread_mutex_init(&tracker->mutex, NULL);
    if (pthread_create(&thread, NULL, poll_until_exit, tracker) != 0) {
        free(tracker);
        return NULL;
    }
    return tracker;
}

void policy_tracker_sync(struct policy_tracker *tracker)
{
    if (!atomic_load(&tracker->unreachable)) {
        poll_once(tracker);
    }
}

void policy_tracker_write(struct policy_tracker *tracker, struct journal_writer *writer,
                          uint64_t group, bool new_file)
{
    pthread_mutex_lock(&tracker->mutex);
    struct policy_changes changes = tracker->unwritten;
    tracker->unwritten = (struct policy_changes){0};
    pthread_mutex_unlock(&tracker->mutex);
    if (new_file && tracker->written.recorded) {
        saved_policy_write(&tracker->written, writer, group);
    }
    for (size_t i = 0; i < changes.list.count; i++) {
        saved_policy_deinit(&tracker->written);
        tracker->written = changes.list.items[i];
        saved_policy_write(&tracker->written, writer, group);
    }
    ARRAY_DEINIT(&changes.list);
}
