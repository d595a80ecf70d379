/* XACK and XPENDING. */
#include "base/min_max.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/streams/group_calls.h"

static void run_xack(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    if (!call_stream(call, 1, &stream)) {
        return;
    }
    if (!stream_group_find(&stream, call->argv[2], &group)) {
        notify_if_missing(stream.object);
        reply_integer(call->reply, 0);
        return;
    }
    size_t count = call->argc - 3;
    const struct stream_id *ids = call_stream_ids(call, call->argv + 3, count);
    if (ids == NULL) {
        return;
    }
    pending_prefetch(&group, ids, count);
    int64_t removed = 0;
    for (size_t i = 0; i < count; i++) {
        removed += pending_remove(&group, ids[i]);
    }
    if (removed > 0) {
        redis_stream_save(&stream);
    }
    reply_integer(call->reply, removed);
}

static void reply_owners(struct call *call, const struct stream_group *group)
{
    struct rank_range consumers = stream_consumers_load(group);
    uint64_t *counts = tx_scratch(call->tx, consumers.count, sizeof(*counts));
    size_t owner_count = 0;
    for (uint64_t i = 0; i < consumers.count; i++) {
        uint64_t number = stream_consumer_at(group, consumers.first + i).number;
        counts[i] = pending_all(group, number).left.count;
        owner_count += counts[i] > 0;
    }
    reply_array(call->reply, owner_count);
    for (uint64_t i = 0; i < consumers.count; i++) {
        if (counts[i] > 0) {
            reply_array(call->reply, 2);
            reply_bulk(call->reply, stream_consumer_at(group, consumers.first + i).name);
            reply_bulk(call->reply, text_of_integer(call->tx, (int64_t)counts[i]));
        }
    }
}

static void reply_summary(struct call *call, const struct stream_group *group)
{
    struct rank_range all = pending_all(group, NO_CONSUMER).left;
    reply_array(call->reply, 4);
    reply_integer(call->reply, (int64_t)all.count);
    if (all.count == 0) {
        reply_null(call->reply);
        reply_null(call->reply);
        reply_null_array(call->reply);
        return;
    }
    reply_stream_id(call->reply, pending_id_at(group, all.first));
    reply_stream_id(call->reply, pending_id_at(group, all.first + all.count - 1));
    reply_owners(call, group);
}

struct filter {
    int64_t idle_ms_min;
    struct stream_id first;
    struct stream_id last;
    int64_t limit;
    const struct bytes *owner; /* or NULL */
};

/* "[IDLE ms] first last count [consumer]". Redis ignores further arguments up to the ninth. */
static bool parse_filter(struct call *call, struct filter *out)
{
    bool has_idle = argument_is(call->argv[3], "idle");
    size_t at = has_idle ? 5 : 3;
    out->owner = at + 3 < call->argc ? &call->argv[at + 3] : NULL;
    return call_require(call, call->argc >= 6 && call->argc <= 9, ERROR_SYNTAX) &&
           (!has_idle || call_integer(call, 4, &out->idle_ms_min)) &&
           call_require(call, at + 2 < call->argc, ERROR_SYNTAX) &&
           call_integer(call, at + 2, &out->limit) &&
           call_stream_bound(call, call->argv[at], false, &out->first) &&
           call_stream_bound(call, call->argv[at + 1], true, &out->last);
}

static void reply_matches(struct call *call, const struct stream_group *group,
                          const struct filter *filter)
{
    struct stream_consumer owner = {.number = NO_CONSUMER};
    if (filter->limit <= 0 ||
        (filter->owner != NULL && !stream_consumer_find(group, *filter->owner, &owner))) {
        reply_array(call->reply, 0);
        return;
    }
    struct pending_cursor cursor =
        pending_between(group, owner.number, filter->first, filter->last);
    size_t capacity = min_of(cursor.left.count, (uint64_t)filter->limit);
    struct pending_entry *matches = tx_scratch(call->tx, capacity, sizeof(*matches));
    size_t count = 0;
    while (count < capacity && pending_next(&cursor, &matches[count])) {
        count += call_idle_ms(call, matches[count].delivered_ms) >= filter->idle_ms_min;
    }
    reply_array(call->reply, count);
    for (size_t i = 0; i < count; i++) {
        reply_array(call->reply, 4);
        reply_stream_id(call->reply, matches[i].id);
        reply_bulk(call->reply, stream_consumer_name(group, matches[i].owner));
        reply_integer(call->reply, call_idle_ms(call, matches[i].delivered_ms));
        reply_integer(call->reply, (int64_t)matches[i].delivery_count);
    }
}

static void run_xpending(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    struct filter filter = {0};
    bool has_filter = call->argc > 3;
    if ((has_filter && !parse_filter(call, &filter)) || !call_group(call, &stream, &group)) {
        return;
    }
    if (has_filter) {
        reply_matches(call, &group, &filter);
    } else {
        reply_summary(call, &group);
    }
}

const struct command stream_pending_commands[] = {
    {"xack", run_xack, -4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"xpending", run_xpending, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
