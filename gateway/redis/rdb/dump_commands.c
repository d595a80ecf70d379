/* DUMP and RESTORE. */
#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/rdb/groups.h"
#include "gateway/redis/rdb/loader.h"
#include "gateway/redis/rdb/writer.h"
#include "gateway/redis/storage/hold.h"

#include <stdio.h>
#include <string.h>

enum { STEP_BYTES = 64 * 1024, FIRST_OPTION = 4, BLIND_ARGUMENTS_MAX = 16 };

/* ---- DUMP ---- */

struct dump {
    struct object *object;
    struct reply *reply;
    struct buf part;
    uint64_t checksum;
};

static void send_part(struct dump *dump)
{
    for (size_t at = 0; at < dump->part.size; at += STEP_BYTES) {
        struct bytes step =
            bytes_of(dump->part.data + at, min_of(dump->part.size - at, STEP_BYTES));
        dump->checksum = rdb_checksum(dump->checksum, step);
        reply_raw(dump->reply, step);
        fiber_work(step.size);
    }
    buf_clear(&dump->part);
}

static void send_payload(struct tx *tx, void *context)
{
    struct dump *dump = context;
    struct rdb_cursor cursor = {.dialect = RDB_REDIS_7_4};
    while (!rdb_put_object(&dump->part, tx, dump->object, &cursor)) {
        send_part(dump);
    }
    put_u16(&dump->part, cursor.version);
    send_part(dump);
    put_u64(&dump->part, dump->checksum);
    send_part(dump);
}

/* Makes a bulk string of the reply's bytes from `start`, without a second copy of them. */
static void frame_as_bulk(struct reply *reply, size_t start)
{
    size_t left = reply->buf.size - start;
    char text[32];
    (void)snprintf(text, sizeof(text), "$%zu\r\n", left);
    struct bytes header = bytes_of_string(text);
    reply_raw(reply, header);
    while (left > 0) {
        size_t size = min_of(left, STEP_BYTES);
        left -= size;
        memmove(reply->buf.data + start + left + header.size, reply->buf.data + start + left, size);
        fiber_work(size);
    }
    memcpy(reply->buf.data + start, header.data, header.size);
    reply_raw(reply, bytes_of_string("\r\n"));
}

static void run_dump(struct call *call)
{
    struct dump dump = {tx_get(call->tx, call->db, call->argv[1]), .reply = call->reply};
    if (dump.object->type == OBJECT_NONE) {
        reply_null(call->reply);
        return;
    }
    size_t start = call->reply->buf.size;
    bool is_sent = tx_try(call->tx, send_payload, &dump);
    buf_deinit(&dump.part);
    if (!is_sent) {
        tx_rethrow(call->tx);
    }
    frame_as_bulk(call->reply, start);
}

/* ---- RESTORE ---- */

struct restore_options {
    bool replaces;
    bool ttl_is_absolute;
    bool has_idle_time;
    bool has_frequency;
};

static bool parse_up_to(struct call *call, size_t index, int64_t max, const char *error,
                        int64_t *out)
{
    return call_integer(call, index, out) && call_integer_between(call, index, 0, max, error, out);
}

static bool parse_options(struct call *call, struct restore_options *options)
{
    bool valid = true;
    for (size_t i = FIRST_OPTION; valid && i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        struct bytes word = call->argv[i];
        bool has_value = i + 1 < call->argc;
        int64_t unused = 0;
        if (argument_is(word, "replace")) {
            options->replaces = true;
        } else if (argument_is(word, "absttl")) {
            options->ttl_is_absolute = true;
        } else if (argument_is(word, "idletime") && has_value && !options->has_frequency) {
            options->has_idle_time = true;
            valid = parse_up_to(call, ++i, INT64_MAX, "ERR Invalid IDLETIME value, must be >= 0",
                                &unused);
        } else if (argument_is(word, "freq") && has_value && !options->has_idle_time) {
            options->has_frequency = true;
            valid = parse_up_to(call, ++i, UINT8_MAX,
                                "ERR Invalid FREQ value, must be >= 0 and <= 255", &unused);
        } else {
            reply_error(call->reply, ERROR_SYNTAX);
            valid = false;
        }
    }
    return valid;
}

static bool restore_is_blind(size_t argc, const struct bytes *argv)
{
    for (size_t i = FIRST_OPTION; i < min_of(argc, BLIND_ARGUMENTS_MAX); i++) {
        if (argument_is(argv[i], "replace")) {
            return true;
        }
    }
    return false;
}

static void restore_expired(struct call *call)
{
    struct object *old = tx_get(call->tx, call->db, call->argv[1]);
    if (old->type != OBJECT_NONE) {
        object_reset(old, OBJECT_NONE);
        notify(old, NOTIFY_GENERIC, "del");
    }
}

/* Returns NULL, or an error if it has changed nothing. */
static const char *restore(struct call *call, int64_t ttl_ms, bool is_absolute)
{
    struct tx *tx = call->tx;
    struct rdb_payload payload;
    struct rdb_value value;
    int64_t expire_at_ms = ttl_ms;
    if (!rdb_payload_open(tx, call->argv[3], &payload)) {
        return ERROR_PAYLOAD_FOOTER;
    }
    if (!rdb_value_decode(tx, payload, &value)) {
        return "ERR Bad data format";
    }
    if (ttl_ms != 0 && !is_absolute &&
        __builtin_add_overflow(ttl_ms, tx_now_ms(tx), &expire_at_ms)) {
        return "ERR invalid expire time in 'restore' command";
    }
    if (expire_at_ms != 0 && tx_deadline_has_passed(tx, expire_at_ms)) {
        restore_expired(call);
        return NULL;
    }
    struct object *object = tx_replace(tx, call->db, call->argv[1], value.type);
    rdb_value_store(tx, &value, object);
    if (object->type != OBJECT_NONE) {
        if (expire_at_ms != 0) {
            object_expire_at(object, expire_at_ms);
        }
        notify_created(object);
    }
    notify_or_del(object, NOTIFY_GENERIC, "restore");
    return NULL;
}

static void run_restore(struct call *call)
{
    struct restore_options options = {0};
    int64_t ttl_ms = 0;
    if (!parse_options(call, &options)) {
        return;
    }
    if (!options.replaces && tx_get(call->tx, call->db, call->argv[1])->type != OBJECT_NONE) {
        reply_error(call->reply, "BUSYKEY Target key name already exists.");
        return;
    }
    if (!parse_up_to(call, 2, INT64_MAX, "ERR Invalid TTL value, must be >= 0", &ttl_ms)) {
        return;
    }
    const char *error = restore(call, ttl_ms, options.ttl_is_absolute);
    if (error != NULL) {
        reply_error(call->reply, "%s", error);
    } else {
        reply_ok(call->reply);
    }
}

const struct command dump_commands[] = {
    {"dump", run_dump, 2, COMMAND_READONLY, .keys = {1, 1, 1, 0},
     .difference = "The payload is not compressed. Redis 7.0 and Valkey restore it, except that a "
                   "hash with field TTLs needs Redis 7.4."},
    {"restore", run_restore, -4, COMMAND_WRITE, .keys = {1, 1, 1, 0}, .is_blind = restore_is_blind,
     .difference =
         "It accepts payloads up to Redis 8.8 and Valkey 9.1, except arrays and module types. "
         "`IDLETIME` and `FREQ` have no effect. A TTL that overflows is an error."},
    {"restore-asking", run_restore, -4, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .is_blind = restore_is_blind},
    {0},
};
