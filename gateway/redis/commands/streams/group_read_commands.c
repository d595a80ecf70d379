/* XREADGROUP. A read that finds no new entries writes nothing, so idle consumers cause no commits. */
#include "base/min_max.h"
#include "gateway/redis/commands/blocking.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/streams/delivery.h"
#include "gateway/redis/commands/streams/group_calls.h"
#include "gateway/redis/commands/streams/xread.h"
#include "gateway/redis/storage/shortage.h"

enum {
    SEEN_REFRESH_MS = 10 * 1000, /* for a consumer that polls its empty history */
    SHORTAGE_COUNT_MAX = 1000,   /* their pending entries must fit into the overdraft */
};

/* One of the streams. Its *history* is the consumer's pending entries. */
struct source {
    struct redis_stream stream;
    bool reads_history;
    struct stream_id first_id; /* of the history to read */
    /* What the reply has. A history uses only the range's count, and the arrays. */
    struct rank_range range;
    struct stream_id *ids;
    const uint64_t *ranks;
};

/* False: it has replied with an error. */
static bool check_source(struct call *call, const struct xread_options *options, size_t key_index,
                         struct source *source)
{
    struct bytes key = call->argv[key_index];
    struct bytes name = call->argv[options->group_index];
    struct bytes id = call->argv[key_index + options->key_count];
    bool is_new = !call_was_blocked(call);
    *source = (struct source){.first_id = STREAM_ID_MAX};
    if (!call_require(call, is_new || tx_get(call->tx, call->db, key)->type == OBJECT_STREAM,
                      "UNBLOCKED the stream key no longer exists") ||
        !call_stream(call, key_index, &source->stream)) {
        return false;
    }
    struct stream_group group;
    if (!stream_group_find(&source->stream, name, &group)) {
        if (is_new) {
            notify_if_missing(source->stream.object);
            reply_error(call->reply, ERROR_NO_GROUP " in XREADGROUP with GROUP option",
                        ARGUMENT_TEXT(key), ARGUMENT_TEXT(name));
        } else {
            reply_error(call->reply,
                        "NOGROUP the consumer group this client was blocked on no longer exists");
        }
        return false;
    }
    if (!call_require(call, !argument_is(id, "$"),
                      "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read "
                      "the history of this consumer by specifying a proper ID, or use the > ID to "
                      "get new messages. The $ ID would just return an empty result set.") ||
        (!argument_is(id, ">") && !call_stream_id(call, id, 0, &source->first_id))) {
        return false;
    }
    /* As in Redis, the largest ID also means ">". */
    source->reads_history = stream_id_increment(&source->first_id);
    return true;
}

static void read_new(struct call *call, const struct xread_options *options,
                     struct stream_group *group, struct source *source)
{
    uint64_t first = redis_stream_count_through(group->stream, group->last_id);
    uint64_t available = redis_stream_length(group->stream) - first;
    uint64_t limit = (uint64_t)options->limit;
    if (available == 0) {
        return;
    }
    if (tx_shortage(call->tx) != NULL) {
        limit = min_of(limit, SHORTAGE_COUNT_MAX);
    }
    source->range = (struct rank_range){first, min_of(available, limit)};
    uint64_t consumer = call_touch_consumer(call, group, call->argv[options->group_index + 1]);
    struct delivery delivery = {.entries = source->range,
                                .owner = options->no_ack ? NO_CONSUMER : consumer};
    delivery_apply(&delivery, group);
    redis_stream_save(group->stream);
    if (options->blocks) {
        delivery_undo_if_lost(call, &delivery, group);
        call_wake_successors(call, (available - 1) / limit);
    }
}

/* Returns whether it has changed anything. */
static bool deliver_again(struct call *call, struct pending_cursor cursor, struct source *source)
{
    size_t count = source->range.count = cursor.left.count;
    struct pending_entry *entries = tx_scratch(call->tx, count, sizeof(*entries));
    source->ids = tx_scratch(call->tx, count, sizeof(*source->ids));
    for (size_t i = 0; pending_next(&cursor, &entries[i]); i++) {
        source->ids[i] = entries[i].id;
    }
    source->ranks = redis_stream_find(&source->stream, source->ids, count);
    bool changed = false;
    for (size_t i = 0; i < count; i++) {
        if (source->ranks[i] != STREAM_NO_RANK) {
            entries[i].delivered_ms = tx_now_ms(call->tx);
            entries[i].delivery_count++;
            pending_put(cursor.group, &entries[i]);
            changed = true;
        }
    }
    return changed;
}

static void read_history(struct call *call, const struct xread_options *options,
                         struct stream_group *group, struct source *source)
{
    struct bytes name = call->argv[options->group_index + 1];
    struct stream_consumer consumer;
    if (stream_consumer_find(group, name, &consumer)) {
        struct pending_cursor cursor =
            pending_between(group, consumer.number, source->first_id, STREAM_ID_MAX);
        cursor.left.count = min_of(cursor.left.count, (uint64_t)options->limit);
        if (!deliver_again(call, cursor, source) &&
            call_idle_ms(call, consumer.seen_ms) < SEEN_REFRESH_MS) {
            return;
        }
    }
    (void)call_touch_consumer(call, group, name);
    redis_stream_save(group->stream);
}

static void read_source(struct call *call, const struct xread_options *options,
                        struct source *source)
{
    /* An earlier source may have changed the same key. */
    source->stream = redis_stream_open(call->tx, source->stream.object);
    struct stream_group group;
    if (stream_group_find(&source->stream, call->argv[options->group_index], &group)) {
        (source->reads_history ? read_history : read_new)(call, options, &group, source);
    }
}

static bool is_ready(const struct source *source)
{
    return source->reads_history || source->range.count > 0;
}

static void reply_source(struct reply *reply, const struct source *source)
{
    reply_xread_key(reply, source->stream.object->key);
    if (!source->reads_history) {
        reply_stream_entries(reply, &source->stream, source->range, false);
        return;
    }
    reply_array(reply, source->range.count);
    for (size_t i = 0; i < source->range.count; i++) {
        if (source->ranks[i] != STREAM_NO_RANK) {
            reply_stream_entry(reply, &source->stream, source->ranks[i]);
        } else {
            reply_array(reply, 2);
            reply_stream_id(reply, source->ids[i]);
            reply_null_array(reply);
        }
    }
}

static void run_xreadgroup(struct call *call)
{
    struct xread_options options;
    if (!call_xread_options(call, &options)) {
        return;
    }
    struct source *sources = tx_scratch(call->tx, options.key_count, sizeof(*sources));
    for (size_t i = 0; i < options.key_count; i++) {
        if (!check_source(call, &options, options.first_key + i, &sources[i])) {
            call_wake_successors(call, UINT64_MAX); /* they get the same error */
            return;
        }
    }
    size_t ready = 0;
    for (size_t i = 0; i < options.key_count && ready < options.ready_max; i++) {
        read_source(call, &options, &sources[i]);
        ready += is_ready(&sources[i]);
    }
    if (ready == 0) {
        if (xread_block(call, &options)) {
            call_wait_in_group(call, call->argv[options.group_index]);
        }
        return;
    }
    reply_xread_streams(call->reply, ready);
    for (size_t i = 0; i < options.key_count; i++) {
        if (is_ready(&sources[i])) {
            reply_source(call->reply, &sources[i]);
        }
    }
}

const struct command stream_group_read_commands[] = {
    {"xreadgroup", run_xreadgroup, -7, COMMAND_WRITE | COMMAND_BLOCKING,
     .find_keys = xread_find_keys,
     .difference =
         "Reading an empty history resets the consumer's idle time only every 10 seconds. "
         "At a full quota or disk, it returns at most 1,000 new entries."},
    {0},
};
