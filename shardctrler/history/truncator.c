/* See truncator.h. Groups repeat their reports, so a lost report or proposal only delays a truncation. */
#include "shardctrler/history/truncator.h"

#include "base/clock.h"
#include "raft/runtime/node.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#define POLL_INTERVAL_NS NS_PER_S

struct truncator {
    struct config_machine *machine;
    pthread_mutex_t mutex; /* guards what follows */
    uint64_t next_poll_ns;
    uint32_t report_count;
    struct history_report reports[HISTORY_REPORTS_MAX];
};

struct truncator *truncator_create(struct config_machine *machine)
{
    struct truncator *truncator = mem_calloc(1, sizeof(*truncator));
    truncator->machine = machine;
    pthread_mutex_init(&truncator->mutex, NULL);
    return truncator;
}

void truncator_destroy(struct truncator *truncator)
{
    pthread_mutex_destroy(&truncator->mutex);
    free(truncator);
}

void truncator_report(struct truncator *truncator, const struct history_report *report)
{
    pthread_mutex_lock(&truncator->mutex);
    uint32_t at = 0;
    while (at < truncator->report_count &&
           (truncator->reports[at].group_id != report->group_id ||
            truncator->reports[at].instance_id != report->instance_id)) {
        at++;
    }
    if (at < HISTORY_REPORTS_MAX) {
        truncator->reports[at] = *report;
        truncator->report_count += at == truncator->report_count;
    }
    pthread_mutex_unlock(&truncator->mutex);
}

static void ignore_result(void *context, int error, struct raft_position position,
                          struct bytes result)
{
    (void)context;
    (void)error;
    (void)position;
    (void)result;
}

static void propose(struct node *node, struct bytes reports)
{
    struct buf payload = {0};
    put_u8(&payload, CONFIG_COMMAND_TRUNCATE);
    buf_append_bytes(&payload, reports);
    struct blob *owner = blob_take_buf(&payload);
    (void)!node_propose(node, blob_view(owner), owner, ignore_result, NULL);
    blob_unref(owner);
}

void truncator_lift_limit(struct node *node)
{
    propose(node, BYTES_EMPTY);
}

/* False: the last poll is too recent. */
static bool take_reports(struct truncator *truncator, struct buf *out)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    pthread_mutex_lock(&truncator->mutex);
    bool is_due = now_ns >= truncator->next_poll_ns;
    if (is_due) {
        truncator->next_poll_ns = now_ns + POLL_INTERVAL_NS;
        for (uint32_t i = 0; i < truncator->report_count; i++) {
            history_report_encode(&truncator->reports[i], out);
        }
        truncator->report_count = 0;
    }
    pthread_mutex_unlock(&truncator->mutex);
    return is_due;
}

void truncator_poll(struct truncator *truncator, struct node *node)
{
    struct buf reports = {0};
    if (take_reports(truncator, &reports) &&
        config_machine_wants_truncation(truncator->machine, buf_view(&reports))) {
        propose(node, buf_view(&reports));
    }
    buf_deinit(&reports);
}

void truncator_explain(struct config_machine *machine, uint64_t number, char why[TEXT_BYTES_MAX])
{
    (void)snprintf(why, TEXT_BYTES_MAX,
                   "config %" PRIu64
                   " was truncated; the controllers keep the configs from %" PRIu64 " on",
                   number, config_machine_complete_from(machine));
}
