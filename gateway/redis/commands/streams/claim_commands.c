/* XCLAIM and XAUTOCLAIM. Both transfer pending entries to a consumer, and drop those that the stream
 * no longer has. If they find none, they write nothing. */
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/streams/group_calls.h"
#include "gateway/redis/commands/streams/lag.h"
#include "gateway/redis/storage/hold.h"

enum { COUNT_DEFAULT = 100, CANDIDATES_PER_RESULT = 10 };
#define COUNT_MAX (INT64_MAX / 16) /* as in Redis */

struct transfer {
    struct redis_stream stream;
    struct stream_group group;
    int64_t idle_ms_min;
    int64_t delivered_ms;
    int64_t delivery_count; /* negative unless RETRYCOUNT sets it */
    struct stream_id last_id;
    bool forces;
    bool only_ids;

    uint64_t consumer; /* NO_CONSUMER until it gets an entry */
    uint64_t *claimed; /* their ranks in the stream */
    size_t claimed_count;
    struct stream_id *dropped;
    size_t dropped_count;
};

static void reserve_results(struct call *call, struct transfer *transfer, size_t count)
{
    transfer->claimed = tx_scratch(call->tx, count, sizeof(*transfer->claimed));
    transfer->dropped = tx_scratch(call->tx, count, sizeof(*transfer->dropped));
}

static size_t result_count(const struct transfer *transfer)
{
    return transfer->claimed_count + transfer->dropped_count;
}

static bool claim(struct call *call, struct transfer *transfer, struct stream_id id)
{
    struct pending_entry entry = {.id = id, .delivery_count = 1};
    bool is_eligible = pending_find(&transfer->group, id, &entry)
                           ? call_idle_ms(call, entry.delivered_ms) >= transfer->idle_ms_min
                           : transfer->forces;
    if (!is_eligible) {
        return false;
    }
    if (transfer->consumer == NO_CONSUMER) {
        transfer->consumer = call_touch_consumer(call, &transfer->group, call->argv[3]);
    }
    entry.owner = transfer->consumer;
    entry.delivered_ms = transfer->delivered_ms;
    entry.delivery_count = transfer->delivery_count >= 0
                               ? (uint64_t)transfer->delivery_count
                               : entry.delivery_count + !transfer->only_ids;
    pending_put(&transfer->group, &entry);
    return true;
}

/* Adds at most one result for each ID. */
static void claim_or_drop(struct call *call, struct transfer *transfer, const struct stream_id *ids,
                          size_t count)
{
    const uint64_t *ranks = redis_stream_find(&transfer->stream, ids, count);
    pending_prefetch(&transfer->group, ids, count);
    for (size_t i = 0; i < count; i++) {
        if (ranks[i] != STREAM_NO_RANK && claim(call, transfer, ids[i])) {
            transfer->claimed[transfer->claimed_count++] = ranks[i];
        } else if (ranks[i] == STREAM_NO_RANK && pending_remove(&transfer->group, ids[i])) {
            transfer->dropped[transfer->dropped_count++] = ids[i];
        }
    }
}

static void save(struct transfer *transfer)
{
    bool advances = stream_id_less(transfer->group.last_id, transfer->last_id);
    if (advances) {
        /* Redis 7.0 replicates XREADGROUP as one XCLAIM for each entry, without entries-read. */
        if (tx_is_replaying(transfer->stream.tx) && transfer->claimed_count == 1) {
            stream_group_advance(&transfer->group, transfer->last_id);
        }
        transfer->group.last_id = transfer->last_id;
        stream_group_update(&transfer->group);
    }
    if (advances || result_count(transfer) > 0) {
        redis_stream_save(&transfer->stream);
    }
}

static void reply_claimed(struct reply *reply, const struct transfer *transfer)
{
    reply_array(reply, transfer->claimed_count);
    for (size_t i = 0; i < transfer->claimed_count; i++) {
        if (transfer->only_ids) {
            reply_stream_id(reply, redis_stream_id_at(&transfer->stream, transfer->claimed[i]));
        } else {
            reply_stream_entry(reply, &transfer->stream, transfer->claimed[i]);
        }
    }
}

/* ---- XCLAIM ---- */

static bool parse_number(struct call *call, size_t index, const char *subject, int64_t *out)
{
    if (text_to_integer(call->argv[index], out)) {
        return true;
    }
    reply_error(call->reply, "ERR Invalid %s argument for XCLAIM", subject);
    return false;
}

/* The client's clock may differ, so a time in the future or before 1970 means now. */
static bool parse_time(struct call *call, size_t index, bool is_relative, int64_t *out)
{
    int64_t now_ms = tx_now_ms(call->tx);
    if (!parse_number(call, index, is_relative ? "IDLE option" : "TIME option", out)) {
        return false;
    }
    if (*out < 0 || *out > now_ms) {
        *out = now_ms;
    } else if (is_relative) {
        *out = now_ms - *out;
    }
    return true;
}

/* Advances *index to the option's last argument. */
static bool parse_option(struct call *call, size_t *index, struct transfer *transfer)
{
    struct bytes name = call->argv[*index];
    if (argument_is(name, "force") || argument_is(name, "justid")) {
        *(argument_is(name, "force") ? &transfer->forces : &transfer->only_ids) = true;
        return true;
    }
    if (++*index < call->argc) {
        if (argument_is(name, "idle") || argument_is(name, "time")) {
            return parse_time(call, *index, argument_is(name, "idle"), &transfer->delivered_ms);
        }
        if (argument_is(name, "retrycount")) {
            return parse_number(call, *index, "RETRYCOUNT option", &transfer->delivery_count);
        }
        if (argument_is(name, "lastid")) {
            return call_stream_id(call, call->argv[*index], 0, &transfer->last_id);
        }
    }
    reply_error(call->reply, "ERR Unrecognized XCLAIM option '%.*s'", ARGUMENT_TEXT(name));
    return false;
}

static void run_xclaim(struct call *call)
{
    struct transfer transfer = {.delivery_count = -1};
    if (!call_group(call, &transfer.stream, &transfer.group) ||
        !parse_number(call, 4, "min-idle-time", &transfer.idle_ms_min)) {
        return;
    }
    transfer.delivered_ms = tx_now_ms(call->tx);
    struct stream_id *ids = tx_scratch(call->tx, call->argc, sizeof(*ids));
    size_t count = 0;
    for (size_t i = 5; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (i == 5 + count && stream_id_parse(call->argv[i], 0, &ids[count])) {
            count++;
        } else if (!parse_option(call, &i, &transfer)) {
            return;
        }
    }
    reserve_results(call, &transfer, count);
    claim_or_drop(call, &transfer, ids, count);
    save(&transfer);
    reply_claimed(call->reply, &transfer);
}

/* ---- XAUTOCLAIM ---- */

static bool parse_scan_options(struct call *call, struct transfer *transfer, int64_t *limit)
{
    for (size_t i = 6; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], "justid")) {
            transfer->only_ids = true;
        } else if (!call_require(call, i + 1 < call->argc && argument_is(call->argv[i], "count"),
                                 ERROR_SYNTAX) ||
                   !call_integer_between(call, ++i, 1, COUNT_MAX, "ERR COUNT must be > 0", limit)) {
            return false;
        }
    }
    return true;
}

/* Returns the first pending ID that it has not examined, or 0-0. */
static struct stream_id scan(struct call *call, struct transfer *transfer, struct stream_id start,
                             uint64_t limit)
{
    const struct stream_group *group = &transfer->group;
    struct rank_range range = pending_between(group, NO_CONSUMER, start, STREAM_ID_MAX).left;
    size_t count = min_of(range.count, CANDIDATES_PER_RESULT * limit);
    struct stream_id *ids = tx_scratch(call->tx, count + 1, sizeof(*ids));
    tree_prefetch_range(object_index(transfer->stream.object), range.first, count);
    for (size_t i = 0; i <= count; i++) {
        ids[i] = i < range.count ? pending_id_at(group, range.first + i) : STREAM_ID_MIN;
    }
    reserve_results(call, transfer, min_of(count, limit));
    size_t done = 0;
    while (done < count && result_count(transfer) < limit) {
        size_t step = min_of(count - done, limit - result_count(transfer));
        size_t mark = tx_scratch_mark(call->tx);
        claim_or_drop(call, transfer, ids + done, step);
        tx_scratch_release(call->tx, mark);
        done += step;
    }
    return ids[done];
}

static void run_xautoclaim(struct call *call)
{
    struct transfer transfer = {.delivery_count = -1};
    struct stream_id start;
    int64_t limit = COUNT_DEFAULT;
    if (!call_require(call, text_to_integer(call->argv[4], &transfer.idle_ms_min),
                      "ERR Invalid min-idle-time argument for XAUTOCLAIM") ||
        !call_stream_bound(call, call->argv[5], false, &start) ||
        !parse_scan_options(call, &transfer, &limit) ||
        !call_group(call, &transfer.stream, &transfer.group)) {
        return;
    }
    transfer.delivered_ms = tx_now_ms(call->tx);
    struct stream_id next = scan(call, &transfer, start, (uint64_t)limit);
    save(&transfer);
    reply_array(call->reply, 3);
    reply_stream_id(call->reply, next);
    reply_claimed(call->reply, &transfer);
    reply_array(call->reply, transfer.dropped_count);
    for (size_t i = 0; i < transfer.dropped_count; i++) {
        reply_stream_id(call->reply, transfer.dropped[i]);
    }
}

const struct command stream_claim_commands[] = {
    {"xautoclaim", run_xautoclaim, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"xclaim", run_xclaim, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {0},
};
