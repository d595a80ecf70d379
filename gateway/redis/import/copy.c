/* Writes keys to the target. A small value is replaced atomically, with its TTL.
 * A larger one takes many commands, and IMPORT_INCOMPLETE_KEY holds its name meanwhile. After an
 * interruption, every other key in the target is therefore complete. */
#include "gateway/redis/import/internal.h"

#include <ctype.h>

#define EXEC_ABORTED "EXECABORT Transaction discarded because of: "

enum {
    UNSENT_BYTES_MAX = 4 * 1024 * 1024,
    PENDING_COMMANDS_MAX = 4096,
    DUMP_BYTES_MAX = 256 * 1024,
    DUMP_KEYS_MIN = 8, /* fewer keys gain little from sharing a transaction */
};

struct copier {
    struct import *import;
    ARRAY(struct bytes) pending; /* the key of each command whose reply has not been read */
};

/* ---- replies ---- */

/* Why the target cannot store this value, or NULL. Codes other than ERR, such as OOM and TRYAGAIN,
 * describe the state of the target. EXEC quotes those codes, and omits ERR. */
static const char *find_refusal(const redisReply *reply)
{
    if (remote_is_error(reply, EXEC_ABORTED)) {
        const char *reason = reply->str + strlen(EXEC_ABORTED);
        return isupper((uint8_t)reason[0]) && isupper((uint8_t)reason[1]) ? NULL : reason;
    }
    return remote_is_error(reply, "ERR ") ? reply->str + strlen("ERR ") : NULL;
}

static void check_reply(struct import *import, struct bytes key, const redisReply *reply)
{
    const char *refusal = find_refusal(reply);
    if (refusal != NULL) {
        import__report_loss(import, key, IMPORT_LOSS_TOTAL, refusal);
    } else if (reply->type == REDIS_REPLY_ERROR && !import__is_uncopyable(import, key)) {
        import__report_key(import, key, "the write failed");
        remote_fail(import->target, "%s", reply->str);
    }
}

static void flush(struct copier *copier)
{
    for (size_t i = 0; i < copier->pending.count; i++) {
        const redisReply *reply = remote_read(copier->import->target);
        check_reply(copier->import, copier->pending.items[i], reply);
        for (size_t k = 0; k < reply->elements; k++) {
            check_reply(copier->import, copier->pending.items[i], reply->element[k]);
        }
    }
    copier->pending.count = 0;
}

/* Attributes the commands since the last call to `key`, and bounds the pipeline. */
static void track(struct copier *copier, struct bytes key)
{
    const struct remote *target = copier->import->target;
    while (copier->pending.count < remote_pending_count(target)) {
        ARRAY_PUSH(&copier->pending, key);
    }
    if (remote_unsent_bytes(target) >= UNSENT_BYTES_MAX ||
        copier->pending.count >= PENDING_COMMANDS_MAX) {
        flush(copier);
    }
}

/* ---- commands ---- */

void import__copy_detail(struct copier *copier, struct bytes key, const char *format, ...)
{
    if (copier != NULL) {
        va_list arguments;
        va_start(arguments, format);
        remote_send_list(copier->import->target, format, arguments);
        va_end(arguments);
        track(copier, key);
    }
}

static void write_entry(struct remote *target, const struct value_reader *value,
                        const redisReply *entry)
{
    const redisReply *fields = remote_element(value->remote, entry, 1, REDIS_REPLY_ARRAY);
    remote_begin(target, "XADD", value->key, 1 + fields->elements);
    remote_add(target, remote_string_at(value->remote, entry, 0));
    for (size_t i = 0; i < fields->elements; i++) {
        remote_add(target, remote_string_at(value->remote, fields, i));
    }
}

static void write_chunk(struct remote *target, const struct value_reader *value,
                        struct value_chunk chunk)
{
    static const char *const commands[] = {
        [VALUE_LIST] = "RPUSH", [VALUE_SET] = "SADD", [VALUE_ZSET] = "ZADD", [VALUE_HASH] = "HSET"};
    if (chunk.data == NULL) {
        return;
    }
    if (value->kind == VALUE_STRING) {
        remote_send(target, "APPEND %b %b", BINARY(value->key), chunk.data->str, chunk.count);
    } else if (value->kind == VALUE_STREAM) {
        for (size_t i = 0; i < chunk.count; i++) {
            write_entry(target, value, chunk.data->element[i]);
        }
    } else if (chunk.count > 0) {
        remote_begin(target, commands[value->kind], value->key, chunk.count);
        for (size_t i = 0; i < chunk.count; i++) {
            size_t index = value->kind == VALUE_ZSET ? i ^ 1 : i; /* ZADD takes the score first */
            remote_add(target, remote_string_at(value->remote, chunk.data, index));
        }
    }
}

static void begin_value(struct remote *target, const struct value_reader *value)
{
    remote_send(target, "DEL %b", BINARY(value->key));
    if (value->kind == VALUE_STREAM) { /* a stream exists even without entries */
        remote_send(target, "XADD %b MAXLEN 0 0-1 field value", BINARY(value->key));
        remote_send(target, "XSETID %b 0-0 ENTRIESADDED 0", BINARY(value->key));
    }
}

static void finish_value(struct remote *target, const struct value_reader *value)
{
    const struct entry_id last = value->stream.last_id;
    const struct entry_id deleted = value->stream.max_deleted_id;
    if (value->stream.entries_added > 0) {
        remote_send(target, "XSETID %b %llu-%llu ENTRIESADDED %lld MAXDELETEDID %llu-%llu",
                    BINARY(value->key), last.ms, last.sequence, value->stream.entries_added,
                    deleted.ms, deleted.sequence);
    } else if (value->kind == VALUE_STREAM) {
        remote_send(target, "XSETID %b %llu-%llu", BINARY(value->key), last.ms, last.sequence);
    }
    if (value->expire_at_ms != 0) {
        remote_send(target, "PEXPIREAT %b %lld", BINARY(value->key),
                    (long long)value->expire_at_ms);
    }
}

static void write_small(struct remote *target, const struct value_reader *value,
                        struct value_chunk chunk)
{
    if (chunk.data == NULL) {
        remote_send(target, "DEL %b", BINARY(value->key));
    } else if (value->kind != VALUE_STRING) {
        remote_send(target, "MULTI");
        begin_value(target, value);
        write_chunk(target, value, chunk);
        finish_value(target, value);
        remote_send(target, "EXEC");
    } else if (value->expire_at_ms != 0) {
        remote_send(target, "SET %b %b PXAT %lld", BINARY(value->key), chunk.data->str, chunk.count,
                    (long long)value->expire_at_ms);
    } else {
        remote_send(target, "SET %b %b", BINARY(value->key), chunk.data->str, chunk.count);
    }
}

/* ---- keys ---- */

static void copy_large(struct copier *copier, struct value_reader *value)
{
    struct remote *target = copier->import->target;
    remote_send(target, "SET " IMPORT_INCOMPLETE_KEY " %b", BINARY(value->key));
    track(copier, value->key);
    flush(copier); /* a full target refuses the marker, but would still delete the old value */
    begin_value(target, value);
    while (!value->is_done && !import__is_uncopyable(copier->import, value->key)) {
        value_request_chunk(value);
        write_chunk(target, value, value_receive_chunk(value));
        track(copier, value->key);
    }
    import__read_groups(value, copier);
    finish_value(target, value);
    track(copier, value->key);
    flush(copier); /* the marker must remain if a write has failed */
    remote_send(target, "DEL " IMPORT_INCOMPLETE_KEY);
    track(copier, value->key);
}

static bool is_collection(const struct value_reader *value)
{
    return !value->is_done && value->kind != VALUE_STRING;
}

/* DUMP blocks the source, so it is used only if the first chunk suggests a small value. */
static void request_dumps(const struct value_reader *values, size_t count, bool *is_dumped)
{
    for (size_t i = 0; i < count; i++) {
        if (is_collection(&values[i])) {
            value_request_chunk(&values[i]);
        }
    }
    for (size_t i = 0; i < count; i++) {
        struct value_reader value = values[i];
        if (is_collection(&value)) {
            struct value_chunk chunk = value_receive_chunk(&value);
            is_dumped[i] = value.length * (1 + chunk.size / (1 + chunk.count)) <= DUMP_BYTES_MAX;
        }
        if (is_dumped[i]) {
            remote_send(value.remote, "DUMP %b", BINARY(value.key));
        }
    }
}

/* Copies small collections with RESTOREs, which share transactions. Keeps the values that still need
 * ordinary commands, and returns their number. */
static size_t restore_small(struct import *import, struct value_reader *values, size_t count)
{
    bool is_dumped[IMPORT_BATCH_KEYS] = {false};
    request_dumps(values, count, is_dumped);
    for (size_t i = 0; i < count; i++) {
        const redisReply *dump = is_dumped[i] ? remote_read(import->source) : NULL;
        is_dumped[i] =
            dump != NULL && dump->type == REDIS_REPLY_STRING && dump->len <= UNSENT_BYTES_MAX;
        if (is_dumped[i]) {
            remote_send(import->target, "RESTORE %b %lld %b REPLACE ABSTTL", BINARY(values[i].key),
                        (long long)values[i].expire_at_ms, dump->str, dump->len);
        }
    }
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        if (!is_dumped[i] || remote_read(import->target)->type == REDIS_REPLY_ERROR) {
            values[kept++] = values[i];
        }
    }
    return kept;
}

void import__copy(struct import *import, const struct key_batch *batch)
{
    struct copier copier = {.import = import};
    struct value_reader values[IMPORT_BATCH_KEYS];
    import__read_headers(import, import->source, batch, values);
    const size_t count = import->uses_dump && batch->count >= DUMP_KEYS_MIN
                             ? restore_small(import, values, batch->count)
                             : batch->count;
    for (size_t i = 0; i < count; i++) {
        if (!values[i].is_done) {
            value_request_chunk(&values[i]);
        }
    }
    for (size_t i = 0; i < count; i++) {
        struct value_reader value = values[i]; /* a large value is read again from its start */
        struct value_chunk chunk =
            value.is_done ? (struct value_chunk){0} : value_receive_chunk(&value);
        if (value.is_done && !value.stream.has_groups) {
            values[i] = value;
            write_small(import->target, &value, chunk);
            track(&copier, value.key);
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (!values[i].is_done) {
            copy_large(&copier, &values[i]);
        }
    }
    if (import->source_has_field_ttls) {
        import__read_field_ttls(values, count, &copier);
    }
    flush(&copier);
    ARRAY_DEINIT(&copier.pending);
    for (size_t i = 0; i < batch->count; i++) {
        if (import__is_uncopyable(import, batch->keys[i])) { /* leave no part of it */
            remote_send(import->target, "DEL %b", BINARY(batch->keys[i]));
            remote_read_as(import->target, REDIS_REPLY_INTEGER);
        }
    }
}

void import__cancel_replication(struct import *import)
{
    remote_send(import->target, "IMPORT STATE");
    const redisReply *state = remote_read(import->target);
    if (state->type == REDIS_REPLY_STRING && state->len > 0) {
        remote_send(import->target, "IMPORT RESET");
        remote_read_as(import->target, REDIS_REPLY_STATUS);
    }
}

void import__discard_incomplete(struct import *import)
{
    remote_send(import->target, "GET " IMPORT_INCOMPLETE_KEY);
    redisReply *name = remote_take(import->target);
    if (name->type != REDIS_REPLY_NIL) {
        remote_expect(import->target, name, REDIS_REPLY_STRING);
        import__cancel_replication(import);
        remote_send(import->target, "DEL %b " IMPORT_INCOMPLETE_KEY, name->str, name->len);
        remote_read_as(import->target, REDIS_REPLY_INTEGER);
    }
    freeReplyObject(name);
}
