#include "gateway/redis/pubsub/reorder.h"

#include "gateway/common/runtime/fiber.h"

enum { ATTACHED_SORT_COUNT_MAX = 8192 };

static size_t find_commit(const struct reorder *reorder, uint64_t txn)
{
    size_t index = 0;
    while (index < reorder->commits.count && reorder->commits.items[index].txn != txn) {
        index++;
    }
    return index;
}

static void take_marker(struct reorder *reorder, const struct row_event *event,
                        struct channel_marker marker, size_t prefix_size)
{
    size_t index = find_commit(reorder, event->txn);
    bool is_open = index < reorder->commits.count;
    if (marker.opens && !is_open) {
        ARRAY_PUSH(&reorder->commits, (struct open_commit){event->txn, event->change->version});
    } else if (!marker.opens && is_open && marker.shared_bytes < prefix_size) {
        ARRAY_REMOVE(&reorder->commits, index);
    }
}

/* The array of messages may be half empty. */
static size_t cost_of(const struct channel_message *message)
{
    return 2 * sizeof(struct waiting_message) + message->channel.name.size + message->payload.size;
}

/* As much memory as is held must remain free, for receiving and delivering the rest. */
static bool hold(struct reorder *reorder, uint64_t txn, struct channel_message message)
{
    size_t bytes = reorder->charge.amount + cost_of(&message);
    if (!accounting_set(&reorder->charge, 2 * bytes)) {
        return false;
    }
    charge_force(&reorder->charge, bytes);
    struct bytes *name = &message.channel.name;
    uint8_t *data = mem_alloc(name->size + message.payload.size + 1);
    name->data = memcpy(data, name->data, name->size);
    message.payload.data = memcpy(data + name->size, message.payload.data, message.payload.size);
    size_t index = find_commit(reorder, txn);
    uint64_t rank = index < reorder->commits.count ? reorder->commits.items[index].version
                                                   : message.position.version;
    ARRAY_PUSH(&reorder->messages, (struct waiting_message){rank, message, data});
    return true;
}

static int compare_messages(const void *left, const void *right)
{
    const struct waiting_message *a = left;
    const struct waiting_message *b = right;
    if (a->rank != b->rank) {
        return a->rank < b->rank ? -1 : 1;
    }
    uint64_t a_ns = a->message.position.unix_ns;
    uint64_t b_ns = b->message.position.unix_ns;
    return (a_ns > b_ns) - (a_ns < b_ns);
}

static void deliver_held(struct reorder *reorder, enum reorder_timing timing,
                         reorder_deliver_fn deliver, void *context)
{
    size_t count = reorder->messages.count;
    if (count == 0) {
        return;
    }
    if (count > ATTACHED_SORT_COUNT_MAX) {
        fiber_detach();
    }
    qsort(reorder->messages.items, count, sizeof(*reorder->messages.items), compare_messages);
    fiber_attach();
    for (size_t i = 0; i < count; i++) {
        const struct waiting_message *held = &reorder->messages.items[i];
        deliver(context, &held->message, timing);
        charge_force(&reorder->charge, reorder->charge.amount - cost_of(&held->message));
        free(held->data);
        fiber_work(FIBER_ITEM_WORK);
    }
    ARRAY_DEINIT(&reorder->messages);
}

bool reorder_take(struct reorder *reorder, const struct row_event *event, size_t prefix_size,
                  reorder_deliver_fn deliver, void *context)
{
    struct channel_marker marker;
    struct channel_message message;
    if (channel_message_parse(event, &message)) {
        if (reorder->commits.count == 0) {
            deliver(context, &message, REORDER_DIRECT);
        } else if (!hold(reorder, event->txn, message)) {
            deliver_held(reorder, REORDER_EARLY, deliver, context);
            deliver(context, &message, REORDER_EARLY);
        }
    } else if (channel_marker_parse(event, &marker)) {
        take_marker(reorder, event, marker, prefix_size);
    }
    if (reorder->commits.count == 0) {
        deliver_held(reorder, REORDER_HELD, deliver, context);
    }
    return reorder->messages.count == 0;
}

void reorder_clear(struct reorder *reorder)
{
    for (size_t i = 0; i < reorder->messages.count; i++) {
        free(reorder->messages.items[i].data);
    }
    charge_release(&reorder->charge);
    ARRAY_DEINIT(&reorder->messages);
    ARRAY_DEINIT(&reorder->commits);
}
