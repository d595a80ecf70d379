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
#include "client/client_internal.h"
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
    uint64_t version;       /* of the shard after its last Fill; 0: it has had none */
    uint64_t version_below; /* for the next Fill; 0: unknown */
    uint32_t refusals;
    bool has_puts; /* that may be in flight */
};

struct slot {
    enum { SLOT_FREE, SLOT_FILLING, SLOT_PUTTING } state;
    uint32_t shard;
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

static bool accepts_fills(const struct fill_writer *writer, uint32_t shard)
{
    return !writer->puts_only && writer->targets[shard].refusals < REFUSALS_MAX;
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
        writer->targets[slot->shard].has_puts = true;
    }
    batch_deinit(&slot->batch);
    slot->state = SLOT_FREE;
}

/* A put in flight would make the Fill fail, or overwrite a later row of its key. */
void fill_writer_flush_puts(struct fill_writer *writer, uint32_t shard)
{
    struct target *target = &writer->targets[shard];
    if (target->has_puts && accepts_fills(writer, shard)) {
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
    int error = controller_client_call_wait(slot->group->calls, METHOD_KV_FILL, &request,
                                            deadline_ns, &reply, NULL, 0);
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
    fill_writer_flush_puts(writer, slot->shard);
    if (client__group_use(client, slot->shard, options->shard_count, &slot->group) != 0) {
        return false;
    }
    uint64_t deadline_ns = clock_now_ns(client->clock) + options->timeout_ns;
    struct bytes common =
        fill_common_prefix(row_at(batch, 0).key, row_at(batch, batch->rows.count - 1).key);
    struct msg_fill_request message = {
        .header = {.cluster_id = client->cluster_id},
        .shard = slot->shard,
        .prefix = options->mode == FILL_LOAD ? common : options->prefix,
        .version_below = writer->targets[slot->shard].version_below,
    };
    if (message.version_below == 0 && !ask_bound(slot, &message, deadline_ns)) {
        return true;
    }
    struct buf request = {0};
    message.rows = buf_view(&batch->packed);
    message.rows_crc32c = crc32c_extend(0, message.rows.data, message.rows.size);
    msg_fill_request_encode(&message, &request);
    int error =
        controller_client_call_tracked(slot->group->calls, METHOD_KV_FILL, &request, deadline_ns,
                                       fill_answered, slot, &slot->maybe_executed);
    buf_deinit(&request);
    if (error != 0) {
        client__group_release(client, slot->group, slot->shard, error, NULL);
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
    struct target *target = &writer->targets[slot->shard];
    const struct msg_fill_response *response = &slot->response;
    client__group_release(writer->options.client, slot->group, slot->shard, slot->error,
                          response->header.has_route ? &response->header.route : NULL);
    target->version_below = response->version_below;
    slot->maybe_executed |= err_outcome(response->header.error) == OUTCOME_UNKNOWN;
    bool found = slot->error == ERR_EXISTS && response->same && writer->options.mode == FILL_ADD;
    bool stored = slot->error == 0 || found;
    *(found ? &writer->counts.found : &writer->counts.written) += settle_rows(&slot->batch, stored);
    if (stored) {
        writer->in_doubt |=
            !response->same || (target->version != 0 && target->version != response->shard_version);
        target->version = response->shard_version + (found ? 0 : slot->batch.packed_count);
        target->refusals = 0;
    } else if (slot->error != ERR_EXISTS) { /* after ERR_EXISTS, the next range may be empty */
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

bool fill_writer_is_busy(const struct fill_writer *writer, uint32_t shard)
{
    bool is_busy = false;
    for (size_t i = 0; i < SPREAD_MAX; i++) {
        is_busy |= writer->slots[i].state != SLOT_FREE && writer->slots[i].shard == shard;
    }
    return is_busy;
}

/* Returns NULL if the shard, its group or the writer has too many batches in progress. */
static struct slot *find_slot(struct fill_writer *writer, uint32_t shard)
{
    const uint64_t *owners = writer->options.owners;
    struct slot *found = NULL;
    uint32_t of_group = 0;
    for (struct slot *slot = writer->slots; slot < writer->slots + SPREAD_MAX; slot++) {
        found = slot->state == SLOT_FREE ? slot : found;
        of_group += slot->state != SLOT_FREE && owners[slot->shard] == owners[shard];
    }
    return of_group < SPREAD_PIECES_A_GROUP && !fill_writer_is_busy(writer, shard) ? found : NULL;
}

/* A small batch follows the shard's earlier ones, so that a restore has all its rows read back. */
static bool is_worth_a_fill(const struct fill_writer *writer, const struct slot *slot)
{
    const struct batch *batch = &slot->batch;
    bool is_load = writer->options.mode == FILL_LOAD;
    size_t packed_bytes = batch->packed.size + batch->packed_count * FILL_ROW_OVERHEAD_BYTES;
    bool is_large = (is_load ? batch->bytes : packed_bytes) >= writer->options.batch_bytes_min;
    bool follows =
        writer->targets[slot->shard].version != 0 && (is_load || batch->others.size == 0);
    return batch->packed_count > 0 && batch->packed.size <= FILL_BYTES_MAX && (is_large || follows);
}

void fill_writer_send(struct fill_writer *writer, uint32_t shard)
{
    struct batch *batch = &writer->targets[shard].gathered;
    if (batch->rows.count == 0) {
        return;
    }
    struct slot *slot = NULL;
    while ((slot = find_slot(writer, shard)) == NULL) {
        (void)fill_writer_step(writer, true);
    }
    *slot = (struct slot){
        .state = SLOT_FILLING, .shard = shard, .batch = *batch, .answers = &writer->answers};
    *batch = (struct batch){0};
    if (!accepts_fills(writer, shard) || !is_worth_a_fill(writer, slot) ||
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
bool fill_writer_is_full(const struct fill_writer *writer, uint32_t shard,
                         const struct input_row *next)
{
    const struct batch *batch = &writer->targets[shard].gathered;
    size_t bytes = batch->bytes + fill_row_bytes((struct fill_row){next->key, next->value});
    return bytes > writer->options.batch_bytes &&
           (bytes > 2 * writer->options.batch_bytes || !repeats(writer, batch, next->key));
}

void fill_writer_add(struct fill_writer *writer, uint32_t shard, const struct input_row *row)
{
    if (fill_writer_is_full(writer, shard, row)) {
        fill_writer_send(writer, shard);
    }
    if (writer->options.mode != FILL_LOAD && !accepts_fills(writer, shard)) {
        writer->options.put(writer->options.context, row, false); /* no order to keep */
        return;
    }
    struct batch *batch = &writer->targets[shard].gathered;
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

struct fill_writer *fill_writer_create(const struct fill_writer_options *options)
{
    ASSERT_CMP(options->batch_bytes, <=, FILL_BYTES_MAX);
    struct fill_writer *writer =
        mem_calloc(1, sizeof(*writer) + options->shard_count * sizeof(struct target));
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
    for (uint32_t shard = 0; shard < writer->options.shard_count; shard++) {
        ASSERT(!fill_writer_is_busy(writer, shard));
        batch_deinit(&writer->targets[shard].gathered);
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
    if (client__group_use(client, shard, options->shard_count, &group) != 0) {
        return 0;
    }
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_scan_response response = {0};
    msg_scan_request_encode(&(struct msg_scan_request){.header = {.cluster_id = client->cluster_id},
                                                       .shard = shard,
                                                       .prefix = options->prefix,
                                                       .rows_max = 1,
                                                       .keys_only = true},
                            &request);
    int error = controller_client_call_wait(group->calls, METHOD_KV_SCAN, &request,
                                            clock_now_ns(client->clock) + options->timeout_ns,
                                            &reply, NULL, 0);
    client__group_release(client, group, shard, error, NULL);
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
    for (uint32_t i = 0; i < writer->options.shard_count && !writer->in_doubt; i++) {
        uint64_t version = writer->targets[i].version;
        writer->in_doubt = version != 0 && ask_version(writer, i) != version;
    }
    return !writer->in_doubt;
}
