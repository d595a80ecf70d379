/* The hash commands that end with "FIELDS count ...". Their errors are those of Redis 7.4, which
 * lacks HGETDEL, HGETEX and HSETEX. Those three have the options of Valkey 9. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/keys/expiry.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/storage/hold.h"

#define ERROR_COUNT     "ERR Number of fields must be a positive integer"
#define ARGUMENT_MS_MAX ((INT64_C(1) << 46) - 1)

enum { LONG_AGO_MS = 1 }; /* as a deadline, it always removes the field */

/* The reply for one field. */
enum { FIELD_MISSING = -2, FIELD_PERSISTENT, FIELD_SKIPPED, FIELD_CHANGED, FIELD_REMOVED };

struct field_request {
    struct call *call;
    struct object *hash;
    size_t at;           /* the next argument, and finally the first field */
    int64_t deadline_ms; /* as for hash_write */
    const struct bytes *keys;
    size_t count;
    bool changed;
};

static bool open_hash(struct call *call, struct field_request *request)
{
    *request = (struct field_request){.call = call, .hash = call_hash(call), .at = 2};
    return request->hash != NULL;
}

static bool take_word(struct field_request *request, const char *word)
{
    const struct call *call = request->call;
    bool found = request->at + 1 < call->argc && argument_is(call->argv[request->at], word);
    request->at += found;
    return found;
}

static bool take_deadline(struct field_request *request, enum expiry_form form)
{
    struct call *call = request->call;
    int64_t unix_ms = 0;
    if (text_to_integer(call->argv[request->at], &unix_ms) && unix_ms < 0) {
        reply_error(call->reply, "ERR invalid expire time, must be >= 0");
        return false;
    }
    if (!call_expiry_time(call, request->at++, form, 0, &unix_ms)) {
        return false;
    }
    if (tx_is_replaying(call->tx)) { /* Valkey has no limit; RESTORE shortens them likewise */
        unix_ms = unix_ms < HASH_DEADLINE_MS_MAX ? unix_ms : HASH_DEADLINE_MS_MAX;
    } else if (unix_ms > ARGUMENT_MS_MAX) {
        reply_error(call->reply, "ERR invalid expire time in '%s' command", call->command->name);
        return false;
    }
    request->deadline_ms = unix_ms > 0 ? unix_ms : LONG_AGO_MS;
    return true;
}

/* Each field has `width` arguments. */
static bool take_fields(struct field_request *request, size_t width, const char *count_error)
{
    struct call *call = request->call;
    int64_t count = 0;
    if (!take_word(request, "fields")) {
        reply_error(call->reply,
                    "ERR Mandatory argument FIELDS is missing or not at the right position");
        return false;
    }
    if (!call_integer_between(call, request->at++, 1, INT64_MAX, count_error, &count)) {
        return false;
    }
    request->count = (size_t)count;
    if (request->count * width != call->argc - request->at) {
        reply_error(call->reply,
                    "ERR The `numfields` parameter must match the number of arguments");
        return false;
    }
    request->keys = call_member_keys(call, request->hash, request->at, width);
    if ((call->command->flags & COMMAND_WRITE) != 0) {
        hash_prefetch_deadlines(call->tx, request->hash, request->keys, request->count);
    }
    return true;
}

static bool find_field(const struct field_request *request, size_t index, struct member *field)
{
    return member_find(request->call->tx, request->hash, request->keys[index], field);
}

static bool removes(const struct field_request *request)
{
    return request->deadline_ms == LONG_AGO_MS ||
           hash_deadline_has_passed(request->call->tx, request->deadline_ms);
}

static int change_field(struct field_request *request, size_t index, struct bytes value)
{
    struct tx *tx = request->call->tx;
    if (removes(request)) {
        request->changed |= hash_remove(tx, request->hash, request->keys[index]);
        return FIELD_REMOVED;
    }
    hash_write(tx, request->hash, request->keys[index], value, request->deadline_ms);
    request->changed = true;
    return FIELD_CHANGED;
}

static void notify_deadline(const struct field_request *request)
{
    if (request->changed) {
        const char *event = request->deadline_ms == 0 ? "hpersist" : "hexpire";
        notify_removal(request->hash, NOTIFY_HASH, removes(request) ? "hdel" : event);
    }
}

/* ---- TTLs ---- */

static void change_deadlines(struct field_request *request, struct expiry_conditions conditions)
{
    struct reply *reply = request->call->reply;
    reply_array(reply, request->count);
    for (size_t i = 0; i < request->count; i++) {
        struct member field;
        if (!find_field(request, i, &field)) {
            reply_integer(reply, FIELD_MISSING);
        } else if (expiry_conditions_hold(conditions, field.expire_at_ms, request->deadline_ms)) {
            reply_integer(reply, change_field(request, i, field.value));
        } else {
            reply_integer(reply, request->deadline_ms == 0 ? FIELD_PERSISTENT : FIELD_SKIPPED);
        }
    }
    notify_deadline(request);
}

static void set_deadlines(struct call *call, enum expiry_form form)
{
    struct field_request request;
    if (!open_hash(call, &request) || !take_deadline(&request, form)) {
        return;
    }
    struct expiry_conditions conditions = {.nx = take_word(&request, "nx")};
    if (!conditions.nx) { /* an import from Valkey can combine XX with GT or LT */
        conditions.xx = take_word(&request, "xx");
        conditions.gt = take_word(&request, "gt");
        conditions.lt = !conditions.gt && take_word(&request, "lt");
        conditions.xx = conditions.xx || take_word(&request, "xx");
    }
    if (take_fields(&request, 1, "ERR Parameter `numFields` should be greater than 0")) {
        change_deadlines(&request, conditions);
    }
}

static void run_hpersist(struct call *call)
{
    struct field_request request;
    if (open_hash(call, &request) && take_fields(&request, 1, ERROR_COUNT)) {
        change_deadlines(&request, (struct expiry_conditions){.xx = true});
    }
}

static void reply_deadlines(struct call *call, enum expiry_form form)
{
    struct field_request request;
    if (!open_hash(call, &request) || !take_fields(&request, 1, ERROR_COUNT)) {
        return;
    }
    int64_t origin_ms = expiry_is_relative(form) ? tx_now_ms(call->tx) : 0;
    reply_array(call->reply, request.count);
    for (size_t i = 0; i < request.count; i++) {
        struct member field;
        if (!find_field(&request, i, &field)) {
            reply_integer(call->reply, FIELD_MISSING);
        } else if (field.expire_at_ms == 0) {
            reply_integer(call->reply, FIELD_PERSISTENT);
        } else {
            int64_t time_ms = field.expire_at_ms > origin_ms ? field.expire_at_ms - origin_ms : 1;
            reply_integer(call->reply, (time_ms - 1) / expiry_unit_ms(form) + 1);
        }
    }
}

static void run_hexpire(struct call *call)
{
    set_deadlines(call, EXPIRY_SECONDS);
}

static void run_hpexpire(struct call *call)
{
    set_deadlines(call, EXPIRY_MS);
}

static void run_hexpireat(struct call *call)
{
    set_deadlines(call, EXPIRY_UNIX_SECONDS);
}

static void run_hpexpireat(struct call *call)
{
    set_deadlines(call, EXPIRY_UNIX_MS);
}

static void run_httl(struct call *call)
{
    reply_deadlines(call, EXPIRY_SECONDS);
}

static void run_hpttl(struct call *call)
{
    reply_deadlines(call, EXPIRY_MS);
}

static void run_hexpiretime(struct call *call)
{
    reply_deadlines(call, EXPIRY_UNIX_SECONDS);
}

static void run_hpexpiretime(struct call *call)
{
    reply_deadlines(call, EXPIRY_UNIX_MS);
}

/* ---- values with TTLs ---- */

/* Takes an option such as "EX seconds" if there is one. False: it has replied with an error. */
static bool take_ttl_option(struct field_request *request)
{
    static const char *const words[] = {[EXPIRY_SECONDS] = "ex",
                                        [EXPIRY_MS] = "px",
                                        [EXPIRY_UNIX_SECONDS] = "exat",
                                        [EXPIRY_UNIX_MS] = "pxat"};
    for (size_t form = 0; form < sizeof(words) / sizeof(words[0]); form++) {
        if (take_word(request, words[form])) {
            return take_deadline(request, (enum expiry_form)form);
        }
    }
    return true;
}

static void get_and_change(struct field_request *request)
{
    if (!take_fields(request, 1, ERROR_COUNT)) {
        return;
    }
    struct reply *reply = request->call->reply;
    reply_array(reply, request->count);
    for (size_t i = 0; i < request->count; i++) {
        struct member field;
        if (!find_field(request, i, &field)) {
            reply_null(reply);
            continue;
        }
        fiber_work(field.value.size);
        reply_bulk(reply, field.value);
        if (request->deadline_ms > 0 || (request->deadline_ms == 0 && field.expire_at_ms != 0)) {
            change_field(request, i, field.value);
        }
    }
    notify_deadline(request);
}

static void run_hgetdel(struct call *call)
{
    struct field_request request;
    if (open_hash(call, &request)) {
        request.deadline_ms = LONG_AGO_MS;
        get_and_change(&request);
    }
}

static void run_hgetex(struct call *call)
{
    struct field_request request;
    if (!open_hash(call, &request)) {
        return;
    }
    request.deadline_ms = take_word(&request, "persist") ? 0 : HASH_KEEP_TTL;
    if (request.deadline_ms == 0 || take_ttl_option(&request)) {
        get_and_change(&request);
    }
}

struct presence {
    bool forbidden;
    bool required;
};

static void take_presence(struct field_request *request, const char *nx, const char *xx,
                          struct presence *presence)
{
    if (!presence->forbidden && !presence->required) {
        presence->forbidden = take_word(request, nx);
        presence->required = !presence->forbidden && take_word(request, xx);
    }
}

static bool allows(struct presence presence, bool exists)
{
    return exists ? !presence.forbidden : !presence.required;
}

static bool take_set_options(struct field_request *request, struct presence *key,
                             struct presence *fields)
{
    for (size_t previous = 0; previous != request->at;) {
        previous = request->at;
        take_presence(request, "nx", "xx", key);
        take_presence(request, "fnx", "fxx", fields);
        if (request->deadline_ms == 0 && take_word(request, "keepttl")) {
            request->deadline_ms = HASH_KEEP_TTL;
        }
        if (request->deadline_ms == 0 && !take_ttl_option(request)) {
            return false;
        }
    }
    return true;
}

static void run_hsetex(struct call *call)
{
    struct field_request request;
    struct presence key = {0};
    struct presence fields = {0};
    if (!open_hash(call, &request) || !take_set_options(&request, &key, &fields) ||
        !take_fields(&request, 2, ERROR_COUNT)) {
        return;
    }
    bool applies = allows(key, request.hash->type != OBJECT_NONE);
    for (size_t i = 0; applies && (fields.forbidden || fields.required) && i < request.count; i++) {
        struct member field;
        applies = allows(fields, find_field(&request, i, &field));
    }
    for (size_t i = 0; applies && i < request.count; i++) {
        change_field(&request, i, call->argv[request.at + 2 * i + 1]);
    }
    if (request.changed) {
        notify(request.hash, NOTIFY_HASH, "hset");
    }
    if (request.deadline_ms > 0) {
        notify_deadline(&request);
    }
    reply_integer(call->reply, applies);
}

#define VALKEY_DIFFERENCE "As in Valkey 9, but with the errors and events of `HEXPIRE`."

const struct command hash_ttl_commands[] = {
    {"hexpire", run_hexpire, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "Field TTLs are as in Redis 7.4, but do not reorder a hash. `XX` combines with "
                   "`GT` or `LT`."},
    {"hexpireat", run_hexpireat, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"hexpiretime", run_hexpiretime, -5, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hgetdel", run_hgetdel, -5, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = VALKEY_DIFFERENCE},
    {"hgetex", run_hgetex, -5, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = VALKEY_DIFFERENCE},
    {"hpersist", run_hpersist, -5, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"hpexpire", run_hpexpire, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"hpexpireat", run_hpexpireat, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"hpexpiretime", run_hpexpiretime, -5, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hpttl", run_hpttl, -5, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hsetex", run_hsetex, -6, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = VALKEY_DIFFERENCE},
    {"httl", run_httl, -5, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
