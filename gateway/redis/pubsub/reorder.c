#include "gateway/redis/pubsub/reorder.h"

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

static void hold(struct reorder *reorder, uint64_t txn, struct channel_message message)
{
    struct buf data = {0};
    (void)buf_reserve(&data, message.channel.name.size + message.payload.size + 1);
    buf_append_bytes(&data, message.channel.name);
    buf_append_bytes(&data, message.payload);
    buf_append(&data, "", 1); /* so that the views are never NULL */
    message.channel.name.data = data.data;
    message.payload.data = data.data + message.channel.name.size;
    size_t index = find_commit(reorder, txn);
    uint64_t rank = index < reorder->commits.count ? reorder->commits.items[index].version
                                                   : message.position.version;
    ARRAY_PUSH(&reorder->messages, (struct waiting_message){rank, message, data.data});
    reorder->bytes += sizeof(struct waiting_message) + data.size;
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

static void drop_messages(struct reorder *reorder)
{
    for (size_t i = 0; i < reorder->messages.count; i++) {
        free(reorder->messages.items[i].data);
    }
    ARRAY_DEINIT(&reorder->messages);
    reorder->bytes = 0;
    charge_release(&reorder->charge);
}

bool reorder_take(struct reorder *reorder, const struct row_event *event, size_t prefix_size,
                  reorder_deliver_fn deliver, void *context)
{
    struct channel_marker marker;
    struct channel_message message;
    if (channel_message_parse(event, &message)) {
        if (reorder->commits.count == 0) {
            deliver(context, &message);
        } else {
            hold(reorder, event->txn, message);
        }
    } else if (channel_marker_parse(event, &marker)) {
        take_marker(reorder, event, marker, prefix_size);
    }
    size_t count = reorder->messages.count;
    if (count > 0 && (reorder->commits.count == 0 || reorder->bytes > REORDER_BYTES_MAX ||
                      !accounting_set(&reorder->charge, 2 * reorder->bytes))) {
        qsort(reorder->messages.items, count, sizeof(*reorder->messages.items), compare_messages);
        for (size_t i = 0; i < count; i++) {
            deliver(context, &reorder->messages.items[i].message);
        }
        drop_messages(reorder);
    }
    return reorder->messages.count == 0;
}

void reorder_clear(struct reorder *reorder)
{
    drop_messages(reorder);
    ARRAY_DEINIT(&reorder->commits);
}
