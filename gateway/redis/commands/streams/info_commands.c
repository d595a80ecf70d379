/* XINFO. */
#include "base/min_max.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/streams/group_calls.h"
#include "gateway/redis/commands/streams/lag.h"

enum { COMMON_FIELDS = 7, FULL_COUNT_DEFAULT = 10, ENTRIES_PER_RADIX_KEY = 100 };

static void add_number(struct reply *reply, const char *name, uint64_t value)
{
    reply_text(reply, name);
    reply_integer(reply, (int64_t)value);
}

static void add_id(struct reply *reply, const char *name, struct stream_id id)
{
    reply_text(reply, name);
    reply_stream_id(reply, id);
}

static void add_entry(struct reply *reply, const char *name, const struct redis_stream *stream,
                      bool last)
{
    uint64_t length = redis_stream_length(stream);
    reply_text(reply, name);
    if (length > 0) {
        reply_stream_entry(reply, stream, last ? length - 1 : 0);
    } else {
        reply_null(reply);
    }
}

static void add_common_fields(struct reply *reply, const struct redis_stream *stream)
{
    uint64_t length = redis_stream_length(stream);
    uint64_t radix_keys = (length + ENTRIES_PER_RADIX_KEY - 1) / ENTRIES_PER_RADIX_KEY;
    add_number(reply, "length", length);
    add_number(reply, "radix-tree-keys", radix_keys);
    add_number(reply, "radix-tree-nodes", radix_keys + 1);
    add_id(reply, "last-generated-id", stream->last_id);
    add_id(reply, "max-deleted-entry-id", stream->max_deleted_id);
    add_number(reply, "entries-added", stream->added_count);
    add_id(reply, "recorded-first-entry-id",
           length > 0 ? redis_stream_id_at(stream, 0) : STREAM_ID_MIN);
}

static void add_name(struct reply *reply, struct bytes name)
{
    reply_text(reply, "name");
    reply_bulk(reply, name);
}

static void add_if_known(struct reply *reply, const char *name, bool is_known, int64_t value)
{
    reply_text(reply, name);
    if (is_known) {
        reply_integer(reply, value);
    } else {
        reply_null(reply);
    }
}

static void add_progress(struct reply *reply, const struct stream_group *group)
{
    int64_t lag = 0;
    bool has_lag = stream_group_lag(group, &lag);
    add_id(reply, "last-delivered-id", group->last_id);
    add_if_known(reply, "entries-read", group->read_count != READ_COUNT_UNKNOWN, group->read_count);
    add_if_known(reply, "lag", has_lag, lag);
}

static void add_pending(struct reply *reply, struct pending_cursor cursor, uint64_t limit)
{
    bool with_owners = cursor.owner == NO_CONSUMER;
    add_number(reply, "pel-count", cursor.left.count);
    cursor.left.count = min_of(cursor.left.count, limit);
    reply_text(reply, "pending");
    reply_array(reply, cursor.left.count);
    for (struct pending_entry entry; pending_next(&cursor, &entry);) {
        reply_array(reply, with_owners ? 4 : 3);
        reply_stream_id(reply, entry.id);
        if (with_owners) {
            reply_bulk(reply, stream_consumer_name(cursor.group, entry.owner));
        }
        reply_integer(reply, entry.delivered_ms);
        reply_integer(reply, (int64_t)entry.delivery_count);
    }
}

static void describe_group(struct reply *reply, const struct stream_group *group, uint64_t limit)
{
    struct rank_range consumers = stream_consumers_load(group);
    reply_map(reply, 7);
    add_name(reply, group->name);
    add_progress(reply, group);
    add_pending(reply, pending_all(group, NO_CONSUMER), limit);
    reply_text(reply, "consumers");
    reply_array(reply, consumers.count);
    for (uint64_t i = 0; i < consumers.count; i++) {
        struct stream_consumer consumer = stream_consumer_at(group, consumers.first + i);
        reply_map(reply, 4);
        add_name(reply, consumer.name);
        add_number(reply, "seen-time", (uint64_t)consumer.seen_ms);
        add_pending(reply, pending_all(group, consumer.number), limit);
    }
}

static void describe_in_full(struct call *call, struct redis_stream *stream)
{
    bool has_count = call->argc == 6 && argument_is(call->argv[4], "count");
    if (!argument_is(call->argv[3], "full") || (call->argc != 4 && !has_count)) {
        subcommand_syntax_error(call, "XINFO");
        return;
    }
    int64_t count = -1;
    if (has_count && !call_integer(call, 5, &count)) {
        return;
    }
    uint64_t limit = count < 0 ? FULL_COUNT_DEFAULT : (uint64_t)count;
    limit = limit != 0 ? limit : UINT64_MAX;
    struct rank_range range = {0, min_of(limit, redis_stream_length(stream))};
    uint64_t group_count = stream_group_count(stream);
    reply_map(call->reply, COMMON_FIELDS + 2);
    add_common_fields(call->reply, stream);
    reply_text(call->reply, "entries");
    reply_stream_entries(call->reply, stream, range, false);
    reply_text(call->reply, "groups");
    reply_array(call->reply, group_count);
    for (uint64_t rank = 0; rank < group_count; rank++) {
        struct stream_group group = stream_group_at(stream, rank);
        describe_group(call->reply, &group, limit);
    }
}

static void run_stream(struct call *call)
{
    struct redis_stream stream;
    if (!call_existing_stream(call, 2, &stream)) {
        return;
    }
    if (call->argc > 3) {
        describe_in_full(call, &stream);
        return;
    }
    reply_map(call->reply, COMMON_FIELDS + 3);
    add_common_fields(call->reply, &stream);
    add_number(call->reply, "groups", stream_group_count(&stream));
    add_entry(call->reply, "first-entry", &stream, false);
    add_entry(call->reply, "last-entry", &stream, true);
}

static void run_groups(struct call *call)
{
    struct redis_stream stream;
    if (!call_existing_stream(call, 2, &stream)) {
        return;
    }
    uint64_t count = stream_group_count(&stream);
    reply_array(call->reply, count);
    for (uint64_t rank = 0; rank < count; rank++) {
        struct stream_group group = stream_group_at(&stream, rank);
        reply_map(call->reply, 6);
        add_name(call->reply, group.name);
        add_number(call->reply, "consumers", stream_consumers(&group).count);
        add_number(call->reply, "pending", pending_all(&group, NO_CONSUMER).left.count);
        add_progress(call->reply, &group);
    }
}

static void run_consumers(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    if (!call_existing_stream(call, 2, &stream) || !subcommand_group(call, &stream, &group)) {
        return;
    }
    struct rank_range consumers = stream_consumers_load(&group);
    reply_array(call->reply, consumers.count);
    for (uint64_t i = 0; i < consumers.count; i++) {
        struct stream_consumer consumer = stream_consumer_at(&group, consumers.first + i);
        reply_map(call->reply, 3);
        add_name(call->reply, consumer.name);
        add_number(call->reply, "pending", pending_all(&group, consumer.number).left.count);
        add_number(call->reply, "idle", (uint64_t)call_idle_ms(call, consumer.seen_ms));
    }
}

const struct command stream_info_commands[] = {
    {"xinfo", NULL, .arity = -2},
    {"xinfo|consumers", run_consumers, 4, COMMAND_READONLY, .keys = {2, 2, 1, 0}},
    {"xinfo|groups", run_groups, 3, COMMAND_READONLY, .keys = {2, 2, 1, 0}},
    {"xinfo|help", call_list_subcommands, .arity = 2},
    {"xinfo|stream", run_stream, -3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = "The `radix-tree` fields are derived from the length."},
    {0},
};
