#include "gateway/etcd/watch/response.h"

#include "gateway/common/runtime/fiber.h"

/* etcd's default request limit. A fragment is larger only if it has a single event. */
enum { FRAGMENT_BYTES = 1536 * 1024 };
#define RESPONSE_BYTES_MAX ((size_t)INT32_MAX - 1024) /* protobuf's limit, less the other fields */

size_t delivery_bytes(const struct delivery *delivery)
{
    size_t bytes = 0;
    for (size_t i = 0; i < delivery->run_count; i++) {
        bytes += event_page_bytes(delivery->page, delivery->format, delivery->runs[i]).size;
    }
    return bytes;
}

static void send_small(struct etcd_call *call, const struct etcd_watch_response *response,
                       const struct delivery *delivery)
{
    static ARRAY(struct bytes) parts;
    static struct buf fields;
    buf_clear(&fields);
    message_encode(&etcd_watch_response_type, response, &fields);
    parts.count = 0;
    ARRAY_PUSH(&parts, buf_view(&fields));
    for (size_t i = 0; i < delivery->run_count; i++) {
        ARRAY_PUSH(&parts, event_page_bytes(delivery->page, delivery->format, delivery->runs[i]));
    }
    etcd_call_send_encoded(call, parts.items, parts.count);
}

/* Adds the other fields, which protobuf allows after the events, and empties `events`. */
static void flush(struct etcd_call *call, struct etcd_watch_response response, bool is_fragment,
                  struct buf *events)
{
    response.fragment = is_fragment;
    message_encode(&etcd_watch_response_type, &response, events);
    etcd_call_send_buffer(call, events);
}

bool watch_send_events(struct etcd_call *call, int64_t watch_id, bool may_fragment,
                       const struct delivery *delivery)
{
    struct etcd_response_header header =
        etcd_keyspace_header(etcd_call_keyspace(call), delivery->page->last);
    const struct etcd_watch_response response = {.header = &header, .watch_id = watch_id};
    size_t bytes = delivery_bytes(delivery);
    if (bytes <= FRAGMENT_BYTES) {
        send_small(call, &response, delivery);
        return true;
    }
    struct charge charge = {budget_client_memory(), etcd_call_account(call), 0};
    if (bytes > RESPONSE_BYTES_MAX || !charge_request(&charge, bytes)) {
        return false;
    }
    struct buf events = {0};
    for (size_t run = 0; run < delivery->run_count; run++) {
        for (size_t i = delivery->runs[run].first; i < delivery->runs[run].end; i++) {
            struct bytes event =
                event_page_bytes(delivery->page, delivery->format, (struct event_run){i, i + 1});
            if (may_fragment && events.size > 0 && events.size + event.size > FRAGMENT_BYTES) {
                charge_overdraw(&charge, charge.amount - events.size);
                flush(call, response, true, &events);
            }
            buf_append_bytes(&events, event);
            if (bytes > LARGE_DELIVERY_BYTES) {
                fiber_work(event.size);
            }
        }
    }
    charge_release(&charge);
    flush(call, response, false, &events);
    buf_deinit(&events);
    return true;
}
