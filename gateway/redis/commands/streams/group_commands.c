/* XGROUP. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/streams/group_calls.h"

enum { CREATE_ARGC_MAX = 8, SETID_ARGC_MAX = 7 };

/* The functions that return false have replied with an error. `makes_stream` is NULL for SETID. */
static bool parse_options(struct call *call, int64_t *read_count, bool *makes_stream)
{
    *read_count = READ_COUNT_UNKNOWN;
    for (size_t i = 5; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (makes_stream != NULL && argument_is(call->argv[i], "mkstream")) {
            *makes_stream = true;
        } else if (i + 1 == call->argc || !argument_is(call->argv[i], "entriesread")) {
            subcommand_syntax_error(call, "XGROUP");
            return false;
        } else if (!call_integer(call, ++i, read_count) ||
                   !call_require(call, *read_count >= READ_COUNT_UNKNOWN,
                                 "ERR value for ENTRIESREAD must be positive or -1")) {
            return false;
        }
    }
    return true;
}

static bool parse_last_id(struct call *call, bool creates, struct stream_group *group)
{
    struct bytes text = call->argv[4];
    if (call->argc > (creates ? CREATE_ARGC_MAX : SETID_ARGC_MAX)) {
        subcommand_syntax_error(call, "XGROUP");
        return false;
    }
    if (!creates && (argument_is(text, "-") || argument_is(text, "+"))) {
        return call_stream_bound(call, text, false, &group->last_id);
    }
    group->last_id = group->stream->last_id;
    return argument_is(text, "$") || call_stream_id(call, text, 0, &group->last_id);
}

static bool open_stream(struct call *call, bool may_be_missing, struct redis_stream *out)
{
    return call_stream(call, 2, out) &&
           call_require(call, may_be_missing || out->object->type != OBJECT_NONE,
                        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE "
                        "you may want to use the MKSTREAM option to create an empty stream "
                        "automatically.");
}

static bool open_group(struct call *call, struct redis_stream *stream, struct stream_group *out)
{
    return open_stream(call, false, stream) && subcommand_group(call, stream, out);
}

static void run_create(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group = {.stream = &stream, .name = call->argv[3]};
    bool makes_stream = false;
    if (!parse_options(call, &group.read_count, &makes_stream) ||
        !open_stream(call, makes_stream, &stream) || !parse_last_id(call, true, &group)) {
        return;
    }
    if (!stream_group_create(&group)) {
        reply_error(call->reply, "BUSYGROUP Consumer Group name already exists");
        return;
    }
    redis_stream_save(&stream);
    notify(stream.object, NOTIFY_STREAM, "xgroup-create");
    reply_ok(call->reply);
}

static void run_setid(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    int64_t read_count = 0;
    if (!parse_options(call, &read_count, NULL) || !open_group(call, &stream, &group)) {
        return;
    }
    struct stream_id previous = group.last_id;
    if (!parse_last_id(call, false, &group)) {
        return;
    }
    if (stream_id_less(group.last_id, previous)) {
        redis_stream_wake_groups(&stream);
    }
    group.read_count = read_count;
    stream_group_reposition(&group);
    redis_stream_save(&stream);
    notify(stream.object, NOTIFY_STREAM, "xgroup-setid");
    reply_ok(call->reply);
}

static void run_destroy(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    if (!open_stream(call, false, &stream)) {
        return;
    }
    bool exists = stream_group_find(&stream, call->argv[3], &group);
    if (exists) {
        stream_group_destroy(&group);
        redis_stream_save(&stream);
        notify(stream.object, NOTIFY_STREAM, "xgroup-destroy");
    }
    reply_integer(call->reply, exists);
}

static void run_createconsumer(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    struct stream_consumer consumer;
    if (!open_group(call, &stream, &group)) {
        return;
    }
    bool is_new = !stream_consumer_find(&group, call->argv[4], &consumer);
    if (is_new) {
        (void)call_touch_consumer(call, &group, call->argv[4]);
        redis_stream_save(&stream);
    }
    reply_integer(call->reply, is_new);
}

static void run_delconsumer(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    struct stream_consumer consumer;
    if (!open_group(call, &stream, &group)) {
        return;
    }
    uint64_t pending_count = 0;
    if (stream_consumer_find(&group, call->argv[4], &consumer)) {
        pending_count = stream_consumer_remove(&group, &consumer);
        redis_stream_save(&stream);
        notify(stream.object, NOTIFY_STREAM, "xgroup-delconsumer");
    }
    reply_integer(call->reply, (int64_t)pending_count);
}

const struct command stream_group_commands[] = {
    {"xgroup", NULL, .arity = -2},
    {"xgroup|create", run_create, -5, COMMAND_WRITE, .keys = {2, 2, 1, 0},
     .difference = "WATCH notices every change of a group, also by XREADGROUP and XACK."},
    {"xgroup|createconsumer", run_createconsumer, 5, COMMAND_WRITE, .keys = {2, 2, 1, 0}},
    {"xgroup|delconsumer", run_delconsumer, 5, COMMAND_WRITE, .keys = {2, 2, 1, 0}},
    {"xgroup|destroy", run_destroy, 4, COMMAND_WRITE, .keys = {2, 2, 1, 0}},
    {"xgroup|help", call_list_subcommands, .arity = 2},
    {"xgroup|setid", run_setid, -5, COMMAND_WRITE, .keys = {2, 2, 1, 0},
     .difference = "An earlier ID serves blocked consumers at once."},
    {0},
};
