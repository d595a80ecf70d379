/* Proposes HOLD and PIN commands one at a time. A view is named by the index of its log entry, and
 * commands that are proposed together share an entry. Two views with one name could differ, and
 * releasing one would take the other away. Any thread; the queue is under service->mutex. */
#include "shardkv/service/service_internal.h"

#include <stdlib.h>

struct queued_hold {
    struct queued_hold *next;
    struct kv_service *service;
    struct kv_command command;
    node_done_fn done;
    void *context;
};

/* Ends the first hold, which it takes, and returns the next one. */
static struct queued_hold *complete(struct queued_hold *hold, int error,
                                    struct raft_position position, struct bytes result)
{
    struct kv_service *service = hold->service;
    pthread_mutex_lock(&service->mutex);
    struct queued_hold *next = hold->next;
    service->holds = next;
    pthread_mutex_unlock(&service->mutex);
    hold->done(hold->context, error, position, result);
    free(hold);
    return next;
}

static void applied(void *context, int error, struct raft_position position, struct bytes result);

static void propose_from(struct queued_hold *hold)
{
    while (hold != NULL) {
        int error = service__propose(hold->service, &hold->command, applied, hold);
        if (error == 0) {
            return;
        }
        hold = complete(hold, error, (struct raft_position){0}, BYTES_EMPTY);
    }
}

static void applied(void *context, int error, struct raft_position position, struct bytes result)
{
    propose_from(complete(context, error, position, result));
}

void service__propose_hold(struct kv_service *service, const struct kv_command *command,
                           node_done_fn done, void *context)
{
    struct queued_hold *hold = mem_alloc(sizeof(*hold));
    *hold = (struct queued_hold){
        .service = service, .command = *command, .done = done, .context = context};
    pthread_mutex_lock(&service->mutex);
    struct queued_hold **link = &service->holds;
    while (*link != NULL) {
        link = &(*link)->next;
    }
    *link = hold;
    bool first = link == &service->holds;
    pthread_mutex_unlock(&service->mutex);
    if (first) {
        propose_from(hold);
    }
}
