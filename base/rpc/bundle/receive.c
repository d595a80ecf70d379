/* The events of a trunk's stream, on its queue thread. They validate each record (trunk.h), and pass
 * it to its lane. A record that breaks the protocol cancels the trunk. */
#include "base/codec.h"
#include "base/log.h"
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/bundle/lane.h"

static struct rpc__trunk *trunk_of(void *context, const struct rpc_stream *stream)
{
    return stream->server != NULL ? rpc_stream_user(stream) : context;
}

static bool read_record(struct reader *reader, struct rpc__record *out)
{
    uint64_t head = get_varint(reader);
    *out = (struct rpc__record){
        .kind = (enum rpc__record_kind)(head & ((1U << RPC__RECORD_KIND_BITS) - 1)),
        .lane_id = head >> RPC__RECORD_KIND_BITS};
    if (out->kind == RPC__RECORD_MESSAGE || out->kind == RPC__RECORD_ATTACH) {
        out->bytes = get_sized(reader, RPC__BUNDLED_BYTES_MAX);
    } else {
        out->value = get_varint(reader);
    }
    return !reader->failed;
}

/* False: the peer has used or returned more credit than it had. */
static bool count_credit_locked(struct rpc__trunk_entry *entry, const struct rpc__record *record)
{
    if (record->kind == RPC__RECORD_CREDIT) {
        if (record->value > RPC__LANE_CREDIT_BYTES - entry->send_credit) {
            return false;
        }
        entry->send_credit += record->value;
    } else if (record->kind == RPC__RECORD_MESSAGE) {
        uint64_t cost = record->bytes.size + RPC__LANE_OVERHEAD_BYTES;
        if (cost > entry->receive_credit) {
            return false;
        }
        entry->receive_credit -= cost;
    }
    return true;
}

static bool handle_record(struct rpc__trunk *trunk, const struct rpc__record *record)
{
    if (record->kind == RPC__RECORD_HELLO || record->kind == RPC__RECORD_ATTACH) {
        return trunk->handshake(trunk, record);
    }
    pthread_mutex_lock(&trunk->lock);
    struct rpc__trunk_entry *entry = rpc__trunk_find_locked(trunk, record->lane_id);
    bool is_valid = !trunk->is_broken && record->lane_id != 0 &&
                    record->lane_id <= trunk->last_id &&
                    (entry == NULL || count_credit_locked(entry, record));
    bool is_for_lane = is_valid && entry != NULL && record->kind != RPC__RECORD_CREDIT;
    struct rpc_stream *stream = is_for_lane ? rpc_stream_ref(entry->stream) : NULL;
    pthread_mutex_unlock(&trunk->lock);
    if (stream != NULL) {
        is_valid = rpc__lane_handle_record(stream, record);
        rpc_stream_unref(stream);
    }
    return is_valid;
}

static bool bundle_arrived(void *context, struct rpc_stream *stream, struct bytes bundle,
                           struct blob *owner)
{
    (void)owner; /* each message is copied, so that one that is kept does not pin the others */
    struct rpc__trunk *trunk = trunk_of(context, stream);
    bool is_own_turn = rpc__defer_begin();
    rpc__trunk_set_receiving(trunk, true);
    struct reader reader = reader_of(bundle);
    bool is_valid = bundle.size <= RPC__BUNDLE_BYTES_MAX;
    while (is_valid && reader_left(&reader) > 0) {
        struct rpc__record record;
        is_valid = read_record(&reader, &record) && handle_record(trunk, &record);
    }
    if (!is_valid) {
        rpc__trunk_cancel(trunk);
    }
    if (is_own_turn) {
        rpc__defer_end();
        rpc_bundle_flush(); /* before the next read, so that the window update rides along */
    }
    rpc__trunk_set_receiving(trunk, false);
    return true;
}

static void bundle_sent(void *context, struct rpc_stream *stream)
{
    rpc__trunk_note_sent(trunk_of(context, stream));
}

static void trunk_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    struct rpc__trunk *trunk = trunk_of(context, stream);
    LOG_DBG("rpc.trunk_closed", "peer=%s error=%s text=%s", stream->peer, err_name(error), text);
    pthread_mutex_lock(&trunk->lock);
    trunk->is_broken = true;
    struct rpc_timer *timer = trunk->idle_timer;
    trunk->idle_timer = NULL;
    while (hash_table_count(&trunk->entries) > 0) {
        const struct rpc__trunk_entry *entry = hash_table_at(&trunk->entries, 0);
        struct rpc_stream *attached = rpc_stream_ref(entry->stream);
        pthread_mutex_unlock(&trunk->lock);
        rpc__lane_lose_trunk(attached);
        rpc_stream_unref(attached);
        pthread_mutex_lock(&trunk->lock);
    }
    pthread_mutex_unlock(&trunk->lock);
    rpc_timer_destroy(timer);
    if (trunk->closed != NULL) {
        trunk->closed(trunk);
    }
    rpc__trunk_unref(trunk);
}

const struct rpc_stream_events rpc__trunk_events = {
    .message = bundle_arrived, .writable = bundle_sent, .closed = trunk_closed};
