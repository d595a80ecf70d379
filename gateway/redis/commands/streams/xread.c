#include "gateway/redis/commands/streams/xread.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/blocking.h"

#define ONLY_FOR_GROUPS " option is only supported by XREADGROUP. You called XREAD instead."

enum { BLOCKED_COUNT_DEFAULT = 1000 };

/* Includes the option's name. */
static size_t word_count(struct bytes option)
{
    if (argument_is(option, "group")) {
        return 3;
    }
    return argument_is(option, "noack") ? 1 : 2;
}

struct key_spec xread_find_keys(size_t argc, const struct bytes *argv)
{
    for (size_t i = 1; i < argc; i += word_count(argv[i])) {
        if (argument_is(argv[i], "streams")) {
            return (struct key_spec){(int)i + 1, (int)(i + (argc - i - 1) / 2), 1, 0};
        }
    }
    return (struct key_spec){0};
}

static bool is_for_group(const struct call *call)
{
    return (call->command->flags & COMMAND_WRITE) != 0;
}

/* These two return an error, or NULL. */
static const char *parse_option(const struct call *call, size_t index,
                                struct xread_options *options)
{
    struct bytes name = call->argv[index];
    if (argument_is(name, "block")) {
        options->blocks = true;
        if (!text_to_integer(call->argv[index + 1], &options->timeout_ms)) {
            return "ERR timeout is not an integer or out of range";
        }
        return options->timeout_ms < 0 ? "ERR timeout is negative" : NULL;
    }
    if (argument_is(name, "count")) {
        return text_to_integer(call->argv[index + 1], &options->limit) ? NULL : ERROR_NOT_INTEGER;
    }
    if (argument_is(name, "group")) {
        options->group_index = index + 1;
        return is_for_group(call) ? NULL : "ERR The GROUP" ONLY_FOR_GROUPS;
    }
    if (argument_is(name, "noack")) {
        options->no_ack = true;
        return is_for_group(call) ? NULL : "ERR The NOACK" ONLY_FOR_GROUPS;
    }
    return ERROR_SYNTAX;
}

static const char *parse_options(const struct call *call, struct xread_options *options)
{
    size_t i = 1;
    for (; i < call->argc && !argument_is(call->argv[i], "streams");
         i += word_count(call->argv[i])) {
        fiber_work(FIBER_ITEM_WORK);
        bool is_complete = word_count(call->argv[i]) <= call->argc - i;
        const char *error = is_complete ? parse_option(call, i, options) : ERROR_SYNTAX;
        if (error != NULL) {
            return error;
        }
    }
    options->first_key = i + 1;
    if (options->first_key >= call->argc) {
        return ERROR_SYNTAX;
    }
    if ((call->argc - options->first_key) % 2 != 0) {
        return "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be "
               "specified.";
    }
    options->key_count = (call->argc - options->first_key) / 2;
    return is_for_group(call) && options->group_index == 0
               ? "ERR Missing GROUP option for XREADGROUP"
               : NULL;
}

bool call_xread_options(struct call *call, struct xread_options *out)
{
    *out = (struct xread_options){0};
    const char *error = parse_options(call, out);
    if (error != NULL) {
        reply_error(call->reply, "%s", error);
        return false;
    }
    /* As in Redis, a client that has blocked gets a limited reply from one stream. */
    out->ready_max = call_was_blocked(call) ? 1 : out->key_count;
    if (out->limit <= 0) {
        out->limit = call_was_blocked(call) ? BLOCKED_COUNT_DEFAULT : INT64_MAX;
    }
    return true;
}

bool call_is_blocking_xread(const struct call *call)
{
    struct xread_options options = {0};
    if (call->command->find_keys == xread_find_keys) {
        (void)parse_options(call, &options);
    }
    return options.blocks;
}

bool xread_block(struct call *call, const struct xread_options *options)
{
    if (options->blocks && call_block(call, call->argv + options->first_key, options->key_count,
                                      (uint64_t)options->timeout_ms)) {
        return true;
    }
    reply_null_array(call->reply);
    return false;
}

void reply_xread_streams(struct reply *reply, size_t count)
{
    (reply->resp3 ? reply_map : reply_array)(reply, count);
}

void reply_xread_key(struct reply *reply, struct bytes key)
{
    if (!reply->resp3) {
        reply_array(reply, 2);
    }
    reply_bulk(reply, key);
}
