/* Start-time fair queuing (Goyal, Vin and Cheng). See fair_queue.h. */
#include "base/limits/fair_queue.h"

#include "base/bytes.h"

#include <stdlib.h>

struct fair_lane {
    uint64_t account;
    uint64_t bill;
    TAILQ_HEAD(, fair_item) items;
};

void fair_queue_deinit(struct fair_queue *queue)
{
    for (size_t i = 0; i < queue->lanes.count; i++) {
        free(queue->lanes.items[i]);
    }
    ARRAY_DEINIT(&queue->lanes);
    *queue = (struct fair_queue){0};
}

static struct fair_lane *lane_of(struct fair_queue *queue, uint64_t account)
{
    for (size_t i = 0; i < queue->lanes.count; i++) {
        if (queue->lanes.items[i]->account == account) {
            return queue->lanes.items[i];
        }
    }
    struct fair_lane *lane = mem_alloc(sizeof(*lane));
    *lane = (struct fair_lane){.account = account, .bill = queue->clock};
    TAILQ_INIT(&lane->items);
    ARRAY_PUSH(&queue->lanes, lane);
    return lane;
}

void fair_queue_push(struct fair_queue *queue, struct fair_item *item)
{
    struct fair_lane *lane = lane_of(queue, item->account);
    TAILQ_INSERT_TAIL(&lane->items, item, link);
    queue->count++;
}

void fair_queue_remove(struct fair_queue *queue, struct fair_item *item)
{
    struct fair_lane *lane = lane_of(queue, item->account);
    TAILQ_REMOVE(&lane->items, item, link);
    queue->count--;
}

static void drop_settled_lanes(struct fair_queue *queue)
{
    for (size_t i = queue->lanes.count; i-- > 0;) {
        struct fair_lane *lane = queue->lanes.items[i];
        if (TAILQ_EMPTY(&lane->items) && lane->bill <= queue->clock) {
            free(lane);
            ARRAY_REMOVE(&queue->lanes, i);
        }
    }
}

struct fair_item *fair_queue_pop(struct fair_queue *queue)
{
    return fair_queue_pop_ready(queue, NULL, NULL);
}

struct fair_item *fair_queue_pop_ready(struct fair_queue *queue, fair_ready_fn is_ready,
                                       const void *context)
{
    if (queue->count == 0) {
        fair_queue_deinit(queue);
        return NULL;
    }
    struct fair_lane *next = NULL;
    for (size_t i = 0; i < queue->lanes.count; i++) {
        struct fair_lane *lane = queue->lanes.items[i];
        if (!TAILQ_EMPTY(&lane->items) && (next == NULL || lane->bill < next->bill) &&
            (is_ready == NULL || is_ready(context, lane->account))) {
            next = lane;
        }
    }
    if (next == NULL) {
        return NULL;
    }
    struct fair_item *item = TAILQ_FIRST(&next->items);
    TAILQ_REMOVE(&next->items, item, link);
    queue->count--;
    queue->clock = next->bill++;
    drop_settled_lanes(queue);
    return item;
}

void fair_queue_bill(struct fair_queue *queue, uint64_t account, uint64_t cost)
{
    lane_of(queue, account)->bill += cost;
}
