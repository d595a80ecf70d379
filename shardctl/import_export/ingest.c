/* See ingest.h. Several shards are written at once, each by a lane with one batch:
 *
 *   IDLE -open_shard-> READY -start_batch-> FILLING -finish_fill-> PUTTING -put_some-> READY
 *
 * A batch that is not worth a Fill goes straight to PUTTING. The lanes take short turns at putting,
 * so that puts keep several groups busy.
 *
 * A delayed Fill cannot overwrite the puts that replace it: it needs an empty key range, and
 * an unchanged shard (fill_bound.h). */
#include "shardctl/import_export/ingest.h"

#include "backup/restore/fill_bound.h"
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
    /* Rows of one key stay in one batch up to this size. The next batch would find the key. */
    BATCH_BYTES_MAX = 2 * FILL_BYTES_MAX,
};

struct batch_row {
    uint32_t offset;     /* into lane.records */
    uint32_t occurrence; /* the number of earlier rows of this key in the batch */
    bool in_fill;        /* the Fill has this row, or a later one of its key */
};

enum lane_state { LANE_IDLE, LANE_READY, LANE_FILLING, LANE_PUTTING };

struct lane {
    struct ingest *ingest;
    enum lane_state state;
    uint32_t shard;
    struct row_merge *merge;
    uint32_t refusals;
    bool has_ingested;      /* in this shard */
    bool has_puts;          /* that may be in flight */
    uint64_t version_below; /* for the next Fill; 0: unknown */

    struct buf records;
    ARRAY(struct batch_row) rows;
    size_t next_put;

    struct asked_group *group;
    atomic_bool answered; /* the RPC thread sets it after the fields below */
    bool maybe_executed;
    int error;
    struct msg_fill_response response;
};

struct ingest {
    const struct ingest_options *options;
    struct row_sort *sort;
    struct spread spread;
    struct lane lanes[SPREAD_MAX];
    struct buf packed; /* scratch space for the rows of a request */
    sem_t answers;
    size_t answers_due; /* calls whose post to `answers` has not been consumed */
    bool puts_only;     /* further calls would probably wait until their deadline */
    struct ingest_result result;
};

struct bytes ingest__common_prefix(struct bytes a, struct bytes b)
{
    size_t size = 0;
    while (size < a.size && size < b.size && a.data[size] == b.data[size]) {
        size++;
    }
    return bytes_of(a.data, size);
}

static uint64_t last_line(const struct ingest *ingest)
{
    const struct ingest_options *options = ingest->options;
    return ingest->result.read_errno != 0 ? 0 : options->last_line(options->context);
}

static void note_skipped(struct ingest *ingest, uint64_t line)
{
    if (line < ingest->result.first_skipped_line) {
        ingest->result.first_skipped_line = line;
    }
}

static struct input_row row_at(const struct lane *lane, size_t index)
{
    struct input_row row;
    (void)row_record_decode(lane->records.data + lane->rows.items[index].offset, &row);
    return row;
}

/* ---- puts ---- */

static int compare_for_puts(const void *a, const void *b)
{
    const struct batch_row *first = a;
    const struct batch_row *second = b;
    if (first->occurrence != second->occurrence) {
        return first->occurrence < second->occurrence ? -1 : 1;
    }
    return (first->offset > second->offset) - (first->offset < second->offset);
}

/* A put waits for the previous put of its key, so the rows of a key are moved far apart. */
static void begin_puts(struct lane *lane)
{
    if (lane->rows.count > 1) {
        qsort(lane->rows.items, lane->rows.count, sizeof(struct batch_row), compare_for_puts);
    }
    lane->next_put = 0;
    lane->state = LANE_PUTTING;
}

static void put_some(struct lane *lane)
{
    struct ingest *ingest = lane->ingest;
    const struct batch_row *rows = lane->rows.items;
    size_t first = lane->next_put;
    for (; lane->next_put < lane->rows.count; lane->next_put++) {
        size_t i = lane->next_put;
        if (i == first + PUTS_PER_TURN || rows[i].occurrence != rows[first].occurrence) {
            return;
        }
        struct input_row row = row_at(lane, i);
        bool maybe_written = lane->maybe_executed && rows[i].in_fill;
        if (row.line <= last_line(ingest)) {
            ingest->options->put(ingest->options->context, &row, maybe_written);
            lane->has_puts = true;
            lane->version_below = 0;
        } else {
            note_skipped(ingest, row.line);
            ingest->result.unknown_count += maybe_written;
        }
    }
    lane->state = LANE_READY;
}

/* ---- Fill calls ---- */

/* controller_done_fn */
static void fill_answered(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    struct lane *lane = context;
    lane->error = error;
    if (msg_fill_response_decode(reply, &lane->response) != 0) {
        lane->response = (struct msg_fill_response){0};
    }
    atomic_store(&lane->answered, true);
    (void)sem_post(&lane->ingest->answers);
}

/* Packs the last row of each key, unless it has a TTL. Returns the number of rows this covers. */
static size_t pack_rows(struct lane *lane, struct buf *out)
{
    struct batch_row *rows = lane->rows.items;
    size_t covered = 0;
    buf_clear(out);
    for (size_t i = 0; i < lane->rows.count; i++) {
        struct input_row row = row_at(lane, i);
        if (row.ttl_ms != 0 || (i + 1 < lane->rows.count && rows[i + 1].occurrence > 0)) {
            continue;
        }
        fill_rows_put(out, (struct fill_row){row.key, row.value});
        for (size_t same = i - rows[i].occurrence; same <= i; same++) {
            rows[same].in_fill = true;
            covered++;
        }
    }
    return covered;
}

/* Returns false if nothing was sent. */
static bool start_fill(struct lane *lane)
{
    struct ingest *ingest = lane->ingest;
    const struct ingest_options *options = ingest->options;
    struct skv_client *client = options->client;
    if (pack_rows(lane, &ingest->packed) == 0 || ingest->packed.size > FILL_BYTES_MAX ||
        client__group_use(client, lane->shard, options->shard_count, &lane->group) != 0) {
        return false;
    }
    uint64_t deadline_ns = clock_now_ns(client->clock) + options->timeout_ns;
    struct msg_fill_request message = {
        .header = {.cluster_id = client->cluster_id},
        .shard = lane->shard,
        .prefix =
            ingest__common_prefix(row_at(lane, 0).key, row_at(lane, lane->rows.count - 1).key),
        .rows = buf_view(&ingest->packed),
        .rows_crc32c = crc32c_extend(0, ingest->packed.data, ingest->packed.size),
        .version_below = lane->version_below,
    };
    lane->error = fill_bound_set(lane->group, &message, deadline_ns, &lane->response);
    if (lane->error != 0) { /* it counts as the answer */
        atomic_store(&lane->answered, true);
        (void)sem_post(&ingest->answers);
        ingest->answers_due++;
        lane->state = LANE_FILLING;
        return true;
    }
    struct buf request = {0};
    msg_fill_request_encode(&message, &request);
    atomic_store(&lane->answered, false);
    int error =
        controller_client_call_tracked(lane->group->calls, METHOD_KV_FILL, &request, deadline_ns,
                                       fill_answered, lane, &lane->maybe_executed);
    buf_deinit(&request);
    if (error != 0) {
        client__group_release(client, lane->group, lane->shard, error, NULL);
        return false;
    }
    ingest->answers_due++;
    lane->state = LANE_FILLING;
    return true;
}

static void drop_ingested_rows(struct lane *lane)
{
    const struct ingest_options *options = lane->ingest->options;
    size_t kept = 0;
    for (size_t i = 0; i < lane->rows.count; i++) {
        if (!lane->rows.items[i].in_fill) {
            lane->rows.items[kept++] = lane->rows.items[i];
        }
    }
    options->ingested(options->context, lane->rows.count - kept);
    lane->rows.count = kept;
}

static void finish_fill(struct lane *lane)
{
    const struct msg_response_header *header = &lane->response.header;
    int error = lane->error;
    client__group_release(lane->ingest->options->client, lane->group, lane->shard, error,
                          header->has_route ? &header->route : NULL);
    lane->version_below = lane->response.version_below;
    lane->maybe_executed |= err_outcome(header->error) == OUTCOME_UNKNOWN;
    if (error == 0) {
        lane->refusals = 0;
        lane->has_ingested = true;
        drop_ingested_rows(lane);
    } else if (error != ERR_EXISTS) { /* after ERR_EXISTS, the next range may still be empty */
        lane->refusals++;
        lane->ingest->puts_only |= header->error == 0 && error != ERR_DENIED;
    }
    begin_puts(lane);
}

/* ---- batches ---- */

/* Returns the size of the batch, as Fill counts it. */
static size_t read_batch(struct lane *lane, uint64_t line_max)
{
    size_t bytes = 0;
    buf_clear(&lane->records);
    lane->rows.count = 0;
    lane->maybe_executed = false;
    for (const struct input_row *next; (next = row_merge_peek(lane->merge)) != NULL;) {
        size_t count = lane->rows.count;
        bool repeats = count > 0 && bytes_equal(next->key, row_at(lane, count - 1).key);
        size_t row_bytes = fill_row_bytes((struct fill_row){next->key, next->value});
        uint64_t line = next->line;
        const struct batch_row row = {
            .offset = (uint32_t)lane->records.size,
            .occurrence = repeats ? lane->rows.items[count - 1].occurrence + 1 : 0,
        };
        if (bytes + row_bytes > (repeats ? (size_t)BATCH_BYTES_MAX : (size_t)FILL_BYTES_MAX) ||
            !row_merge_take(lane->merge, &lane->records)) {
            break;
        }
        if (line <= line_max) {
            ARRAY_PUSH(&lane->rows, row);
            bytes += row_bytes;
        } else {
            lane->records.size = row.offset;
            note_skipped(lane->ingest, line);
        }
    }
    return bytes;
}

static void close_shard(struct lane *lane)
{
    struct ingest *ingest = lane->ingest;
    int error = row_merge_error(lane->merge);
    if (error != 0 || row_merge_peek(lane->merge) != NULL) {
        note_skipped(ingest, row_sort_first_line(ingest->sort, lane->shard));
    }
    if (error != 0) {
        ingest->result.read_errno = error;
    }
    row_merge_close(lane->merge);
    spread_done(&ingest->spread, lane->shard);
    lane->version_below = 0;
    lane->state = LANE_IDLE;
}

static void start_batch(struct lane *lane)
{
    const struct ingest_options *options = lane->ingest->options;
    bool has_rows = row_merge_peek(lane->merge) != NULL;
    bool may_fill = !lane->ingest->puts_only && lane->refusals < REFUSALS_MAX;
    if (has_rows && may_fill && lane->has_puts) {
        /* A put in flight would make the Fill fail, or overwrite a later row of its key. */
        options->wait_for_puts(options->context);
        lane->has_puts = false;
    }
    uint64_t line_max = last_line(lane->ingest);
    if (!has_rows || line_max == 0) {
        close_shard(lane);
        return;
    }
    bool is_large = read_batch(lane, line_max) >= options->batch_bytes_min;
    if (!may_fill || !(is_large || lane->has_ingested) || !start_fill(lane)) {
        begin_puts(lane);
    }
}

static bool open_shard(struct lane *lane)
{
    struct ingest *ingest = lane->ingest;
    if (!spread_take(&ingest->spread, &lane->shard)) {
        return false;
    }
    uint64_t first_line = row_sort_first_line(ingest->sort, lane->shard);
    if (first_line > last_line(ingest)) {
        note_skipped(ingest, first_line);
        spread_done(&ingest->spread, lane->shard);
        return true;
    }
    lane->merge = row_merge_open(ingest->sort, lane->shard);
    lane->refusals = 0;
    lane->has_ingested = false;
    lane->has_puts = false;
    lane->state = LANE_READY;
    return true;
}

/* Returns whether the lane made progress. */
static bool step(struct lane *lane)
{
    switch (lane->state) {
    case LANE_IDLE:
        return open_shard(lane);
    case LANE_READY:
        start_batch(lane);
        break;
    case LANE_FILLING:
        if (!atomic_load(&lane->answered)) {
            return false;
        }
        finish_fill(lane);
        break;
    case LANE_PUTTING:
        put_some(lane);
        break;
    }
    return true;
}

/* Gives the group of each shard, or 0 if it has none. */
static uint64_t *find_owners(const struct ingest_options *options)
{
    uint64_t *owners = mem_calloc(options->shard_count, sizeof(*owners));
    for (uint32_t shard = 0; shard < options->shard_count; shard++) {
        struct asked_group *group = NULL;
        if (client__group_use(options->client, shard, options->shard_count, &group) == 0) {
            owners[shard] = group->id;
            client__group_release(options->client, group, shard, 0, NULL);
        }
    }
    return owners;
}

struct ingest_result ingest_rows(const struct ingest_options *options, struct row_sort *sort)
{
    struct ingest ingest = {
        .options = options, .sort = sort, .result = {.first_skipped_line = UINT64_MAX}};
    const struct spread_plan plan = {.classes = options->shard_count,
                                     .at_once = SPREAD_MAX,
                                     .a_group = SPREAD_PIECES_A_GROUP,
                                     .by_owner = true};
    uint64_t *owners = find_owners(options);
    spread_init(&ingest.spread, &plan, owners);
    int error = sem_init(&ingest.answers, 0, 0);
    ASSERT(error == 0);
    for (size_t i = 0; i < SPREAD_MAX; i++) {
        ingest.lanes[i].ingest = &ingest;
    }
    for (;;) { /* terminates: every call has a deadline */
        bool progressed = false;
        for (size_t i = 0; i < SPREAD_MAX; i++) {
            progressed |= step(&ingest.lanes[i]);
        }
        if (!progressed && ingest.answers_due == 0) {
            break;
        }
        if (!progressed && sem_wait(&ingest.answers) == 0) {
            ingest.answers_due--;
        }
    }
    for (size_t i = 0; i < SPREAD_MAX; i++) {
        ASSERT(ingest.lanes[i].state == LANE_IDLE);
        buf_deinit(&ingest.lanes[i].records);
        ARRAY_DEINIT(&ingest.lanes[i].rows);
    }
    (void)sem_destroy(&ingest.answers);
    buf_deinit(&ingest.packed);
    spread_deinit(&ingest.spread);
    free(owners);
    return ingest.result;
}
