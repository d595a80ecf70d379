#include "gateway/redis/import/replica/writer.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/rng.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/command.h"
#include "gateway/redis/storage/accounting.h"

enum {
    BATCH_UNITS = SKV_STEPS_MAX * 7 / 8,
    BATCH_BYTES = 1024 * 1024,
    CONCURRENT_BYTES_MAX = 4 * BATCH_BYTES, /* a larger batch runs alone */
};

#define STAMP                    "%llx:%llu"
#define STAMP_OF(writer, number) (unsigned long long)(writer)->owner, (unsigned long long)(number)

struct unit_range {
    size_t first;
    size_t end;
};

/* ---- requests ---- */

static void format_request(struct writer_lane *lane, const char *format, va_list arguments)
{
    buf_clear(&lane->request);
    remote_format(&lane->request, format, arguments);
    lane->is_sent = false;
}

static void set_request(struct writer_lane *lane, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    format_request(lane, format, arguments);
    va_end(arguments);
}

static void send_request(void *context)
{
    struct writer_lane *lane = context;
    const struct import *import = lane->writer->import;
    if (lane->remote == NULL) {
        lane->remote = remote_open(import->to, "target", import->timeout_ms);
    }
    if (!lane->is_sent) {
        remote_send_encoded(lane->remote, buf_view(&lane->request));
        remote_flush(lane->remote);
        lane->is_sent = true;
    }
}

static void receive_reply(void *context)
{
    struct writer_lane *lane = context;
    send_request(lane);
    lane->reply = remote_read(lane->remote);
    lane->is_sent = false;
}

static void disconnect(struct writer_lane *lane)
{
    remote_close(lane->remote);
    lane->remote = NULL;
    lane->is_sent = false;
}

static void await_retry(const struct writer_lane *lane, const char *error)
{
    if (!lane->writer->is_claimed) {
        remote_throw("%s", error);
    }
    import__await_retry(lane->writer->import, error);
}

static void repeat_until_done(struct writer_lane *lane, void (*step)(void *lane))
{
    for (char error[REMOTE_ERROR_BYTES]; !remote_try(step, lane, error);) {
        disconnect(lane);
        await_retry(lane, error);
    }
}

static bool is_outage(const redisReply *reply)
{
    return remote_is_error(reply, "TRYAGAIN") || remote_is_error(reply, "CLUSTERDOWN");
}

/* For an error reply. Returns if the request should be sent again. */
static void await_recovery(const struct writer_lane *lane)
{
    char error[REMOTE_ERROR_BYTES];
    (void)snprintf(error, sizeof(error), "target %s: %s", lane->writer->import->to->address,
                   lane->reply->str);
    if (remote_is_error(lane->reply, IMPORT_FENCED)) {
        remote_exit(error);
    }
    lane->writer->import->is_hopeless |=
        !is_outage(lane->reply) && !remote_is_error(lane->reply, "OOM");
    await_retry(lane, error);
}

const redisReply *writer_call(struct import_writer *writer, int reply_type, const char *format, ...)
{
    struct writer_lane *lane = &writer->lanes[0];
    va_list arguments;
    va_start(arguments, format);
    format_request(lane, format, arguments);
    va_end(arguments);
    for (;;) {
        repeat_until_done(lane, receive_reply);
        if (lane->reply->type != REDIS_REPLY_ERROR) {
            return remote_expect(lane->remote, lane->reply, reply_type);
        }
        await_recovery(lane);
    }
}

/* ---- batches ---- */

static size_t start_of(const struct import_batch *batch, size_t unit)
{
    return unit > 0 ? batch->units.items[unit - 1].end : 0;
}

static struct bytes commands_of(const struct import_batch *batch, struct unit_range range)
{
    size_t start = start_of(batch, range.first);
    size_t size = start_of(batch, range.end) - start;
    return size > 0 ? bytes_of(batch->commands.data + start, size) : WORD("");
}

static void advance(struct stream_progress *stream, const struct batch_unit *unit)
{
    stream->position.offset = unit->offset;
    stream->db = unit->db;
}

/* The checkpoint in memory advances only after the commit. */
static void encode_checkpoint(struct writer_lane *lane, struct unit_range range, struct buf *out)
{
    struct import_checkpoint *checkpoint = &lane->writer->checkpoint;
    checkpoint->saved_at_ms = writer_now_ms(lane->writer);
    checkpoint->has_losses = lane->writer->import->loss_count > 0;
    if (lane->stream == NULL) {
        import_checkpoint_encode(checkpoint, out);
        return;
    }
    struct stream_progress committed = *lane->stream;
    advance(lane->stream, &lane->batch.units.items[range.end - 1]);
    import_checkpoint_encode(checkpoint, out);
    *lane->stream = committed;
}

static void send_units(struct writer_lane *lane, struct unit_range range)
{
    const struct import_writer *writer = lane->writer;
    struct bytes commands = commands_of(&lane->batch, range);
    struct buf checkpoint = {0};
    if (lane == writer->lanes) {
        encode_checkpoint(lane, range, &checkpoint);
    }
    lane->next_stamp++;
    set_request(lane, "IMPORT APPLY %d " STAMP " " STAMP " %b %s %b", (int)(lane - writer->lanes),
                STAMP_OF(writer, lane->stamp), STAMP_OF(writer, lane->next_stamp),
                BINARY(checkpoint), writer->import->files != NULL ? "NORMAL" : "REPLAY",
                BINARY(commands));
    buf_deinit(&checkpoint);
    repeat_until_done(lane, send_request);
}

static bool add_stale(struct writer_lane *lane, size_t unit, size_t at)
{
    bool has_shrunk = lane->stale != NULL && stale_keys_add(lane->stale, &lane->batch, unit, at);
    if (has_shrunk) {
        lane->stream->has_stale_keys = true;
    }
    return has_shrunk;
}

/* Any other command, such as a module's, may change more than the keys that the importer knows of. */
static bool has_known_keys(struct bytes name)
{
    return command_find(name) != NULL || word_is_in(name, " xackdel xdelex xnack ");
}

/* Skips the command that the reply names. Its keys become stale, or else it is reported as a loss.
 * False: there is none to skip. */
static bool skip_refused(struct writer_lane *lane, struct unit_range range)
{
    if (!remote_is_error(lane->reply, IMPORT_REFUSED)) {
        return false;
    }
    char *reason = NULL;
    struct bytes unit = commands_of(&lane->batch, range);
    size_t offset = strtoull(lane->reply->str + strlen(IMPORT_REFUSED), &reason, 10);
    if (offset >= unit.size || unit.data[offset] == IMPORT_SKIPPED) {
        return false;
    }
    struct reader reader = reader_of(bytes_of(unit.data + offset, unit.size - offset));
    struct batch_command command = batch_next(&reader);
    struct bytes name = command.words[0];
    if (argument_is(name, "swapdb") || argument_is(name, "flushdb") ||
        argument_is(name, "flushall")) {
        return false;
    }
    struct import *import = lane->writer->import;
    char text[REMOTE_ERROR_BYTES];
    (void)snprintf(text, sizeof(text), "%.*s failed:%s", ARGUMENT_TEXT(name), reason);
    if (argument_is(name, "function")) {
        import__report_library_loss(import, text);
    } else {
        bool has_subcommand = argument_is(name, "xgroup") || argument_is(name, "import") ||
                              argument_is(name, "bitop");
        struct bytes key = command.words[1 + has_subcommand];
        import->db = command.db;
        if (has_known_keys(name) && !import__is_uncopyable(import, key) &&
            add_stale(lane, range.first, offset)) {
            return true;
        }
        import__report_loss(import, key, IMPORT_LOSS_TOTAL, text);
    }
    lane->batch.commands.data[start_of(&lane->batch, range.first) + offset] = IMPORT_SKIPPED;
    return true;
}

/* Whether less work in one transaction might succeed. */
static bool blames_batch(const redisReply *reply)
{
    return remote_is_error(reply, IMPORT_REFUSED) || remote_is_error(reply, "ERR") ||
           remote_is_error(reply, ERROR_NO_MEMORY);
}

/* After a single unit has failed. True: the caller goes on without it. */
static bool handle_failure(struct writer_lane *lane, struct unit_range range)
{
    if (blames_batch(lane->reply) && lane != lane->writer->lanes) {
        buf_append_bytes(&lane->writer->oversized, commands_of(&lane->batch, range));
        return true;
    }
    if (skip_refused(lane, range) ||
        (blames_batch(lane->reply) && add_stale(lane, range.first, STALE_WHOLE_UNIT))) {
        send_units(lane, range);
    } else if (blames_batch(lane->reply) && lane->stream != NULL) {
        lane->stream->position.offset = STREAM_OFFSET_NONE;
        remote_fail(lane->remote, "a replicated command needs a new snapshot: %s",
                    lane->reply->str);
    } else {
        await_recovery(lane);
    }
    return false;
}

/* Completes a batch that has been sent. After an outage, the request must stay the same, because an
 * earlier copy of it may still commit. */
static void settle(struct writer_lane *lane)
{
    const size_t count = lane->batch.units.count;
    struct unit_range range = {0, count};
    while (range.first < count) {
        repeat_until_done(lane, receive_reply);
        size_t length = range.end - range.first;
        if (lane->reply->type != REDIS_REPLY_ERROR) {
            lane->stamp = lane->next_stamp;
            if (lane->stream != NULL) {
                advance(lane->stream, &lane->batch.units.items[range.end - 1]);
            }
        } else if (length > 1 && blames_batch(lane->reply)) {
            range.end = range.first + length / 2;
            send_units(lane, range);
            continue;
        } else if (!handle_failure(lane, range)) {
            continue;
        }
        length += (length + 1) / 2;
        range =
            (struct unit_range){range.end, length < count - range.end ? range.end + length : count};
        if (range.first < count) {
            send_units(lane, range);
        }
    }
    lane->batch.units.count = 0;
    if (lane->batch.commands.size > CONCURRENT_BYTES_MAX) {
        buf_deinit(&lane->batch.commands);
        buf_deinit(&lane->request);
    }
}

static void start_batch(struct writer_lane *lane, struct stream_progress *stream,
                        struct stale_keys *stale)
{
    struct import_batch spare = lane->batch;
    spare.commands.size = 0;
    spare.units.count = 0;
    lane->batch = lane->writer->batch;
    lane->writer->batch = spare;
    lane->stream = stream;
    lane->stale = stale;
    send_units(lane, (struct unit_range){0, lane->batch.units.count});
}

bool writer_end_unit(struct import_writer *writer)
{
    struct import_batch *batch = &writer->batch;
    ARRAY_PUSH(&batch->units, (struct batch_unit){.end = batch->commands.size});
    return batch->units.count >= BATCH_UNITS || batch->commands.size >= BATCH_BYTES;
}

void writer_commit(struct import_writer *writer)
{
    const struct import_batch *batch = &writer->batch;
    if (batch->units.count == 0 || start_of(batch, batch->units.count) < batch->commands.size) {
        (void)writer_end_unit(writer);
    }
    start_batch(&writer->lanes[0], NULL, NULL);
    settle(&writer->lanes[0]);
}

void writer_replay(struct import_writer *writer, struct stream_progress *stream,
                   struct stale_keys *stale)
{
    ASSERT(start_of(&writer->batch, writer->batch.units.count) == writer->batch.commands.size);
    if (stale != NULL) {
        stale_keys_filter(stale, &writer->batch, 0);
        stream->has_stale_keys = stale->set.count > 0;
    }
    start_batch(&writer->lanes[0], stream, stale);
    settle(&writer->lanes[0]);
}

void writer_submit(struct import_writer *writer)
{
    if (writer->batch.units.count == 0) {
        return;
    }
    struct writer_lane *lane = &writer->lanes[1 + writer->turn++ % (IMPORT_LANES - 1)];
    settle(lane);
    start_batch(lane, NULL, NULL);
    if (lane->batch.commands.size > CONCURRENT_BYTES_MAX) {
        writer_drain(writer);
    }
}

void writer_drain(struct import_writer *writer)
{
    for (size_t i = 1; i < IMPORT_LANES; i++) {
        settle(&writer->lanes[i]);
    }
}

void writer_discard(struct import_writer *writer)
{
    writer->batch.commands.size = 0;
    writer->batch.units.count = 0;
    writer->oversized.size = 0;
}

/* ---- lifecycle ---- */

int64_t writer_now_ms(const struct import_writer *writer)
{
    return (int64_t)(clock_wall_ns(clock_system()) / NS_PER_MS) + writer->clock_offset_ms;
}

static void adopt_state(struct import_writer *writer, const redisReply *state)
{
    struct bytes stored = bytes_of(state->str, state->len);
    import_checkpoint_decode(&writer->checkpoint, stored);
    if (writer->import->follows && bytes_equal(stored, WORD(IMPORT_FINISHED)) &&
        !writer_is_empty(writer)) {
        remote_throw("the target has already been cut over and may have newer data, so nothing was "
                     "copied; to import again, run IMPORT RESET on the target");
    }
}

void writer_open(struct import_writer *writer, struct import *import)
{
    *writer = (struct import_writer){.import = import, .owner = rng_seed_from_system()};
    for (size_t i = 0; i < IMPORT_LANES; i++) {
        writer->lanes[i].writer = writer;
    }
    const redisReply *state = writer_call(writer, REDIS_REPLY_STRING, "IMPORT STATE");
    adopt_state(writer, state);
    writer->clock_offset_ms = remote_now_ms(writer->lanes[0].remote) - writer_now_ms(writer);
}

void writer_claim(struct import_writer *writer)
{
    const redisReply *state =
        writer_call(writer, REDIS_REPLY_STRING, "IMPORT CLAIM " STAMP, STAMP_OF(writer, 0));
    adopt_state(writer, state);
    writer->is_claimed = true;
}

void writer_begin(struct import_writer *writer)
{
    bool follows = writer->import->follows;
    writer_call(writer, REDIS_REPLY_STATUS, "IMPORT BEGIN " STAMP " %s",
                STAMP_OF(writer, writer->lanes[0].stamp), follows ? "READONLY" : "WRITABLE");
}

void writer_release(struct import_writer *writer, const char *mode)
{
    writer_call(writer, REDIS_REPLY_STATUS, "IMPORT RELEASE " STAMP " %s",
                STAMP_OF(writer, writer->lanes[0].stamp), mode);
}

static void free_batch(struct import_batch *batch)
{
    buf_deinit(&batch->commands);
    ARRAY_DEINIT(&batch->units);
}

void writer_close(struct import_writer *writer)
{
    for (size_t i = 0; i < IMPORT_LANES; i++) {
        disconnect(&writer->lanes[i]);
        buf_deinit(&writer->lanes[i].request);
        free_batch(&writer->lanes[i].batch);
    }
    free_batch(&writer->batch);
    buf_deinit(&writer->oversized);
    ARRAY_DEINIT(&writer->checkpoint.streams);
}
