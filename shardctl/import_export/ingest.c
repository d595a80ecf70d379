/* See ingest.h. Several shards are read at once, each by a lane. A lane reads its next batch only
 * when the writer has finished the previous one, so it has at most one batch in memory. */
#include "shardctl/import_export/ingest.h"

#include "backup/restore/spread.h"
#include "client/embedded.h"

#include <stdlib.h>

struct lane {
    struct row_merge *merge; /* NULL: the lane is idle */
    uint32_t shard;
};

struct ingest {
    const struct ingest_options *options;
    struct row_sort *sort;
    struct fill_writer *writer;
    struct spread spread;
    struct buf record; /* scratch space */
    struct ingest_result result;
};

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

static void put_row(void *context, const struct input_row *row, bool maybe_written)
{
    struct ingest *ingest = context;
    if (row->line <= last_line(ingest)) {
        ingest->options->put(ingest->options->context, row, maybe_written);
    } else {
        note_skipped(ingest, row->line);
        ingest->result.unknown_count += maybe_written;
    }
}

static void wait_for_puts(void *context)
{
    const struct ingest *ingest = context;
    ingest->options->wait_for_puts(ingest->options->context);
}

/* Returns false if the shard has no more rows, or the load has stopped. */
static bool send_batch(struct ingest *ingest, const struct lane *lane)
{
    const struct input_row *next = row_merge_peek(lane->merge);
    if (next != NULL) { /* a put that fails lowers the last line */
        fill_writer_flush_puts(ingest->writer, lane->shard);
    }
    uint64_t line_max = last_line(ingest);
    if (next == NULL || line_max == 0) {
        return false;
    }
    while (next != NULL && !fill_writer_is_full(ingest->writer, lane->shard, next) &&
           row_merge_take(lane->merge, &ingest->record)) {
        struct input_row row;
        (void)row_record_decode(ingest->record.data, &row);
        if (row.line <= line_max) {
            fill_writer_add(ingest->writer, lane->shard, &row);
        } else {
            note_skipped(ingest, row.line);
        }
        buf_clear(&ingest->record);
        next = row_merge_peek(lane->merge);
    }
    fill_writer_send(ingest->writer, lane->shard);
    return true;
}

static void close_shard(struct ingest *ingest, struct lane *lane)
{
    int error = row_merge_error(lane->merge);
    if (error != 0 || row_merge_peek(lane->merge) != NULL) {
        note_skipped(ingest, row_sort_first_line(ingest->sort, lane->shard));
    }
    if (error != 0) {
        ingest->result.read_errno = error;
    }
    row_merge_close(lane->merge);
    lane->merge = NULL;
    spread_done(&ingest->spread, lane->shard);
}

static bool open_shard(struct ingest *ingest, struct lane *lane)
{
    if (!spread_take(&ingest->spread, &lane->shard)) {
        return false;
    }
    uint64_t first_line = row_sort_first_line(ingest->sort, lane->shard);
    if (first_line > last_line(ingest)) {
        note_skipped(ingest, first_line);
        spread_done(&ingest->spread, lane->shard);
    } else {
        lane->merge = row_merge_open(ingest->sort, lane->shard);
    }
    return true;
}

/* Returns whether the lane made progress. */
static bool step(struct ingest *ingest, struct lane *lane)
{
    if (lane->merge == NULL) {
        return open_shard(ingest, lane);
    }
    if (fill_writer_is_busy(ingest->writer, lane->shard)) {
        return false;
    }
    if (!send_batch(ingest, lane)) {
        close_shard(ingest, lane);
    }
    return true;
}

/* Gives the group of each shard, or 0 if it has none. */
static uint64_t *find_owners(const struct ingest_options *options)
{
    uint64_t *owners = mem_calloc(options->map->shard_count, sizeof(*owners));
    for (uint32_t shard = 0; shard < options->map->shard_count; shard++) {
        struct asked_group *group = NULL;
        if (client_group_use(options->client, shard, options->map->shard_count, &group) == 0) {
            owners[shard] = client_group_id(group);
            client_group_release(options->client, group, shard, 0, NULL);
        }
    }
    return owners;
}

struct ingest_result ingest_rows(const struct ingest_options *options, struct row_sort *sort)
{
    struct ingest ingest = {
        .options = options, .sort = sort, .result = {.first_skipped_line = UINT64_MAX}};
    const struct spread_plan plan = {.classes = options->map->shard_count,
                                     .at_once = SPREAD_MAX,
                                     .a_group = SPREAD_PIECES_A_GROUP,
                                     .by_owner = true};
    uint64_t *owners = find_owners(options);
    spread_init(&ingest.spread, &plan, owners);
    ingest.writer = fill_writer_create(&(struct fill_writer_options){
        .client = options->client,
        .hash_count = options->map->hash_count,
        .ordered_stream_count = options->map->shard_count - options->map->hash_count,
        .owners = owners,
        .mode = FILL_LOAD,
        .batch_bytes = FILL_BYTES_MAX,
        .batch_bytes_min = options->batch_bytes_min,
        .timeout_ns = options->timeout_ns,
        .put = put_row,
        .wait_for_puts = wait_for_puts,
        .context = &ingest,
    });
    struct lane lanes[SPREAD_MAX] = {0};
    uint64_t reported = 0;
    for (bool active = true; active;) {
        active = false;
        for (size_t i = 0; i < SPREAD_MAX; i++) {
            active |= step(&ingest, &lanes[i]);
        }
        active |= fill_writer_step(ingest.writer, !active);
        uint64_t written = fill_writer_counts(ingest.writer).written;
        if (written > reported) {
            options->ingested(options->context, written - reported);
            reported = written;
        }
    }
    fill_writer_destroy(ingest.writer);
    buf_deinit(&ingest.record);
    spread_deinit(&ingest.spread);
    free(owners);
    return ingest.result;
}
