/* XLEN, XRANGE, XREVRANGE and XREAD. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/blocking.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/streams/stream.h"
#include "gateway/redis/commands/streams/xread.h"

static void run_xlen(struct call *call)
{
    struct redis_stream stream;
    if (call_stream(call, 1, &stream)) {
        reply_integer(call->reply, (int64_t)redis_stream_length(&stream));
    }
}

/* ---- ranges ---- */

static void read_range(struct call *call, bool reverse)
{
    struct stream_id start;
    struct stream_id end;
    if (!call_stream_bound(call, call->argv[reverse ? 3 : 2], false, &start) ||
        !call_stream_bound(call, call->argv[reverse ? 2 : 3], true, &end)) {
        return;
    }
    int64_t limit = INT64_MAX;
    for (size_t i = 4; i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        if (i + 1 == call->argc || !argument_is(call->argv[i], "count")) {
            reply_error(call->reply, ERROR_SYNTAX);
            return;
        }
        if (!call_integer(call, i + 1, &limit)) {
            return;
        }
    }
    struct redis_stream stream;
    if (!call_stream(call, 1, &stream)) {
        return;
    }
    if (limit <= 0 && stream.object->type != OBJECT_NONE) {
        reply_null_array(call->reply);
        return;
    }
    uint64_t below = redis_stream_count_below(&stream, start);
    uint64_t through = redis_stream_count_through(&stream, end);
    uint64_t count = through > below ? through - below : 0;
    count = count < (uint64_t)limit ? count : (uint64_t)limit;
    reply_stream_entries(call->reply, &stream,
                         (struct rank_range){reverse ? through - count : below, count}, reverse);
}

static void run_xrange(struct call *call)
{
    read_range(call, false);
}

static void run_xrevrange(struct call *call)
{
    read_range(call, true);
}

/* ---- XREAD ---- */

struct xread_source {
    struct redis_stream stream;
    struct stream_id after;
    struct rank_range range;
};

static bool open_source(struct call *call, const struct xread_options *options, size_t number,
                        struct xread_source *source)
{
    size_t key_index = options->first_key + number;
    struct bytes id = call->argv[key_index + options->key_count];
    *source = (struct xread_source){0};
    if (call_was_blocked(call) &&
        tx_get(call->tx, call->db, call->argv[key_index])->type != OBJECT_STREAM) {
        return true;
    }
    if (!call_stream(call, key_index, &source->stream)) {
        return false;
    }
    if (argument_is(id, ">")) {
        reply_error(call->reply, "ERR The > ID can be specified only when calling XREADGROUP using "
                                 "the GROUP <group> <consumer> option.");
        return false;
    }
    source->after = source->stream.last_id;
    if (!argument_is(id, "$") && !call_stream_id(call, id, 0, &source->after)) {
        return false;
    }
    source->range.first = redis_stream_count_through(&source->stream, source->after);
    source->range.count = redis_stream_length(&source->stream) - source->range.first;
    if (source->range.count > (uint64_t)options->limit) {
        source->range.count = (uint64_t)options->limit;
    }
    return true;
}

static void wait_for_entries(struct call *call, const struct xread_options *options,
                             const struct xread_source *sources)
{
    if (!xread_block(call, options)) {
        return;
    }
    for (size_t i = 0; i < options->key_count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        size_t index = options->first_key + options->key_count + i;
        char text[STREAM_ID_TEXT_BYTES];
        if (argument_is(call->argv[index], "$")) {
            call_rewrite(call, index, stream_id_text(sources[i].after, text));
        }
    }
}

static void run_xread(struct call *call)
{
    struct xread_options options;
    if (!call_xread_options(call, &options)) {
        return;
    }
    struct xread_source *sources = tx_scratch(call->tx, options.key_count, sizeof(*sources));
    size_t opened = 0;
    size_t ready = 0;
    for (; opened < options.key_count && ready < options.ready_max; opened++) {
        if (!open_source(call, &options, opened, &sources[opened])) {
            return;
        }
        ready += sources[opened].range.count > 0;
    }
    if (ready == 0) {
        wait_for_entries(call, &options, sources);
        return;
    }
    reply_xread_streams(call->reply, ready);
    for (size_t i = 0; i < opened; i++) {
        if (sources[i].range.count == 0) {
            continue;
        }
        reply_xread_key(call->reply, call->argv[options.first_key + i]);
        reply_stream_entries(call->reply, &sources[i].stream, sources[i].range, false);
    }
}

const struct command stream_read_commands[] = {
    {"xlen", run_xlen, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"xrange", run_xrange, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"xread", run_xread, -4, COMMAND_READONLY | COMMAND_BLOCKING, .find_keys = xread_find_keys,
     .difference = "A blocked client reads the stream shortly after XADD, so its reply also "
                   "reflects the commands that ran in between."},
    {"xrevrange", run_xrevrange, -4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
