/* Commands that set and read TTLs. */
#include "gateway/redis/commands/keys/expiry.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"

bool expiry_is_relative(enum expiry_form form)
{
    return form == EXPIRY_SECONDS || form == EXPIRY_MS;
}

int64_t expiry_unit_ms(enum expiry_form form)
{
    return form == EXPIRY_SECONDS || form == EXPIRY_UNIX_SECONDS ? 1000 : 1;
}

bool call_expiry_time(struct call *call, size_t index, enum expiry_form form, int64_t min,
                      int64_t *unix_ms)
{
    int64_t time = 0;
    if (!call_integer(call, index, &time)) {
        return false;
    }
    if (time < min || __builtin_mul_overflow(time, expiry_unit_ms(form), &time) ||
        __builtin_add_overflow(time, expiry_is_relative(form) ? tx_now_ms(call->tx) : 0, unix_ms)) {
        reply_error(call->reply, "ERR invalid expire time in '%s' command", call->command->name);
        return false;
    }
    return true;
}

static bool parse_conditions(struct call *call, struct expiry_conditions *out)
{
    for (size_t i = 3; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], "nx")) {
            out->nx = true;
        } else if (argument_is(call->argv[i], "xx")) {
            out->xx = true;
        } else if (argument_is(call->argv[i], "gt")) {
            out->gt = true;
        } else if (argument_is(call->argv[i], "lt")) {
            out->lt = true;
        } else {
            reply_error(call->reply, "ERR Unsupported option %.*s", ARGUMENT_TEXT(call->argv[i]));
            return false;
        }
    }
    if (out->nx && (out->xx || out->gt || out->lt)) {
        reply_error(call->reply,
                    "ERR NX and XX, GT or LT options at the same time are not compatible");
        return false;
    }
    if (out->gt && out->lt) {
        reply_error(call->reply, "ERR GT and LT options at the same time are not compatible");
        return false;
    }
    return true;
}

bool expiry_conditions_hold(struct expiry_conditions conditions, int64_t old_ms, int64_t new_ms)
{
    if (old_ms == 0) { /* no TTL compares as an infinite one */
        return !conditions.xx && !conditions.gt;
    }
    return !conditions.nx && (!conditions.gt || new_ms > old_ms) &&
           (!conditions.lt || new_ms < old_ms);
}

static void set_expiry(struct call *call, enum expiry_form form)
{
    struct expiry_conditions conditions = {0};
    int64_t unix_ms = 0;
    if (!parse_conditions(call, &conditions) ||
        !call_expiry_time(call, 2, form, INT64_MIN, &unix_ms)) {
        return;
    }
    struct object *object = tx_get(call->tx, call->db, call->argv[1]);
    bool applies = object->type != OBJECT_NONE &&
                   expiry_conditions_hold(conditions, object->expire_at_ms, unix_ms);
    if (applies) {
        object_expire_at(object, unix_ms);
        notify_or_del(object, NOTIFY_GENERIC, "expire");
    }
    reply_integer(call->reply, applies);
}

static void reply_expiry(struct call *call, enum expiry_form form)
{
    struct object *object = tx_get(call->tx, call->db, call->argv[1]);
    if (object->expire_at_ms == 0) {
        reply_integer(call->reply, object->type == OBJECT_NONE ? -2 : -1);
        return;
    }
    int64_t time_ms = expiry_is_relative(form) ? object_ttl_ms(object) : object->expire_at_ms;
    int64_t unit = expiry_unit_ms(form);
    bool rounds_up = time_ms % unit * 2 >= unit;
    reply_integer(call->reply, time_ms / unit + rounds_up);
}

static void run_expire(struct call *call)
{
    set_expiry(call, EXPIRY_SECONDS);
}

static void run_pexpire(struct call *call)
{
    set_expiry(call, EXPIRY_MS);
}

static void run_expireat(struct call *call)
{
    set_expiry(call, EXPIRY_UNIX_SECONDS);
}

static void run_pexpireat(struct call *call)
{
    set_expiry(call, EXPIRY_UNIX_MS);
}

static void run_ttl(struct call *call)
{
    reply_expiry(call, EXPIRY_SECONDS);
}

static void run_pttl(struct call *call)
{
    reply_expiry(call, EXPIRY_MS);
}

static void run_expiretime(struct call *call)
{
    reply_expiry(call, EXPIRY_UNIX_SECONDS);
}

static void run_pexpiretime(struct call *call)
{
    reply_expiry(call, EXPIRY_UNIX_MS);
}

static void run_persist(struct call *call)
{
    struct object *object = tx_get(call->tx, call->db, call->argv[1]);
    reply_integer(call->reply, object->expire_at_ms != 0);
    if (object->expire_at_ms != 0) {
        object_persist(object);
        notify(object, NOTIFY_GENERIC, "persist");
    }
}

const struct command expiry_commands[] = {
    {"expire", run_expire, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "Every TTL starts when the gateway runs the command, before its write commits."},
    {"expireat", run_expireat, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"expiretime", run_expiretime, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"persist", run_persist, 2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"pexpire", run_pexpire, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"pexpireat", run_pexpireat, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"pexpiretime", run_pexpiretime, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"pttl", run_pttl, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"ttl", run_ttl, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
