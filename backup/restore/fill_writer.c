/* See fill_writer.h. Each batch in progress has a slot:
 *
 *   FREE -fill_writer_send-> FILLING -finish_fill-> PUTTING -put_some-> FREE
 *
 * A batch that is not worth a Fill goes straight to PUTTING. The slots take short turns at putting,
 * so that puts keep several groups busy. */
#include "backup/restore/fill_writer.h"

#include "backup/restore/spread.h"
#include "base/assert.h"
#include "base/containers/array.h"
#include "base/crc32c.h"
#include "client/access/writer.h"
#include "client/batching.h"
#include "client/controller/controller_client.h"
#include "client/embedded.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <semaphore.h>
#include <stdatomic.h>

enum {
    REFUSALS_MAX = 2, /* consecutive; the rest of the shard is then written with puts */
    PUTS_PER_TURN = 64,
};

struct batch_row {
    uint64_t line, ttl_ms;
    uint32_t offset;     /* into batch.packed or batch.others */
    uint32_t index;      /* in key order */
    uint32_t occurrence; /* the number of earlier rows of this key in the batch */
    bool is_packed;
    bool in_fill; /* the Fill has this row, or a later one of its key */
};

struct batch {
    struct buf packed; /* for the Fill: the last row of each key, unless it has a TTL */
    struct buf others; /* in the same encoding */
    ARRAY(struct batch_row) rows;
    size_t packed_count;
    size_t bytes; /* of all rows, by fill_row_bytes */
    bool has_repeats;
};

struct target {
    struct batch gathered;
    struct buf end;         /* of the range in which an ordered batch begins; empty: none */
    uint64_t range_version; /* of the range that got the last ordered batch */
    uint64_t version;       /* of the shard after its last Fill; 0: it has had none */
    uint64_t version_below; /* for the next Fill; 0: unknown */
    uint32_t refusals;
    bool has_puts; /* that may be in flight */
};

struct destination {
    uint32_t shard;
    uint64_t owner;
    bool fits; /* the shard has all keys of the batch */
};

struct slot {
    enum { SLOT_FREE, SLOT_FILLING, SLOT_PUTTING } state;
    uint32_t stream;
    struct destination to;
    struct batch batch;
    size_t next_put;
    struct asked_group *group;
    sem_t *answers;
    atomic_bool answered; /* the RPC thread sets it after the fields below */
    bool maybe_executed;
    int error;
    struct msg_fill_response response;
};

struct fill_writer {
    struct fill_writer_options options;
    struct slot slots[SPREAD_MAX];
    sem_t answers;  /* one post for each answered slot */
    bool puts_only; /* further calls would probably wait until their deadline */
    bool in_doubt;  /* a batch was not read back, or its shard had changed since the one before */
    struct fill_counts counts;
    struct target targets[];
};

static void batch_deinit(struct batch *batch)
{
    buf_deinit(&batch->packed);
    buf_deinit(&batch->others);
    ARRAY_DEINIT(&batch->rows);
}

static struct input_row row_at(const struct batch *batch, size_t index)
{
    const struct batch_row *row = &batch->rows.items[index];
    const struct buf *rows = row->is_packed ? &batch->packed : &batch->others;
    struct reader reader = reader_of(bytes_of(rows->data + row->offset, rows->size - row->offset));
    struct fill_row found = {0};
    (void)fill_rows_next(&reader, &found);
    return (struct input_row){found.key, found.value, row->ttl_ms, row->line, 0};
}

static bool accepts_fills(const struct fill_writer *writer, uint32_t stream)
{
    return !writer->puts_only && writer->targets[stream].refusals < REFUSALS_MAX;
}

static bool is_ordered(const struct fill_writer *writer, uint32_t stream)
{
    return stream >= writer->options.hash_count;
}

/* Shards are named one by one, so no prefix that is added can hide a key. */
static struct msg_request_header header_of(const struct skv_client *client)
{
    return (struct msg_request_header){.cluster_id = client_cluster_id(client),
                                       .map_version = UINT64_MAX};
}

/* ---- puts ---- */

static int compare_for_puts(const void *a, const void *b)
{
    const struct batch_row *first = a;
    const struct batch_row *second = b;
    if (first->occurrence != second->occurrence) {
        return first->occurrence < second->occurrence ? -1 : 1;
    }
    return (first->index > second->index) - (first->index < second->index);
}

/* A put waits for the previous put of its key, so the rows of a key are moved far apart. */
static void begin_puts(struct slot *slot)
{
    struct batch *batch = &slot->batch;
    if (batch->has_repeats) {
        qsort(batch->rows.items, batch->rows.count, sizeof(struct batch_row), compare_for_puts);
    }
    slot->state = SLOT_PUTTING;
}

static void put_some(struct fill_writer *writer, struct slot *slot)
{
    const struct batch_row *rows = slot->batch.rows.items;
    for (size_t first = slot->next_put; slot->next_put < slot->batch.rows.count; slot->next_put++) {
        size_t i = slot->next_put;
        if (i == first + PUTS_PER_TURN || rows[i].occurrence != rows[first].occurrence) {
            return;
        }
        struct input_row row = row_at(&slot->batch, i);
        writer->options.put(writer->options.context, &row, slot->maybe_executed && rows[i].in_fill);
        writer->targets[slot->stream].has_puts = true;
    }
    batch_deinit(&slot->batch);
    slot->state = SLOT_FREE;
}

/* A put in flight would make the Fill fail, or overwrite a later row of its key. */
void fill_writer_flush_puts(struct fill_writer *writer, uint32_t stream)
{
    struct target *target = &writer->targets[stream];
    if (target->has_puts && accepts_fills(writer, stream)) {
        writer->options.wait_for_puts(writer->options.context);
        target->has_puts = false;
        target->version_below = 0;
    }
}

/* ---- Fill calls ---- */

struct bytes fill_common_prefix(struct bytes a, struct bytes b)
{
    size_t size = 0;
    while (size < a.size && size < b.size && a.data[size] == b.data[size]) {
        size++;
    }
    return bytes_of(a.data, size);
}

/* controller_done_fn */
static void fill_answered(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    struct slot *slot = context;
    sem_t *answers = slot->answers; /* the slot may be reused once `answered` is set */
    slot->error = error;
    if (msg_fill_response_decode(reply, &slot->response) != 0) {
        slot->response = (struct msg_fill_response){0};
    }
    atomic_store(&slot->answered, true);
    (void)sem_post(answers);
}

/* Sends `message`, which has no rows yet, to learn its bound. Any error but ERR_INVALID is what the
 * batch would get too, so it becomes the slot's answer, and this returns false. */
static bool ask_bound(struct slot *slot, struct msg_fill_request *message, uint64_t deadline_ns)
{
    struct buf request = {0};
    struct buf reply = {0};
    msg_fill_request_encode(message, &request);
    int error = controller_client_call_wait(client_group_calls(slot->group), METHOD_KV_FILL,
                                            &request, deadline_ns, &reply, NULL, 0);
    bool failed = error != 0 && error != ERR_INVALID;
    if (failed) {
        fill_answered(slot, error, NULL, buf_view(&reply));
    } else if (msg_fill_response_decode(buf_view(&reply), &slot->response) == 0) {
        message->version_below = slot->response.version_below;
    }
    buf_deinit(&request);
    buf_deinit(&reply);
    return !failed;
}

/* Returns false if nothing was sent. */
static bool start_fill(struct fill_writer *writer, struct slot *slot)
{
    const struct fill_writer_options *options = &writer->options;
    const struct batch *batch = &slot->batch;
    struct skv_client *client = options->client;
    fill_writer_flush_puts(writer, slot->stream);
    if (client_group_use(client, slot->to.shard, options->hash_count, &slot->group) != 0) {
        return false;
    }
    uint64_t deadline_ns = clock_now_ns(client_clock(client)) + options->timeout_ns;
    struct bytes common =
        fill_common_prefix(row_at(batch, 0).key, row_at(batch, batch->rows.count - 1).key);
    struct msg_fill_request message = {
        .header = header_of(client),
        .shard = slot->to.shard,
        .prefix = options->mode == FILL_LOAD ? common : options->prefix,
        .version_below = writer->targets[slot->stream].version_below,
        .writer = client_writer(client),
    };
    if (message.version_below == 0 && !ask_bound(slot, &message, deadline_ns)) {
        return true;
    }
    struct buf request = {0};
    message.rows = buf_view(&batch->packed);
    message.rows_crc32c = crc32c_extend(0, message.rows.data, message.rows.size);
    msg_fill_request_encode(&message, &request);
    int error =
        controller_client_call_tracked(client_group_calls(slot->group), METHOD_KV_FILL, &request,
                                       deadline_ns, fill_answered, slot, &slot->maybe_executed);
    buf_deinit(&request);
    if (error != 0) {
        client_group_release(client, slot->group, slot->to.shard, error, NULL);
    }
    return error == 0;
}

/* Whether the error concerns only this shard, and came without a long wait. */
static bool is_refusal(const struct fill_writer *writer, const struct slot *slot)
{
    int error = slot->error;
    if (writer->options.mode == FILL_LOAD) {
        return slot->response.header.error != 0 || error == ERR_DENIED;
    }
    return error == ERR_VERSION_MISMATCH || error == ERR_UNSUPPORTED || error == ERR_TOO_LARGE ||
           error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING;
}

/* Marks the rows that the Fill covers. If it is `stored`, removes them and returns their number. */
static size_t settle_rows(struct batch *batch, bool stored)
{
    struct batch_row *rows = batch->rows.items;
    size_t count = batch->rows.count;
    for (size_t i = count; i-- > 0;) {
        bool is_replaced = i + 1 < count && rows[i + 1].occurrence > 0;
        rows[i].in_fill = is_replaced ? rows[i + 1].in_fill : rows[i].is_packed;
    }
    batch->rows.count = 0;
    for (size_t i = 0; i < count; i++) {
        if (!stored || !rows[i].in_fill) {
            rows[batch->rows.count++] = rows[i];
        }
    }
    return count - batch->rows.count;
}

static void finish_fill(struct fill_writer *writer, struct slot *slot)
{
    struct target *target = &writer->targets[slot->stream];
    const struct msg_fill_response *response = &slot->response;
    client_group_release(writer->options.client, slot->group, slot->to.shard, slot->error,
                         response->header.has_route ? &response->header.route : NULL);
    target->version_below = response->version_below;
    slot->maybe_executed |= err_outcome(response->header.error) == OUTCOME_UNKNOWN;
    bool found = slot->error == ERR_EXISTS && response->same && writer->options.mode == FILL_ADD;
    bool stored = slot->error == 0 || found;
    *(found ? &writer->counts.found : &writer->counts.written) += settle_rows(&slot->batch, stored);
    if (stored) {
        writer->in_doubt |= !response->same || is_ordered(writer, slot->stream) ||
                            (target->version != 0 && target->version != response->shard_version);
        target->version = response->shard_version + (found ? 0 : slot->batch.packed_count);
        target->refusals = 0;
    } else if (slot->error != ERR_EXISTS && slot->error != ERR_SHARD_RANGE) {
        /* After those two, the next batch may succeed. */
        target->refusals++;
        writer->puts_only |= !is_refusal(writer, slot);
    }
    begin_puts(slot);
}

bool fill_writer_step(struct fill_writer *writer, bool wait)
{
    bool is_filling = false;
    bool is_putting = false;
    for (struct slot *slot = writer->slots; slot < writer->slots + SPREAD_MAX; slot++) {
        is_filling |= slot->state == SLOT_FILLING;
        if (slot->state == SLOT_PUTTING) {
            is_putting = true;
            put_some(writer, slot);
        }
    }
    /* The wait ends, because every call has a deadline. */
    if (is_filling && (wait && !is_putting ? sem_wait : sem_trywait)(&writer->answers) == 0) {
        struct slot *slot = writer->slots;
        while (slot->state != SLOT_FILLING || !atomic_load(&slot->answered)) {
            slot++;
        }
        finish_fill(writer, slot);
    }
    return is_filling || is_putting;
}

/* ---- batches ---- */

bool fill_writer_is_busy(const struct fill_writer *writer, uint32_t stream)
{
    bool is_busy = false;
    for (size_t i = 0; i < SPREAD_MAX; i++) {
        is_busy |= writer->slots[i].state != SLOT_FREE && writer->slots[i].stream == stream;
    }
    return is_busy;
}

static void find_batch_end(struct fill_writer *writer, uint32_t stream, struct bytes first_key)
{
    const struct shard_map *map = client_shard_map(writer->options.client);
    struct buf *end = &writer->targets[stream].end;
    buf_clear(end);
    buf_append_bytes(end, shard_map_keys(map, shard_map_find(map, first_key)).end);
    shard_map_unref(map);
}

/* Finds the range shard for the gathered batch of an ordered stream. */
static struct destination route(struct fill_writer *writer, struct target *target)
{
    struct skv_client *client = writer->options.client;
    const struct shard_map *map = client_shard_map(client);
    const struct batch *batch = &target->gathered;
    struct destination to = {.shard = shard_map_find(map, row_at(batch, 0).key)};
    struct asked_group *group = NULL;
    if (shard_map_is_range(map, to.shard) &&
        client_group_use(client, to.shard, map->hash_count, &group) == 0) {
        const struct shard_range *range = &map->ranges[to.shard - map->hash_count];
        to.fits = key_interval_has(range->keys, row_at(batch, batch->rows.count - 1).key);
        to.owner = client_group_id(group);
        client_group_release(client, group, to.shard, 0, NULL);
        target->refusals = range->version == target->range_version ? target->refusals : 0;
        target->range_version = range->version;
    }
    target->version_below = 0; /* another stream may have filled the shard */
    shard_map_unref(map);
    return to;
}

/* Returns NULL if the stream, its shard or group, or the writer has too many batches in progress. */
static struct slot *find_slot(struct fill_writer *writer, uint32_t stream, struct destination *to)
{
    *to = is_ordered(writer, stream)
              ? route(writer, &writer->targets[stream])
              : (struct destination){stream, writer->options.owners[stream], true};
    struct slot *found = NULL;
    uint32_t of_group = 0;
    for (struct slot *slot = writer->slots; slot < writer->slots + SPREAD_MAX; slot++) {
        if (slot->state == SLOT_FREE) {
            found = slot;
        } else if (slot->stream == stream || slot->to.shard == to->shard) {
            return NULL;
        } else {
            of_group += slot->to.owner == to->owner;
        }
    }
    return of_group < SPREAD_PIECES_A_GROUP ? found : NULL;
}

/* A small batch follows the shard's earlier ones, so that a restore has all its rows read back. */
static bool is_worth_a_fill(const struct fill_writer *writer, const struct slot *slot)
{
    const struct batch *batch = &slot->batch;
    bool is_load = writer->options.mode == FILL_LOAD;
    size_t packed_bytes = batch->packed.size + batch->packed_count * FILL_ROW_OVERHEAD_BYTES;
    bool is_large = (is_load ? batch->bytes : packed_bytes) >= writer->options.batch_bytes_min;
    bool follows =
        writer->targets[slot->stream].version != 0 && (is_load || batch->others.size == 0);
    return batch->packed_count > 0 && batch->packed.size <= FILL_BYTES_MAX && (is_large || follows);
}

void fill_writer_send(struct fill_writer *writer, uint32_t stream)
{
    struct batch *batch = &writer->targets[stream].gathered;
    if (batch->rows.count == 0) {
        return;
    }
    struct slot *slot = NULL;
    struct destination to;
    while ((slot = find_slot(writer, stream, &to)) == NULL) {
        (void)fill_writer_step(writer, true);
    }
    *slot = (struct slot){.state = SLOT_FILLING,
                          .stream = stream,
                          .to = to,
                          .batch = *batch,
                          .answers = &writer->answers};
    *batch = (struct batch){0};
    if (!to.fits || !accepts_fills(writer, stream) || !is_worth_a_fill(writer, slot) ||
        !start_fill(writer, slot)) {
        begin_puts(slot);
    }
    /* A restore takes its next step only with its next batch, and these rows' TTLs would start late. */
    while (writer->options.mode != FILL_LOAD && slot->state == SLOT_PUTTING) {
        put_some(writer, slot);
    }
}

static bool repeats(const struct fill_writer *writer, const struct batch *batch, struct bytes key)
{
    return writer->options.mode == FILL_LOAD && batch->rows.count > 0 &&
           bytes_equal(key, row_at(batch, batch->rows.count - 1).key);
}

/* The rows of one key may double a batch, because the next batch would find the key. */
bool fill_writer_is_full(const struct fill_writer *writer, uint32_t stream,
                         const struct input_row *next)
{
    const struct batch *batch = &writer->targets[stream].gathered;
    struct bytes end = buf_view(&writer->targets[stream].end);
    if (batch->rows.count > 0 && end.size > 0 && bytes_compare(next->key, end) >= 0) {
        return true;
    }
    size_t bytes = batch->bytes + fill_row_bytes((struct fill_row){next->key, next->value});
    return bytes > writer->options.batch_bytes &&
           (bytes > 2 * writer->options.batch_bytes || !repeats(writer, batch, next->key));
}

void fill_writer_add(struct fill_writer *writer, uint32_t stream, const struct input_row *row)
{
    if (fill_writer_is_full(writer, stream, row)) {
        fill_writer_send(writer, stream);
    }
    if (writer->options.mode != FILL_LOAD && !accepts_fills(writer, stream)) {
        writer->options.put(writer->options.context, row, false); /* no order to keep */
        return;
    }
    struct batch *batch = &writer->targets[stream].gathered;
    if (batch->rows.count == 0 && is_ordered(writer, stream)) {
        find_batch_end(writer, stream, row->key);
    }
    struct batch_row added = {.line = row->line,
                              .ttl_ms = row->ttl_ms,
                              .index = (uint32_t)batch->rows.count,
                              .is_packed = row->ttl_ms == 0};
    if (repeats(writer, batch, row->key)) {
        struct batch_row *last = &batch->rows.items[batch->rows.count - 1];
        added.occurrence = last->occurrence + 1;
        batch->has_repeats = true;
        if (last->is_packed) {
            size_t size = batch->packed.size - last->offset;
            batch->packed.size -= size;
            batch->packed_count--;
            last->is_packed = false;
            last->offset = (uint32_t)batch->others.size;
            buf_append(&batch->others, batch->packed.data + batch->packed.size, size);
        }
    }
    if (added.is_packed && batch->packed_count++ == 0) {
        (void)buf_reserve(&batch->packed, writer->options.batch_bytes);
    }
    struct buf *rows = added.is_packed ? &batch->packed : &batch->others;
    added.offset = (uint32_t)rows->size;
    fill_rows_put(rows, (struct fill_row){row->key, row->value});
    batch->bytes += fill_row_bytes((struct fill_row){row->key, row->value});
    ARRAY_PUSH(&batch->rows, added);
}

/* ---- the writer ---- */

static uint32_t stream_count(const struct fill_writer_options *options)
{
    return options->hash_count + options->ordered_stream_count;
}

struct fill_writer *fill_writer_create(const struct fill_writer_options *options)
{
    ASSERT_CMP(options->batch_bytes, <=, FILL_BYTES_MAX);
    struct fill_writer *writer =
        mem_calloc(1, sizeof(*writer) + stream_count(options) * sizeof(struct target));
    writer->options = *options;
    int error = sem_init(&writer->answers, 0, 0);
    ASSERT(error == 0);
    return writer;
}

void fill_writer_destroy(struct fill_writer *writer)
{
    if (writer == NULL) {
        return;
    }
    for (uint32_t stream = 0; stream < stream_count(&writer->options); stream++) {
        ASSERT(!fill_writer_is_busy(writer, stream));
        batch_deinit(&writer->targets[stream].gathered);
        buf_deinit(&writer->targets[stream].end);
    }
    (void)sem_destroy(&writer->answers);
    free(writer);
}

struct fill_counts fill_writer_counts(const struct fill_writer *writer)
{
    return writer->counts;
}

/* Returns 0 if the shard does not answer. */
static uint64_t ask_version(const struct fill_writer *writer, uint32_t shard)
{
    const struct fill_writer_options *options = &writer->options;
    struct skv_client *client = options->client;
    struct asked_group *group = NULL;
    if (client_group_use(client, shard, options->hash_count, &group) != 0) {
        return 0;
    }
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_scan_response response = {0};
    msg_scan_request_encode(&(struct msg_scan_request){.header = header_of(client),
                                                       .shard = shard,
                                                       .prefix = options->prefix,
                                                       .rows_max = 1,
                                                       .keys_only = true},
                            &request);
    int error = controller_client_call_wait(
        client_group_calls(group), METHOD_KV_SCAN, &request,
        clock_now_ns(client_clock(client)) + options->timeout_ns, &reply, NULL, 0);
    client_group_release(client, group, shard, error, NULL);
    error = error != 0 ? error : msg_scan_response_decode(buf_view(&reply), &response);
    uint64_t version = error == 0 ? response.shard_version : 0;
    msg_scan_response_deinit(&response);
    buf_deinit(&request);
    buf_deinit(&reply);
    return version;
}

/* Since a batch was read back, clients may have written, or its group may have lost data. */
bool fill_writer_is_confirmed(struct fill_writer *writer)
{
    for (uint32_t i = 0; i < writer->options.hash_count && !writer->in_doubt; i++) {
        uint64_t version = writer->targets[i].version;
        writer->in_doubt = version != 0 && ask_version(writer, i) != version;
    }
    return !writer->in_doubt;
}
