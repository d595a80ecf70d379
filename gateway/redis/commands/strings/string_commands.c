/* Commands that read and write strings and counters. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/keys/expiry.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/strings/value.h"
#include "proto/counter.h"

#include <math.h>

enum {
    OPTION_NX = 1 << 0,
    OPTION_XX = 1 << 1,
    OPTION_GET = 1 << 2,
    OPTION_KEEPTTL = 1 << 3,
    OPTION_PERSIST = 1 << 4,
    OPTION_EX = 1 << 5,
    OPTION_PX = 1 << 6,
    OPTION_EXAT = 1 << 7,
    OPTION_PXAT = 1 << 8,

    OPTIONS_TIME = OPTION_EX | OPTION_PX | OPTION_EXAT | OPTION_PXAT,
    OPTIONS_TTL = OPTIONS_TIME | OPTION_KEEPTTL | OPTION_PERSIST,
    OPTIONS_READING = OPTION_NX | OPTION_XX | OPTION_GET | OPTION_KEEPTTL,
};

static const struct set_option {
    const char *name;
    unsigned flag;
    unsigned alternatives; /* only one of them may be given, but it may be repeated */
    enum expiry_form form;
} set_options[] = {
    {"ex", OPTION_EX, OPTIONS_TTL, EXPIRY_SECONDS},
    {"px", OPTION_PX, OPTIONS_TTL, EXPIRY_MS},
    {"nx", OPTION_NX, .alternatives = OPTION_NX | OPTION_XX},
    {"xx", OPTION_XX, .alternatives = OPTION_NX | OPTION_XX},
    {"get", .flag = OPTION_GET},
    {"keepttl", OPTION_KEEPTTL, .alternatives = OPTIONS_TTL},
    {"persist", OPTION_PERSIST, .alternatives = OPTIONS_TTL},
    {"exat", OPTION_EXAT, OPTIONS_TTL, EXPIRY_UNIX_SECONDS},
    {"pxat", OPTION_PXAT, OPTIONS_TTL, EXPIRY_UNIX_MS},
    {0},
};

struct set_arguments {
    unsigned flags;
    size_t time_index; /* 0: no expiry time was given */
    enum expiry_form form;
};

static bool parse_options(size_t argc, const struct bytes *argv, size_t first,
                          struct set_arguments *out)
{
    *out = (struct set_arguments){0};
    for (size_t i = first; i < argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        const struct set_option *option = set_options;
        while (option->name != NULL && !argument_is(argv[i], option->name)) {
            option++;
        }
        if (option->name == NULL || (out->flags & option->alternatives & ~option->flag) != 0) {
            return false;
        }
        out->flags |= option->flag;
        if ((option->flag & OPTIONS_TIME) != 0) {
            out->time_index = ++i;
            out->form = option->form;
        }
    }
    return out->time_index < argc;
}

/* Sets *unix_ms to 0 if no time was given. */
static bool parse_time(struct call *call, struct set_arguments arguments, int64_t *unix_ms)
{
    *unix_ms = 0;
    return arguments.time_index == 0 ||
           call_expiry_time(call, arguments.time_index, arguments.form, 1, unix_ms);
}

static void reply_value(struct call *call, struct object *object)
{
    if (object->type == OBJECT_STRING) {
        string_reply(call, object, 0, string_length(call->tx, object));
    } else {
        reply_null(call->reply);
    }
}

static void run_get(struct call *call)
{
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string != NULL) {
        reply_value(call, string);
    }
}

static void run_mget(struct call *call)
{
    reply_array(call->reply, call->argc - 1);
    for (size_t i = 1; i < call->argc; i++) {
        reply_value(call, tx_get(call->tx, call->db, call->argv[i]));
    }
}

static void run_getdel(struct call *call)
{
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string == NULL) {
        return;
    }
    notify_if_missing(string);
    reply_value(call, string);
    if (string->type != OBJECT_NONE) {
        object_reset(string, OBJECT_NONE);
        notify(string, NOTIFY_GENERIC, "del");
    }
}

static void run_getex(struct call *call)
{
    struct set_arguments arguments;
    if (!parse_options(call->argc, call->argv, 2, &arguments) ||
        (arguments.flags & OPTIONS_READING) != 0) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    struct object *string = call_object(call, 1, OBJECT_STRING);
    int64_t unix_ms = 0;
    if (string == NULL || (string->type != OBJECT_NONE && !parse_time(call, arguments, &unix_ms))) {
        return;
    }
    notify_if_missing(string);
    reply_value(call, string);
    if (unix_ms != 0) {
        object_expire_at(string, unix_ms);
        notify_or_del(string, NOTIFY_GENERIC, "expire");
    } else if ((arguments.flags & OPTION_PERSIST) != 0 && string->expire_at_ms != 0) {
        object_persist(string);
        notify(string, NOTIFY_GENERIC, "persist");
    }
}

static bool check_length(struct call *call, uint64_t length)
{
    if (length > STRING_BYTES_MAX) {
        reply_error(call->reply, ERROR_STRING_TOO_LONG);
    }
    return length <= STRING_BYTES_MAX;
}

/* Replaces an inline string or a missing key, and keeps the TTL. */
static void assign(struct call *call, struct object *string, struct bytes value)
{
    string->data.size = 0;
    string_write(call->tx, string, 0, value);
}

/* Unlike object_reset, it keeps the TTL. */
static void assign_over_any_type(struct call *call, struct object *object, struct bytes value)
{
    tree_remove_range(object_tree(object), 0, tree_count(object_tree(object)));
    tree_remove_range(object_index(object), 0, tree_count(object_index(object)));
    object->type = OBJECT_STRING;
    object->fields = (struct field_ttls){0};
    object->data_capacity = 0;
    assign(call, object, value);
}

static void set_value(struct call *call, struct bytes value, struct set_arguments arguments)
{
    int64_t unix_ms = 0;
    if (!parse_time(call, arguments, &unix_ms) || !check_length(call, value.size)) {
        return;
    }
    bool returns_old = (arguments.flags & OPTION_GET) != 0;
    if ((arguments.flags & OPTIONS_READING) == 0) {
        reply_ok(call->reply);
    } else {
        struct object *old = returns_old ? call_object(call, 1, OBJECT_STRING)
                                         : tx_get(call->tx, call->db, call->argv[1]);
        if (old == NULL) {
            return;
        }
        bool skips = (arguments.flags & (old->type == OBJECT_NONE ? OPTION_XX : OPTION_NX)) != 0;
        if (returns_old) {
            notify_if_missing(old);
            reply_value(call, old);
        } else if (skips) {
            reply_null(call->reply);
        } else {
            reply_ok(call->reply);
        }
        if (skips) {
            return;
        }
        if ((arguments.flags & OPTION_KEEPTTL) != 0 && old->expire_at_ms != 0) {
            assign_over_any_type(call, old, value);
            notify(old, NOTIFY_STRING, "set");
            return;
        }
    }
    struct object *string = string_replace(call, call->argv[1], value);
    notify(string, NOTIFY_STRING, "set");
    if (unix_ms != 0) {
        notify(string, NOTIFY_GENERIC, "expire");
        object_expire_at(string, unix_ms);
        if (string->type == OBJECT_NONE) {
            notify(string, NOTIFY_EXPIRED, "expired");
        }
    }
}

static void run_set(struct call *call)
{
    struct set_arguments arguments;
    if (!parse_options(call->argc, call->argv, 3, &arguments) ||
        (arguments.flags & OPTION_PERSIST) != 0) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    set_value(call, call->argv[2], arguments);
}

static bool set_is_blind(size_t argc, const struct bytes *argv)
{
    struct set_arguments arguments;
    return parse_options(argc, argv, 3, &arguments) && (arguments.flags & OPTIONS_READING) == 0;
}

static bool always_blind(size_t argc, const struct bytes *argv)
{
    (void)argc;
    (void)argv;
    return true;
}

static void run_setex(struct call *call)
{
    set_value(call, call->argv[3], (struct set_arguments){.time_index = 2, .form = EXPIRY_SECONDS});
}

static void run_psetex(struct call *call)
{
    set_value(call, call->argv[3], (struct set_arguments){.time_index = 2, .form = EXPIRY_MS});
}

static void run_getset(struct call *call)
{
    set_value(call, call->argv[2], (struct set_arguments){.flags = OPTION_GET});
}

static void set_pairs(struct call *call)
{
    for (size_t i = 1; i < call->argc; i += 2) {
        notify(string_replace(call, call->argv[i], call->argv[i + 1]), NOTIFY_STRING, "set");
    }
}

static void run_mset(struct call *call)
{
    if (call->argc % 2 == 0) {
        call_wrong_arity(call);
        return;
    }
    set_pairs(call);
    reply_ok(call->reply);
}

static void run_msetnx(struct call *call)
{
    if (call->argc % 2 == 0) {
        call_wrong_arity(call);
        return;
    }
    for (size_t i = 1; i < call->argc; i += 2) {
        if (tx_get(call->tx, call->db, call->argv[i])->type != OBJECT_NONE) {
            reply_integer(call->reply, 0);
            return;
        }
    }
    set_pairs(call);
    reply_integer(call->reply, 1);
}

static void reply_length(struct call *call, struct object *string)
{
    reply_integer(call->reply, (int64_t)string_length(call->tx, string));
}

static void run_strlen(struct call *call)
{
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string != NULL) {
        reply_length(call, string);
    }
}

static void write_range(struct call *call, struct object *string, uint64_t offset,
                        struct bytes bytes)
{
    if (check_length(call, offset + bytes.size)) {
        string_write(call->tx, string, offset, bytes);
        notify(string, NOTIFY_STRING, call->command->name);
        reply_length(call, string);
    }
}

static void run_append(struct call *call)
{
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string != NULL) {
        write_range(call, string, string_length(call->tx, string), call->argv[2]);
    }
}

static void run_setrange(struct call *call)
{
    int64_t offset = 0;
    if (!call_integer(call, 2, &offset)) {
        return;
    }
    if (offset < 0) {
        reply_error(call->reply, "ERR offset is out of range");
        return;
    }
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string != NULL && call->argv[3].size == 0) {
        reply_length(call, string);
    } else if (string != NULL) {
        write_range(call, string, (uint64_t)offset, call->argv[3]);
    }
}

static void run_getrange(struct call *call)
{
    int64_t start = 0;
    int64_t stop = 0;
    if (!call_integer(call, 2, &start) || !call_integer(call, 3, &stop)) {
        return;
    }
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string != NULL) {
        struct rank_range range = string_range_of(start, stop, string_length(call->tx, string));
        string_reply(call, string, range.first, stop < start && start < 0 ? 0 : range.count);
    }
}

/* A chunked string is too long to be a number, so it is not loaded. */
static struct bytes number_text(struct call *call, struct object *string)
{
    if (string->type == OBJECT_NONE) {
        return bytes_of_string("0");
    }
    return string_length(call->tx, string) <= OBJECT_DATA_BYTES_MAX ? string->data : BYTES_EMPTY;
}

static void increment(struct call *call, int64_t delta)
{
    struct object *string = call_object(call, 1, OBJECT_STRING);
    int64_t value = 0;
    if (string == NULL) {
        return;
    }
    if (!text_to_integer(number_text(call, string), &value)) {
        reply_error(call->reply, ERROR_NOT_INTEGER);
    } else if (__builtin_add_overflow(value, delta, &value)) {
        reply_error(call->reply, "ERR increment or decrement would overflow");
    } else {
        uint8_t text[COUNTER_BYTES_MAX];
        assign(call, string, counter_format(value, text));
        notify(string, NOTIFY_STRING, "incrby");
        reply_integer(call->reply, value);
    }
}

static void run_incr(struct call *call)
{
    increment(call, 1);
}

static void run_decr(struct call *call)
{
    increment(call, -1);
}

static void run_incrby(struct call *call)
{
    int64_t delta = 0;
    if (call_integer(call, 2, &delta)) {
        increment(call, delta);
    }
}

static void run_decrby(struct call *call)
{
    int64_t delta = 0;
    if (!call_integer(call, 2, &delta)) {
        return;
    }
    if (delta == INT64_MIN) {
        reply_error(call->reply, "ERR decrement would overflow");
    } else {
        increment(call, -delta);
    }
}

static void run_incrbyfloat(struct call *call)
{
    struct object *string = call_object(call, 1, OBJECT_STRING);
    long double value = 0;
    long double delta = 0;
    if (string == NULL) {
        return;
    }
    if (!text_to_long_double(number_text(call, string), &value) ||
        !text_to_long_double(call->argv[2], &delta)) {
        reply_error(call->reply, ERROR_NOT_FLOAT);
    } else if (!isfinite(value + delta)) {
        reply_error(call->reply, "ERR increment would produce NaN or Infinity");
    } else {
        assign(call, string, text_of_long_double(call->tx, value + delta));
        notify(string, NOTIFY_STRING, "incrbyfloat");
        reply_value(call, string);
    }
}

const struct command string_commands[] = {
    {"append", run_append, 3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"decr", run_decr, 2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"decrby", run_decrby, 3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"get", run_get, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"getdel", run_getdel, 2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"getex", run_getex, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"getrange", run_getrange, 4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"getset", run_getset, 3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"incr", run_incr, 2, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"incrby", run_incrby, 3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"incrbyfloat", run_incrbyfloat, 3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"mget", run_mget, -2, COMMAND_READONLY, .keys = {1, -1, 1, 0}},
    {"mset", run_mset, -3, COMMAND_WRITE, .keys = {1, -1, 2, 0}, .is_blind = always_blind},
    {"msetnx", run_msetnx, -3, COMMAND_WRITE, .keys = {1, -1, 2, 0}},
    {"psetex", run_psetex, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .is_blind = always_blind},
    {"set", run_set, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .is_blind = set_is_blind},
    {"setex", run_setex, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .is_blind = always_blind},
    {"setnx", run_msetnx, 3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"setrange", run_setrange, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"strlen", run_strlen, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"substr", run_getrange, 4, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
