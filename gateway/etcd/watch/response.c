#include "gateway/etcd/watch/response.h"

/* etcd's default request limit. A fragment is larger only if it has a single event. */
enum { FRAGMENT_BYTES = 1536 * 1024 };
#define RESPONSE_BYTES_MAX ((size_t)INT32_MAX - 1024) /* protobuf's limit, less the other fields */

/* Reused for every response. The first part holds the fields other than the events. */
static ARRAY(struct bytes) parts;
static struct buf fields;

static void send_parts(struct etcd_call *call, const struct etcd_watch_response *response)
{
    buf_clear(&fields);
    message_encode(&etcd_watch_response_type, response, &fields);
    parts.items[0] = buf_view(&fields);
    etcd_call_send_encoded(call, parts.items, parts.count);
}

/* Leaves the last fragment in `parts`. */
static void send_fragments(struct etcd_call *call, struct etcd_watch_response response,
                           const struct delivery *delivery)
{
    response.fragment = true;
    parts.count = 1;
    size_t bytes = 0;
    for (size_t run = 0; run < delivery->run_count; run++) {
        for (size_t i = delivery->runs[run].first; i < delivery->runs[run].end; i++) {
            struct bytes event =
                event_page_bytes(delivery->page, delivery->format, (struct event_run){i, i + 1});
            if (bytes > 0 && bytes + event.size > FRAGMENT_BYTES) {
                send_parts(call, &response);
                parts.count = 1;
                bytes = 0;
            }
            if (bytes > 0 && i > delivery->runs[run].first) {
                parts.items[parts.count - 1].size += event.size;
            } else {
                ARRAY_PUSH(&parts, event);
            }
            bytes += event.size;
        }
    }
}

bool watch_send_events(struct etcd_call *call, int64_t watch_id, bool may_fragment,
                       const struct delivery *delivery)
{
    struct etcd_response_header header =
        etcd_keyspace_header(etcd_call_keyspace(call), delivery->page->last);
    const struct etcd_watch_response response = {.header = &header, .watch_id = watch_id};
    ARRAY_RESIZE(&parts, 1 + delivery->run_count);
    size_t bytes = 0;
    for (size_t i = 0; i < delivery->run_count; i++) {
        parts.items[1 + i] = event_page_bytes(delivery->page, delivery->format, delivery->runs[i]);
        bytes += parts.items[1 + i].size;
    }
    if (bytes > FRAGMENT_BYTES) {
        if (bytes > RESPONSE_BYTES_MAX ||
            bytes > budget_available(budget_client_memory(), etcd_call_account(call))) {
            return false;
        }
        if (may_fragment) {
            send_fragments(call, response, delivery);
        }
    }
    send_parts(call, &response);
    return true;
}
