/* XINFO, and the refusal of consumer groups. */
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/streams/stream.h"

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

static void describe_in_full(struct call *call, const struct redis_stream *stream)
{
    bool has_count = call->argc == 6 && argument_is(call->argv[4], "count");
    if (!argument_is(call->argv[3], "full") || (call->argc != 4 && !has_count)) {
        reply_error(
            call->reply,
            "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try XINFO HELP.",
            ARGUMENT_TEXT(call->argv[1]));
        return;
    }
    int64_t count = -1;
    if (has_count && !call_integer(call, 5, &count)) {
        return;
    }
    uint64_t limit = count < 0 ? FULL_COUNT_DEFAULT : (uint64_t)count;
    uint64_t length = redis_stream_length(stream);
    struct rank_range range = {0, limit != 0 && limit < length ? limit : length};
    reply_map(call->reply, COMMON_FIELDS + 2);
    add_common_fields(call->reply, stream);
    reply_text(call->reply, "entries");
    reply_stream_entries(call->reply, stream, range, false);
    reply_text(call->reply, "groups");
    reply_array(call->reply, 0);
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
    add_number(call->reply, "groups", 0);
    add_entry(call->reply, "first-entry", &stream, false);
    add_entry(call->reply, "last-entry", &stream, true);
}

static void run_groups(struct call *call)
{
    struct redis_stream stream;
    if (call_existing_stream(call, 2, &stream)) {
        reply_array(call->reply, 0);
    }
}

static void refuse(struct call *call)
{
    reply_error(call->reply, "ERR shardkv-redis does not support consumer groups; read the stream "
                             "with XREAD, or use a list with BLMOVE");
}

#define UNSUPPORTED "Always fails: there are no consumer groups."

const struct command stream_info_commands[] = {
    {"xinfo", NULL, .arity = -2},
    {"xinfo|consumers", refuse, 4, .difference = UNSUPPORTED},
    {"xinfo|groups", run_groups, 3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = "The list is always empty."},
    {"xinfo|help", call_list_subcommands, .arity = 2},
    {"xinfo|stream", run_stream, -3, COMMAND_READONLY, .keys = {2, 2, 1, 0},
     .difference = "The `radix-tree` fields are derived from the length."},
    {"xack", refuse, -4, .difference = UNSUPPORTED},
    {"xautoclaim", refuse, -6, .difference = UNSUPPORTED},
    {"xclaim", refuse, -6, .difference = UNSUPPORTED},
    {"xgroup", refuse, -2, .difference = UNSUPPORTED},
    {"xpending", refuse, -3, .difference = UNSUPPORTED},
    {"xreadgroup", refuse, -7, .difference = UNSUPPORTED},
    {0},
};
