/* The hash commands. members.h describes the stored format. */
#include "base/codec.h"
#include "gateway/redis/commands/collections/generic.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/events/notify.h"

#include <math.h>
#include <string.h>

enum { SEQUENCE_BYTES_MAX = 10 };

static uint64_t take_sequence_number(struct tx *tx, struct object *hash)
{
    struct reader reader = reader_of(hash->data);
    uint64_t number = hash->data.size > 0 ? get_varint(&reader) : 0;
    if (!reader_done(&reader)) {
        members_corrupt(tx);
    }
    uint8_t *next = tx_alloc(tx, SEQUENCE_BYTES_MAX);
    hash->data = bytes_of(next, put_varint_at(next, number + 1));
    return number;
}

/* Returns whether the field is new. */
static bool put_field(struct tx *tx, struct object *hash, struct bytes key, struct bytes value)
{
    members_create(hash, OBJECT_HASH);
    struct member old;
    bool is_new = !member_find(tx, hash, key, &old);
    size_t mark = tx_scratch_mark(tx);
    uint8_t *stored = tx_scratch(tx, SEQUENCE_BYTES_MAX + value.size, 1);
    size_t size =
        put_varint_at(stored, is_new ? take_sequence_number(tx, hash) : (uint64_t)old.order);
    if (value.size > 0) {
        memcpy(stored + size, value.data, value.size);
    }
    tree_put(object_tree(hash), key, bytes_of(stored, size + value.size));
    tx_scratch_release(tx, mark);
    object_changed(hash);
    return is_new;
}

bool hash_put(struct tx *tx, struct object *hash, const struct member *field)
{
    return put_field(tx, hash, member_key(tx, field->name), field->value);
}

uint64_t hash_count(struct tx *tx, struct object *hash)
{
    (void)tx;
    return members_count(hash);
}

int64_t hash_first_deadline(struct tx *tx, struct object *hash)
{
    (void)tx;
    (void)hash;
    return 0;
}

bool hash_next_fields(struct tx *tx, struct object *hash, uint64_t *rank, struct members *part)
{
    *part = *rank == 0 ? members_all(tx, hash) : (struct members){0};
    *rank += part->count;
    return part->count > 0;
}

static bool put_fields(struct call *call, int64_t *added)
{
    if (call->argc % 2 != 0) {
        call_wrong_arity(call);
        return false;
    }
    struct object *hash = call_object(call, 1, OBJECT_HASH);
    if (hash == NULL) {
        return false;
    }
    const struct bytes *key = call_member_keys(call, hash, 2, 2);
    for (size_t i = 3; i < call->argc; i += 2) {
        *added += put_field(call->tx, hash, *key++, call->argv[i]);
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
    field->hash = call_object(call, 1, OBJECT_HASH);
    if (field->hash == NULL) {
        return false;
    }
    field->exists = hash_field_get(call->tx, field->hash, call->argv[2], &field->value);
    return true;
}

static void set_field(struct call *call, const struct named_field *field, struct bytes value)
{
    put_field(call->tx, field->hash, member_key(call->tx, call->argv[2]), value);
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
    collection_run_remove(call, OBJECT_HASH);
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
