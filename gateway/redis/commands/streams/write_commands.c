/* XADD, XTRIM, XDEL and XSETID. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/server/thresholds.h"
#include "gateway/redis/commands/streams/stream.h"
#include "gateway/redis/storage/hold.h"

#include <string.h>

enum { TRIM_STEP_DEFAULT = 100, TRIM_STEP_MAX = 10000, TRIM_LIMIT_STEPS = 100 };

enum trim_strategy { TRIM_NONE, TRIM_MAX_LENGTH, TRIM_MIN_ID };

struct trim_options {
    enum trim_strategy strategy;
    bool approximate;
    bool has_limit;
    int64_t max_length;
    struct stream_id min_id;
    int64_t limit; /* 0: none */
};

enum id_source { ID_EXPLICIT, ID_NEXT_SEQUENCE, ID_CLOCK };

struct add_options {
    struct trim_options trim;
    bool must_exist;
    enum id_source id_source;
    struct stream_id id;
    size_t first_field;
};

/* ---- trimming ---- */

static bool is_trim_option(const struct call *call, size_t index)
{
    return index + 1 < call->argc &&
           (argument_is(call->argv[index], "maxlen") || argument_is(call->argv[index], "minid") ||
            argument_is(call->argv[index], "limit"));
}

/* Advances *index to the option's last argument. */
static bool parse_trim_option(struct call *call, size_t *index, struct trim_options *trim)
{
    struct bytes name = call->argv[(*index)++];
    if (argument_is(name, "limit")) {
        trim->has_limit = true;
        return call_integer(call, *index, &trim->limit) &&
               call_require(call, trim->limit >= 0, "ERR The LIMIT argument must be >= 0.");
    }
    if (!call_require(call, trim->strategy == TRIM_NONE,
                      ERROR_SYNTAX
                      ", MAXLEN and MINID options at the same time are not compatible")) {
        return false;
    }
    if (*index + 1 < call->argc) {
        trim->approximate = argument_is(call->argv[*index], "~");
        *index += trim->approximate || argument_is(call->argv[*index], "=");
    }
    if (argument_is(name, "minid")) {
        trim->strategy = TRIM_MIN_ID;
        return call_stream_id(call, call->argv[*index], 0, &trim->min_id);
    }
    trim->strategy = TRIM_MAX_LENGTH;
    return call_integer(call, *index, &trim->max_length) &&
           call_require(call, trim->max_length >= 0, "ERR The MAXLEN argument must be >= 0.");
}

/* Redis replicates `~` as `=`, but keeps the LIMIT. */
static bool check_trim_options(struct call *call, const struct trim_options *trim, bool optional)
{
    bool trims = trim->strategy != TRIM_NONE;
    return call_require(call, trims || trim->limit == 0,
                        ERROR_SYNTAX
                        ", LIMIT cannot be used without specifying a trimming strategy") &&
           call_require(call, trims || optional,
                        ERROR_SYNTAX ", XTRIM must be called with a trimming strategy") &&
           call_require(call, trim->approximate || !trim->has_limit || tx_is_replaying(call->tx),
                        ERROR_SYNTAX ", LIMIT cannot be used without the special ~ option");
}

/* Trimming in steps lets most appends leave the stream's first page unchanged. */
static uint64_t approximate_count(const struct trim_options *trim, uint64_t count, bool is_all)
{
    int64_t setting = encoding_thresholds.stream_node_max_entries;
    uint64_t step = setting > 0 && setting <= TRIM_STEP_MAX ? (uint64_t)setting : TRIM_STEP_DEFAULT;
    uint64_t limit = trim->has_limit ? (uint64_t)trim->limit : TRIM_LIMIT_STEPS * step;
    if (limit != 0 && count > limit) {
        return limit - limit % step;
    }
    return is_all ? count : count - count % step;
}

static uint64_t trim_stream(const struct redis_stream *stream, const struct trim_options *trim)
{
    uint64_t length = redis_stream_length(stream);
    uint64_t count = 0;
    if (trim->strategy == TRIM_MIN_ID) {
        count = redis_stream_count_below(stream, trim->min_id);
    } else if (trim->strategy == TRIM_MAX_LENGTH && length > (uint64_t)trim->max_length) {
        count = length - (uint64_t)trim->max_length;
    }
    if (count > 0 && trim->approximate) {
        count = approximate_count(trim, count, count == length);
    }
    if (count > 0) {
        tree_remove_range(object_tree(stream->object), 0, count);
    }
    return count;
}

static void run_xtrim(struct call *call)
{
    struct trim_options trim = {0};
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (!call_require(call, is_trim_option(call, i), ERROR_SYNTAX) ||
            !parse_trim_option(call, &i, &trim)) {
            return;
        }
    }
    struct redis_stream stream;
    if (!check_trim_options(call, &trim, false) || !call_stream(call, 1, &stream)) {
        return;
    }
    uint64_t count = trim_stream(&stream, &trim);
    if (count > 0) {
        redis_stream_save(&stream);
        notify(stream.object, NOTIFY_STREAM, "xtrim");
    }
    reply_integer(call->reply, (int64_t)count);
}

/* ---- XADD ---- */

static bool parse_new_id(struct call *call, struct bytes text, struct add_options *options)
{
    if (argument_is(text, "*")) {
        options->id_source = ID_CLOCK;
        return true;
    }
    if (text.size > 2 && text.data[text.size - 1] == '*' &&
        memchr(text.data, '-', text.size) == &text.data[text.size - 2]) {
        options->id_source = ID_NEXT_SEQUENCE;
        text.size -= 2;
    }
    return call_stream_id(call, text, 0, &options->id);
}

static bool parse_add_options(struct call *call, struct add_options *options)
{
    size_t i = 2;
    for (; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], "nomkstream")) {
            options->must_exist = true;
        } else if (!is_trim_option(call, i)) {
            break;
        } else if (!parse_trim_option(call, &i, &options->trim)) {
            return false;
        }
    }
    if ((i < call->argc && !parse_new_id(call, call->argv[i], options)) ||
        !check_trim_options(call, &options->trim, true)) {
        return false;
    }
    options->first_field = i + 1;
    if (options->first_field >= call->argc || (call->argc - options->first_field) % 2 != 0) {
        call_wrong_arity(call);
        return false;
    }
    return call_require(
        call, options->id_source != ID_EXPLICIT || stream_id_less(STREAM_ID_MIN, options->id),
        "ERR The ID specified in XADD must be greater than 0-0");
}

static bool choose_id(struct call *call, struct stream_id last, struct add_options *options)
{
    struct stream_id next = last;
    if (!call_require(
            call, stream_id_increment(&next),
            "ERR The stream has exhausted the last possible ID, unable to add more items")) {
        return false;
    }
    if (options->id_source == ID_CLOCK) {
        struct stream_id now = {(uint64_t)tx_now_ms(call->tx), 0};
        options->id = stream_id_less(next, now) ? now : next;
    } else if (options->id_source == ID_NEXT_SEQUENCE && options->id.ms == next.ms) {
        options->id = next;
    }
    return call_require(
        call, stream_id_less(last, options->id),
        "ERR The ID specified in XADD is equal or smaller than the target stream top item");
}

static void run_xadd(struct call *call)
{
    struct add_options options = {0};
    struct redis_stream stream;
    if (!parse_add_options(call, &options) || !call_stream(call, 1, &stream)) {
        return;
    }
    if (options.must_exist && stream.object->type == OBJECT_NONE) {
        reply_null(call->reply);
    } else if (choose_id(call, stream.last_id, &options)) {
        redis_stream_append(&stream, options.id, call->argv + options.first_field,
                            call->argc - options.first_field);
        uint64_t trimmed = trim_stream(&stream, &options.trim);
        redis_stream_save(&stream);
        notify(stream.object, NOTIFY_STREAM, "xadd");
        if (trimmed > 0) {
            notify(stream.object, NOTIFY_STREAM, "xtrim");
        }
        reply_stream_id(call->reply, options.id);
    }
}

/* ---- XDEL and XSETID ---- */

static void run_xdel(struct call *call)
{
    struct redis_stream stream;
    if (!call_stream(call, 1, &stream)) {
        return;
    }
    size_t count = stream.object->type != OBJECT_NONE ? call->argc - 2 : 0;
    const struct stream_id *ids = call_stream_ids(call, call->argv + 2, count);
    if (ids == NULL) {
        return;
    }
    int64_t deleted = 0;
    for (size_t i = 0; i < count; i++) {
        deleted += redis_stream_delete(&stream, ids[i]);
    }
    if (deleted > 0) {
        redis_stream_save(&stream);
        notify(stream.object, NOTIFY_STREAM, "xdel");
    }
    reply_integer(call->reply, deleted);
}

struct setid_options {
    struct stream_id last_id;
    struct stream_id max_deleted_id; /* 0-0: unchanged */
    int64_t added_count;             /* -1: unchanged */
};

static bool parse_setid_options(struct call *call, struct setid_options *options)
{
    bool valid = call_stream_id(call, call->argv[2], 0, &options->last_id);
    for (size_t i = 3; valid && i < call->argc; i += 2) {
        fiber_work(FIBER_ITEM_WORK);
        bool has_value = i + 1 < call->argc;
        if (has_value && argument_is(call->argv[i], "entriesadded")) {
            valid =
                call_integer(call, i + 1, &options->added_count) &&
                call_require(call, options->added_count >= 0, "ERR entries_added must be positive");
        } else {
            valid = call_require(call, has_value && argument_is(call->argv[i], "maxdeletedid"),
                                 ERROR_SYNTAX) &&
                    call_stream_id(call, call->argv[i + 1], 0, &options->max_deleted_id) &&
                    call_require(call, !stream_id_less(options->last_id, options->max_deleted_id),
                                 "ERR The ID specified in XSETID is smaller than the provided "
                                 "max_deleted_entry_id");
        }
    }
    return valid;
}

static void run_xsetid(struct call *call)
{
    struct setid_options options = {.added_count = -1};
    struct redis_stream stream;
    if (!parse_setid_options(call, &options) || !call_existing_stream(call, 1, &stream)) {
        return;
    }
    uint64_t length = redis_stream_length(&stream);
    if (!call_require(
            call, redis_stream_count_through(&stream, options.last_id) == length,
            "ERR The ID specified in XSETID is smaller than the target stream top item") ||
        !call_require(
            call, options.added_count < 0 || (uint64_t)options.added_count >= length,
            "ERR The entries_added specified in XSETID is smaller than the target stream length")) {
        return;
    }
    redis_stream_wake_groups(&stream); /* it could hide an XADD in the same commit */
    stream.last_id = options.last_id;
    if (options.added_count >= 0) {
        stream.added_count = (uint64_t)options.added_count;
    }
    if (stream_id_less(STREAM_ID_MIN, options.max_deleted_id)) {
        stream.max_deleted_id = options.max_deleted_id;
    }
    redis_stream_save(&stream);
    notify(stream.object, NOTIFY_STREAM, "xsetid");
    reply_ok(call->reply);
}

const struct command stream_write_commands[] = {
    {"xadd", run_xadd, -5, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "An entry has at most 8 MB. It trims as XTRIM does."},
    {"xdel", run_xdel, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {"xsetid", run_xsetid, -3, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "WATCH notices its change."},
    {"xtrim", run_xtrim, -4, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "With `~`, it removes a multiple of the gateway's `stream-node-max-entries` "
                   "(100), whatever the size of the entries."},
    {0},
};
