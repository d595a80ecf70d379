/* gRPC and HTTP announce a reply's size. So a first pass measures the rows in the index, and a second
 * one reads and sends them, a page at a time. The reply is a list of *segments*: fixed bytes, each
 * followed by the rows of at most one range.
 *
 * Any gateway may compact and sweep meanwhile. That only removes rows from the state at the reply's
 * revision. So the second pass has found the measured rows if it has as many, and the same last one.
 * Otherwise the call fails before the reply's last bytes. */
#include "gateway/etcd/kv/large_reply.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/process/log.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/etcd/kv/operations.h"

enum {
    PART_BYTES = 64 * 1024,
    SEGMENT_BYTES = 256,
    FIELD_KVS = 2,       /* of RangeResponse */
    FIELD_RESPONSES = 3, /* of TxnResponse */
    VARINT_BYTES_MAX = 10,
};

struct segment {
    struct buf text;
    struct deferred_range *range; /* or NULL */
    size_t row_count;
    uint64_t row_bytes; /* as encoded */
    uint64_t last_position;
};

struct large_reply {
    struct evaluation *evaluation;
    ARRAY(struct segment) segments;
    uint64_t size;
    size_t row_bytes_max; /* of a key and its value */
    struct buf out;
    struct wait_queue writable;
    bool is_json, has_begun;
};

/* ---- encoding ---- */

/* The tag and the length of a protobuf field whose number is below 16. */
static size_t frame_size(uint64_t size)
{
    uint8_t length[VARINT_BYTES_MAX];
    return 1 + put_varint_at(length, size);
}

static void put_frame(struct buf *out, uint32_t field, uint64_t size)
{
    put_u8(out, (uint8_t)(field << 3 | 2));
    put_varint(out, size);
}

static void encode(const struct large_reply *reply, const struct message_type *type,
                   const void *message, struct buf *out)
{
    (reply->is_json ? message_encode_json : message_encode)(type, message, out);
}

/* Of a KeyValue, without its frame or comma. */
static uint64_t row_size(const struct large_reply *reply, const struct selected *row,
                         size_t value_size, struct buf *scratch)
{
    struct etcd_key_value kv = row->kv;
    kv.value = BYTES_EMPTY;
    size_t start = scratch->size;
    encode(reply, &etcd_key_value_type, &kv, scratch);
    uint64_t size = scratch->size - start;
    scratch->size = start;
    if (value_size > 0) {
        size += reply->is_json ? strlen(",\"value\":\"\"") + (value_size + 2) / 3 * 4
                               : frame_size(value_size) + value_size;
    }
    return size;
}

static size_t value_size_of(const struct segment *segment, const struct selected *row)
{
    return segment->range->request->keys_only ? 0 : row->value.size;
}

/* ---- the rows of a range ---- */

static struct selection open_rows(const struct large_reply *reply,
                                  const struct deferred_range *range)
{
    return (struct selection){.evaluation = reply->evaluation,
                              .rest = {range->request->key, range->request->range_end},
                              .revision = range->revision,
                              .filter = range->request};
}

/* Replaces the selection's rows with the next ones of those from `first` up to `end`. */
static bool next_rows(const struct deferred_range *range, struct selection *selection, size_t first,
                      size_t end)
{
    selection_keep(selection, 0);
    if (first >= end || selection->evaluation->error != ETCD_OK) {
        return false;
    }
    if (range->is_listed) {
        return selection_take(selection, range->rows + first,
                              min_of(end, range->row_count) - first);
    }
    selection->rows_max = end - first;
    return selection_next(selection);
}

/* ---- the first pass ---- */

static struct segment *add_segment(struct large_reply *reply)
{
    evaluation_charge(reply->evaluation, SEGMENT_BYTES);
    ARRAY_PUSH(&reply->segments, (struct segment){0});
    return &reply->segments.items[reply->segments.count - 1];
}

static uint64_t add_json(struct large_reply *reply, const char *text)
{
    if (reply->is_json) {
        buf_append(&add_segment(reply)->text, text, strlen(text));
    }
    return reply->is_json ? strlen(text) : 0;
}

/* The fields before a message's list, which include its header. In JSON, the object stays open. */
static uint64_t add_opening(struct large_reply *reply, const struct message_type *type,
                            const void *message)
{
    struct buf *text = &add_segment(reply)->text;
    encode(reply, type, message, text);
    text->size -= reply->is_json;
    return text->size;
}

static void measure_rows(struct large_reply *reply, struct segment *segment)
{
    struct deferred_range *range = segment->range;
    size_t limit = (size_t)(range->request->limit > 0 ? range->request->limit : INT64_MAX);
    struct selection selection = open_rows(reply, range);
    size_t seen = 0;
    for (; next_rows(range, &selection, seen, limit + 1); seen += selection.rows.count) {
        for (size_t i = 0; i < selection.rows.count && segment->row_count < limit; i++) {
            const struct selected *row = &selection.rows.items[i];
            size_t value_size = value_size_of(segment, row);
            uint64_t size = row_size(reply, row, value_size, &reply->out);
            size_t comma_size = min_of(segment->row_count, 1);
            segment->row_bytes += size + (reply->is_json ? comma_size : frame_size(size));
            segment->row_count++;
            segment->last_position = row->value.position;
            reply->row_bytes_max = max_of(reply->row_bytes_max, row->kv.key.size + value_size);
            fiber_work(FIBER_ITEM_WORK + row->kv.key.size);
        }
    }
    if (!range->is_listed) {
        range->response.more = seen > limit;
        range->response.count = selection_count(&selection);
    }
    selection_deinit(&selection);
}

/* These two return the size of the message. */
static uint64_t plan_range(struct large_reply *reply, struct deferred_range *range)
{
    struct etcd_range_response *response = &range->response;
    struct segment rows = {.range = range};
    measure_rows(reply, &rows);
    if (rows.row_count == 0) {
        return add_opening(reply, &etcd_range_response_type, response) + add_json(reply, "}");
    }
    uint64_t size = add_opening(reply, &etcd_range_response_type,
                                &(struct etcd_range_response){.header = response->header});
    size += add_json(reply, ",\"kvs\":[");
    *add_segment(reply) = rows;
    size += rows.row_bytes + add_json(reply, "]");
    struct buf *closing = &add_segment(reply)->text;
    encode(reply, &etcd_range_response_type,
           &(struct etcd_range_response){.more = response->more, .count = response->count},
           closing);
    if (reply->is_json) {
        closing->data[0] = ',';
    }
    return size + closing->size;
}

/* NOLINTNEXTLINE(misc-no-recursion): the decoder limits the nesting. */
static uint64_t plan_txn(struct large_reply *reply, const struct etcd_txn_response *txn)
{
    uint64_t size = add_opening(
        reply, &etcd_txn_response_type,
        &(struct etcd_txn_response){.header = txn->header, .succeeded = txn->succeeded});
    for (size_t i = 0; i < txn->responses_count && reply->evaluation->error == ETCD_OK; i++) {
        const struct etcd_response_op *op = &txn->responses[i];
        size_t frame_at = reply->segments.count;
        add_segment(reply);
        uint64_t inner = op->response_txn != NULL
                             ? plan_txn(reply, op->response_txn)
                             : plan_range(reply, (struct deferred_range *)op->response_range);
        struct buf *frame = &reply->segments.items[frame_at].text;
        if (reply->is_json) {
            buf_printf(frame, ",%s{\"response_%s\":", i == 0 ? "\"responses\":[" : "",
                       op->response_txn != NULL ? "txn" : "range");
        } else {
            put_frame(frame, FIELD_RESPONSES, frame_size(inner) + inner);
            put_frame(frame, op->response_case, inner);
        }
        size += frame->size + inner;
        size += add_json(reply, i + 1 < txn->responses_count ? "}" : "}]");
    }
    return size + add_json(reply, "}");
}

/* Charges the second pass now, while a lack of memory can still be reported. */
static void reserve(struct large_reply *reply)
{
    struct evaluation *evaluation = reply->evaluation;
    uint64_t page_bytes = min_of(reply->size, SELECTION_PAGE_BYTES + reply->row_bytes_max) +
                          SELECTION_PAGE_ROWS * sizeof(struct selected);
    evaluation_charge(evaluation, page_bytes + PART_BYTES + 2 * reply->row_bytes_max);
    evaluation->bytes -= page_bytes; /* the selection counts it again */
}

/* ---- the second pass ---- */

static void wake(void *reply, enum etcd_call_event event)
{
    (void)event;
    wait_queue_wake_all(&((struct large_reply *)reply)->writable);
}

static void flush(struct large_reply *reply, size_t size_min)
{
    struct etcd_call *call = reply->evaluation->call;
    if (reply->out.size < size_min || reply->evaluation->error != ETCD_OK) {
        return;
    }
    while (etcd_call_is_full(call) && !etcd_call_is_canceled(call)) {
        (void)wait_queue_wait(&reply->writable, UINT64_MAX);
    }
    if (!reply->has_begun) {
        reply->has_begun = true;
        etcd_call_begin_parts(call, reply->size);
    }
    etcd_call_send_part(call, buf_view(&reply->out));
    fiber_work(reply->out.size);
    buf_clear(&reply->out);
    evaluation_note(reply->evaluation, etcd_call_is_canceled(call) ? ETCD_TIMEOUT : ETCD_OK);
}

static void lose_snapshot(struct evaluation *evaluation)
{
    evaluation->lost_snapshot |= evaluation->error == ETCD_OK;
    evaluation_note(evaluation, ETCD_TOO_MANY_REQUESTS);
}

static void send_rows(struct large_reply *reply, const struct segment *segment)
{
    const struct deferred_range *range = segment->range;
    struct selection selection = open_rows(reply, range);
    size_t count = 0;
    uint64_t bytes = 0;
    uint64_t position = 0;
    while (next_rows(range, &selection, count, segment->row_count) &&
           (range->request->keys_only || selection_load(&selection))) {
        for (size_t i = 0; i < selection.rows.count && reply->evaluation->error == ETCD_OK; i++) {
            const struct selected *row = &selection.rows.items[i];
            size_t start = reply->out.size;
            if (!reply->is_json) {
                put_frame(&reply->out, FIELD_KVS,
                          row_size(reply, row, row->kv.value.size, &reply->out));
            } else if (count > 0) {
                put_u8(&reply->out, ',');
            }
            encode(reply, &etcd_key_value_type, &row->kv, &reply->out);
            count++;
            bytes += reply->out.size - start;
            position = row->value.position;
            if (bytes > segment->row_bytes) {
                lose_snapshot(reply->evaluation);
            }
            flush(reply, PART_BYTES);
        }
    }
    if (count != segment->row_count || position != segment->last_position) {
        lose_snapshot(reply->evaluation);
    }
    selection_deinit(&selection);
}

static void send_segments(struct large_reply *reply)
{
    struct evaluation *evaluation = reply->evaluation;
    evaluation->outlives_compaction = true;
    etcd_call_listen(evaluation->call, wake, reply);
    for (size_t i = 0; i < reply->segments.count && evaluation->error == ETCD_OK; i++) {
        const struct segment *segment = &reply->segments.items[i];
        buf_append_bytes(&reply->out, buf_view(&segment->text));
        if (segment->range != NULL) {
            send_rows(reply, segment);
        }
        flush(reply, i + 1 < reply->segments.count ? PART_BYTES : 0);
    }
    etcd_call_listen(evaluation->call, NULL, NULL);
    if (reply->has_begun && evaluation->error != ETCD_OK &&
        !etcd_call_is_canceled(evaluation->call)) {
        struct bytes name = etcd_keyspace_name(evaluation->keyspace);
        LOG_WARN_LIMITED("etcd.reply_aborted", "keyspace=%.*s why=\"%s\"", (int)name.size,
                         (const char *)name.data,
                         evaluation->lost_snapshot ? "a compaction or restore has removed its keys"
                                                   : etcd_status_of(evaluation->error).message);
    }
    evaluation->lost_snapshot &= !reply->has_begun;
}

enum etcd_error etcd_large_reply_send(struct evaluation *evaluation,
                                      const struct message_type *type, const void *response)
{
    struct large_reply reply = {evaluation, .is_json = etcd_call_is_json(evaluation->call)};
    reply.size = type == &etcd_txn_response_type
                     ? plan_txn(&reply, response)
                     : plan_range(&reply, (struct deferred_range *)response);
    if (!reply.is_json && reply.size > INT32_MAX) {
        evaluation_note(evaluation, ETCD_REPLY_TOO_LARGE);
    }
    reserve(&reply);
    send_segments(&reply);
    for (size_t i = 0; i < reply.segments.count; i++) {
        buf_deinit(&reply.segments.items[i].text);
    }
    ARRAY_DEINIT(&reply.segments);
    buf_deinit(&reply.out);
    return evaluation->error;
}
