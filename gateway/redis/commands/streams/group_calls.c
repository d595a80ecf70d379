#include "gateway/redis/commands/streams/group_calls.h"

#include "gateway/redis/commands/notify.h"

bool call_group(struct call *call, struct redis_stream *stream, struct stream_group *out)
{
    if (!call_stream(call, 1, stream)) {
        return false;
    }
    if (stream_group_find(stream, call->argv[2], out)) {
        return true;
    }
    notify_if_missing(stream->object);
    reply_error(call->reply, ERROR_NO_GROUP, ARGUMENT_TEXT(call->argv[1]),
                ARGUMENT_TEXT(call->argv[2]));
    return false;
}

bool subcommand_group(struct call *call, struct redis_stream *stream, struct stream_group *out)
{
    if (stream_group_find(stream, call->argv[3], out)) {
        return true;
    }
    reply_error(call->reply, "NOGROUP No such consumer group '%.*s' for key name '%.*s'",
                ARGUMENT_TEXT(call->argv[3]), ARGUMENT_TEXT(call->argv[2]));
    return false;
}

void subcommand_syntax_error(struct call *call, const char *command)
{
    reply_error(call->reply,
                "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s HELP.",
                ARGUMENT_TEXT(call->argv[1]), command);
}

uint64_t call_touch_consumer(struct call *call, const struct stream_group *group, struct bytes name)
{
    struct stream_consumer consumer = {.name = name, .number = NO_CONSUMER};
    if (!stream_consumer_find(group, name, &consumer)) {
        notify(group->stream->object, NOTIFY_STREAM, "xgroup-createconsumer");
    }
    if (consumer.number == NO_CONSUMER || consumer.seen_ms != tx_now_ms(call->tx)) {
        consumer.seen_ms = tx_now_ms(call->tx);
        stream_consumer_put(group, &consumer);
    }
    return consumer.number;
}

int64_t call_idle_ms(struct call *call, int64_t since_ms)
{
    int64_t idle_ms = 0;
    bool overflows = __builtin_sub_overflow(tx_now_ms(call->tx), since_ms, &idle_ms);
    return overflows || idle_ms < 0 ? 0 : idle_ms;
}
