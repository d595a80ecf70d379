/* The hash commands. hash.h describes the stored format. */
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"

#include <math.h>

static bool put_fields(struct call *call, int64_t *added)
{
    if (call->argc % 2 != 0) {
        call_wrong_arity(call);
        return false;
    }
    struct object *hash = call_hash(call);
    if (hash == NULL) {
        return false;
    }
    const struct bytes *key = call_member_keys(call, hash, 2, 2);
    hash_prefetch_deadlines(call->tx, hash, key, call->argc / 2 - 1);
    for (size_t i = 3; i < call->argc; i += 2) {
        *added += hash_write(call->tx, hash, *key++, call->argv[i], 0);
    }
    notify(hash, NOTIFY_HASH, "hset");
    return true;
}

static void run_hset(struct call *call)
{
    int64_t added = 0;
    if (put_fields(call, &added)) {
        reply_integer(call->reply, added);
    }
}

static void run_hmset(struct call *call)
{
    int64_t added = 0;
    if (put_fields(call, &added)) {
        reply_ok(call->reply);
    }
}

/* The field that arguments 1 and 2 name. */
struct named_field {
    struct object *hash;
    bool exists;
    struct bytes value;
};

static bool open_field(struct call *call, struct named_field *field)
{
    field->hash = call_hash(call);
    if (field->hash == NULL) {
        return false;
    }
    field->exists = hash_field_get(call->tx, field->hash, call->argv[2], &field->value);
    return true;
}

static void set_field(struct call *call, const struct named_field *field, struct bytes value)
{
    hash_write(call->tx, field->hash, member_key(call->tx, call->argv[2]), value, HASH_KEEP_TTL);
}

static void run_hsetnx(struct call *call)
{
    struct named_field field;
    if (!open_field(call, &field)) {
        return;
    }
    if (!field.exists) {
        set_field(call, &field, call->argv[3]);
        notify(field.hash, NOTIFY_HASH, "hset");
    }
    reply_integer(call->reply, !field.exists);
}

static void run_hstrlen(struct call *call)
{
    struct named_field field;
    if (open_field(call, &field)) {
        reply_integer(call->reply, field.exists ? (int64_t)field.value.size : 0);
    }
}

static void run_hincrby(struct call *call)
{
    int64_t increment = 0;
    struct named_field field;
    if (!call_integer(call, 3, &increment) || !open_field(call, &field)) {
        return;
    }
    int64_t value = 0;
    if (field.exists && !text_to_integer(field.value, &value)) {
        reply_error(call->reply, "ERR hash value is not an integer");
    } else if (__builtin_add_overflow(value, increment, &value)) {
        reply_error(call->reply, "ERR increment or decrement would overflow");
    } else {
        set_field(call, &field, text_of_integer(call->tx, value));
        notify(field.hash, NOTIFY_HASH, "hincrby");
        reply_integer(call->reply, value);
    }
}

static void run_hincrbyfloat(struct call *call)
{
    long double increment = 0;
    if (!text_to_long_double(call->argv[3], &increment)) {
        reply_error(call->reply, ERROR_NOT_FLOAT);
        return;
    }
    if (isinf(increment)) {
        reply_error(call->reply, "ERR value is NaN or Infinity");
        return;
    }
    struct named_field field;
    if (!open_field(call, &field)) {
        return;
    }
    long double value = 0;
    if (field.exists && !text_to_long_double(field.value, &value)) {
        reply_error(call->reply, "ERR hash value is not a float");
    } else if (!isfinite(value + increment)) {
        reply_error(call->reply, "ERR increment would produce NaN or Infinity");
    } else {
        struct bytes sum = text_of_long_double(call->tx, value + increment);
        set_field(call, &field, sum);
        notify(field.hash, NOTIFY_HASH, "hincrbyfloat");
        reply_bulk(call->reply, sum);
    }
}

static void list_fields(struct call *call, unsigned format)
{
    struct object *hash = call_object(call, 1, OBJECT_HASH);
    if (hash == NULL) {
        return;
    }
    struct members fields = members_all(call->tx, hash);
    if (format == (MEMBER_NAME | MEMBER_VALUE)) {
        reply_map(call->reply, fields.count);
    } else {
        reply_array(call->reply, fields.count);
    }
    members_reply(call->reply, fields, format);
}

static void run_hgetall(struct call *call)
{
    list_fields(call, MEMBER_NAME | MEMBER_VALUE);
}

static void run_hkeys(struct call *call)
{
    list_fields(call, MEMBER_NAME);
}

static void run_hvals(struct call *call)
{
    list_fields(call, MEMBER_VALUE);
}

static void run_hget(struct call *call)
{
    collection_run_lookup(call, OBJECT_HASH, MEMBER_VALUE);
}

static void run_hexists(struct call *call)
{
    collection_run_lookup(call, OBJECT_HASH, 0);
}

static void run_hdel(struct call *call)
{
    if (call_hash(call) != NULL) {
        collection_run_remove(call, OBJECT_HASH);
    }
}

static void run_hlen(struct call *call)
{
    collection_run_count(call, OBJECT_HASH);
}

static void run_hrandfield(struct call *call)
{
    collection_run_random(call, OBJECT_HASH);
}

static void run_hscan(struct call *call)
{
    collection_run_scan(call, OBJECT_HASH);
}

#define SIZE_DIFFERENCE "A field and its value together must be smaller than 8 MB."

const struct command hash_commands[] = {
    {"hdel", run_hdel, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"hexists", run_hexists, 3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hget", run_hget, 3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hgetall", run_hgetall, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hincrby", run_hincrby, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"hincrbyfloat", run_hincrbyfloat, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"hkeys", run_hkeys, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hlen", run_hlen, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hmget", run_hget, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hmset", run_hmset, -4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = SIZE_DIFFERENCE},
    {"hrandfield", run_hrandfield, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = SAMPLE_DIFFERENCE},
    {"hscan", run_hscan, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hset", run_hset, -4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = SIZE_DIFFERENCE},
    {"hsetnx", run_hsetnx, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .difference = SIZE_DIFFERENCE},
    {"hstrlen", run_hstrlen, 3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"hvals", run_hvals, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
