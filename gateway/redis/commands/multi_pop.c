#include "gateway/redis/commands/multi_pop.h"

#include "gateway/redis/commands/blocking.h"

/* `timeout_at` is the index of that argument, or 0 if the command does not block. */
static struct object *first_existing(struct call *call, enum object_type type, size_t timeout_at,
                                     const struct bytes *keys, size_t count)
{
    uint64_t timeout_ms = 0;
    if (timeout_at != 0 && !call_timeout_ms(call, timeout_at, &timeout_ms)) {
        return NULL;
    }
    for (size_t i = 0; i < count; i++) {
        struct object *object = tx_get(call->tx, call->db, keys[i]);
        if (object->type == type) {
            return object;
        }
        if (object->type != OBJECT_NONE && !call_was_blocked(call)) {
            reply_error(call->reply, ERROR_WRONG_TYPE);
            return NULL;
        }
    }
    if (timeout_at == 0 || !call_block(call, keys, count, timeout_ms)) {
        reply_null_array(call->reply);
    }
    return NULL;
}

struct object *call_blocking_pop(struct call *call, enum object_type type)
{
    return first_existing(call, type, call->argc - 1, call->argv + 1, call->argc - 2);
}

struct multi_pop call_multi_pop(struct call *call, enum object_type type, const char *front,
                                const char *back)
{
    struct multi_pop pop = {0};
    size_t timeout_at = (call->command->flags & COMMAND_BLOCKING) != 0 ? 1 : 0;
    size_t first_key = timeout_at + 2;
    int64_t key_count = 0;
    int64_t count = 1;
    if (!call_integer_between(call, first_key - 1, 1, INT64_MAX,
                              "ERR numkeys should be greater than 0", &key_count)) {
        return pop;
    }
    size_t at = first_key + (size_t)key_count;
    if (at >= call->argc ||
        !(argument_is(call->argv[at], front) || argument_is(call->argv[at], back))) {
        reply_error(call->reply, ERROR_SYNTAX);
        return pop;
    }
    pop.from_back = argument_is(call->argv[at++], back);
    if (at + 1 < call->argc && argument_is(call->argv[at], "count")) {
        if (!call_integer_between(call, at + 1, 1, INT64_MAX, "ERR count should be greater than 0",
                                  &count)) {
            return pop;
        }
        at += 2;
    }
    if (at < call->argc) {
        reply_error(call->reply, ERROR_SYNTAX);
        return pop;
    }
    pop.count = (uint64_t)count;
    pop.object = first_existing(call, type, timeout_at, call->argv + first_key, (size_t)key_count);
    return pop;
}
