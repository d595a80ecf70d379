/* See protocol.h. */
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/keys/listing.h"
#include "gateway/redis/commands/removals.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/streams/group_calls.h"
#include "gateway/redis/import/groups.h"
#include "gateway/redis/import/target/lane.h"
#include "gateway/redis/import/target/release.h"
#include "gateway/redis/storage/hold.h"
#include "gateway/redis/storage/import_mark.h"
#include "gateway/redis/storage/layout.h"

#include <stdio.h>
#include <string.h>

enum { LISTED_ROWS = 2048 };

struct batch_walk {
    const struct call *call;
    void (*visit)(struct call *call);
    size_t offset; /* of the current command */
};

static void require_importer(struct tx *tx)
{
    tx_require_cluster_time(tx);
    int code = store_check_permission(tx_store(tx), bytes_of_string(layout_prefix()), true);
    if (code == SKV_DENIED) {
        tx_abort(
            tx, "NOPERM an import covers all databases, so it needs a token with readwrite on '%s'",
            layout_prefix());
    }
    if (code != SKV_OK) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
}

static void run_state(struct call *call)
{
    require_importer(call->tx);
    reply_bulk(call->reply, stored_lane_get(call->tx, 0).checkpoint);
}

static void stamp_lanes(struct tx *tx, struct bytes stamp)
{
    for (unsigned number = 0; number < IMPORT_LANES; number++) {
        struct stored_lane lane = stored_lane_get(tx, number);
        lane.stamp = stamp;
        stored_lane_put(&lane);
    }
}

static void run_claim(struct call *call)
{
    run_state(call);
    stamp_lanes(call->tx, call->argv[2]);
    tx_reclaim_holds(call->tx);
}

/* ---- APPLY ---- */

static bool is_replicated(const struct command *command)
{
    return (command->flags & COMMAND_WRITE) != 0 || strcmp(command->name, "pfcount") == 0 ||
           strcmp(command->name, "function|load") == 0 ||
           strcmp(command->name, "function|delete") == 0;
}

static void read_command(struct reader *reader, struct call *call)
{
    call->db = get_u8(reader);
    call->argc = get_varint(reader);
    bool valid = call->argc > 0 && call->argc <= reader_left(reader) &&
                 (call->db < LAYOUT_DATABASES || call->db == IMPORT_SKIPPED);
    struct bytes *argv = tx_scratch(call->tx, valid ? call->argc : 0, sizeof(*argv));
    for (size_t i = 0; valid && i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        argv[i] = get_sized(reader, SIZE_MAX);
    }
    if (!valid || reader->failed) {
        tx_abort(call->tx, "ERR the batch is malformed");
    }
    call->argv = argv;
    if (call->db != IMPORT_SKIPPED &&
        (command_lookup(call->argc, argv, NULL, &call->command) != COMMAND_FOUND ||
         !is_replicated(call->command))) {
        tx_abort(call->tx, "ERR the gateway cannot replay '%.*s'", ARGUMENT_TEXT(argv[0]));
    }
}

static void walk_batch(struct tx *tx, void *context)
{
    struct batch_walk *walk = context;
    const struct bytes batch = walk->call->argv[7];
    struct call nested = *walk->call;
    nested.nested = true;
    nested.block = NULL;
    for (struct reader reader = reader_of(batch); reader_left(&reader) > 0;) {
        size_t mark = tx_scratch_mark(tx);
        walk->offset = batch.size - reader_left(&reader);
        read_command(&reader, &nested);
        if (nested.db != IMPORT_SKIPPED) {
            walk->visit(&nested);
        }
        tx_scratch_release(tx, mark);
    }
}

/* Attributes an error to its command, unless it describes the state of the cluster. */
static void visit_batch(const struct call *call, void (*visit)(struct call *call))
{
    struct batch_walk walk = {call, visit, 0};
    if (tx_try(call->tx, walk_batch, &walk)) {
        return;
    }
    const char *error = tx_abort_error(call->tx);
    if (error == NULL || strncmp(error, "OOM", 3) == 0 || strncmp(error, "TRYAGAIN", 8) == 0 ||
        strncmp(error, "NOPERM", 6) == 0) {
        tx_rethrow(call->tx);
    }
    char copy[STORE_ERROR_BYTES];
    (void)snprintf(copy, sizeof(copy), "%s", error);
    tx_abort(call->tx, IMPORT_REFUSED "%zu %s", walk.offset, copy);
}

static void execute(struct call *call)
{
    struct buf *replies = &call->reply->buf;
    size_t start = replies->size;
    removals_run(call);
    if (replies->data[start] == '-') {
        tx_abort(call->tx, "%.*s", (int)(replies->size - start - strlen("-\r\n")),
                 (const char *)replies->data + start + 1);
    }
    replies->size = start;
}

/* Parses one of two words. */
static bool call_choice(struct call *call, size_t index, const char *yes, const char *no, bool *out)
{
    *out = argument_is(call->argv[index], yes);
    return call_require(call, *out || argument_is(call->argv[index], no), ERROR_SYNTAX);
}

static void run_apply(struct call *call)
{
    int64_t number = 0;
    bool replays = false;
    if (!call_integer_between(call, 2, 0, IMPORT_LANES - 1, NULL, &number) ||
        !call_choice(call, 6, "replay", "normal", &replays)) {
        return;
    }
    tx_require_cluster_time(call->tx);
    if (replays) {
        tx_replay(call->tx);
    }
    visit_batch(call, command_prefetch);
    struct stored_lane lane = stored_lane_get(call->tx, (unsigned)number);
    if (lane.stamp.size == 0 || !bytes_equal(lane.stamp, call->argv[4])) {
        stored_lane_require(&lane, call->argv[3]);
        lane.stamp = call->argv[4];
        lane.checkpoint = call->argv[5];
        stored_lane_put(&lane);
        visit_batch(call, execute);
    }
    reply_ok(call->reply);
}

/* ---- the other subcommands ---- */

static void run_keys(struct call *call)
{
    int64_t db = 0;
    struct key_listing listing = {.pattern = bytes_of_string("*"), .with_overdue = true};
    struct bytes from = call->argv[3];
    if (!call_integer_between(call, 2, 0, LAYOUT_DATABASES - 1, NULL, &db) ||
        !call_require(call, from.size <= sizeof(listing.position.key), "ERR invalid position")) {
        return;
    }
    listing.db = (uint32_t)db;
    listing.position.size = from.size;
    memcpy(listing.position.key, from.data, from.size);
    (void)key_listing_next(call->tx, &listing, LISTED_ROWS);
    reply_array(call->reply, 1 + listing.count);
    if (listing.finished) {
        reply_null(call->reply);
    } else {
        reply_bulk(call->reply, bytes_of(listing.position.key, listing.position.size));
    }
    for (size_t i = 0; i < listing.count; i++) {
        reply_bulk(call->reply, listing.keys[i].key);
    }
}

static void run_pending(struct call *call)
{
    struct redis_stream stream;
    struct stream_group group;
    struct pending_entry entry = {0};
    int64_t count = 0;
    if (call_stream_id(call, call->argv[5], 0, &entry.id) &&
        call_integer_between(call, 6, 0, INT64_MAX, NULL, &entry.delivered_ms) &&
        call_integer_between(call, 7, 0, INT64_MAX, NULL, &count) &&
        call_existing_stream(call, 2, &stream) && subcommand_group(call, &stream, &group)) {
        entry.owner = call_touch_consumer(call, &group, call->argv[4]);
        entry.delivery_count = (uint64_t)count;
        pending_put(&group, &entry);
        redis_stream_save(&stream);
        reply_ok(call->reply);
    }
}

/* Aborts unless the first argument is its stamp. */
static struct stored_lane call_own_lane(struct call *call)
{
    require_importer(call->tx);
    struct stored_lane lane = stored_lane_get(call->tx, 0);
    stored_lane_require(&lane, call->argv[2]);
    return lane;
}

static void run_begin(struct call *call)
{
    bool protects = false;
    if (call_choice(call, 3, "readonly", "writable", &protects)) {
        struct stored_lane lane = call_own_lane(call);
        stored_lane_put(&lane);
        tx_set_import_marks(call->tx, protects ? IMPORT_MARK_READ_ONLY : IMPORT_MARK_NONE);
        reply_ok(call->reply);
    }
}

static void release_if_committed(void *store, bool committed)
{
    if (committed) {
        release_start(store);
    }
}

static void end_import(struct call *call, bool is_final)
{
    struct stored_lane lane = stored_lane_get(call->tx, 0);
    lane.checkpoint = bytes_of_string(is_final ? IMPORT_FINISHED : "");
    stored_lane_put(&lane);
    tx_set_import_marks(call->tx, IMPORT_MARK_RELEASING);
    tx_cleanup(call->tx, release_if_committed, tx_store(call->tx));
    reply_ok(call->reply);
}

static void run_release(struct call *call)
{
    struct stored_lane lane = call_own_lane(call);
    bool is_final = false;
    if (argument_is(call->argv[3], "later")) {
        release_after_write(tx_store(call->tx), lane.stamp);
        reply_ok(call->reply);
    } else if (call_choice(call, 3, "final", "now", &is_final)) {
        end_import(call, is_final);
    }
}

static void run_stop_or_reset(struct call *call)
{
    require_importer(call->tx);
    stamp_lanes(call->tx, bytes_of_string("stopped"));
    end_import(call, argument_is(call->argv[1], "stop"));
}

enum { INTERNAL = COMMAND_ALONE | COMMAND_NO_SCRIPT | COMMAND_NO_MULTI };

const struct command import_commands[] = {
    {"import", NULL, -2,
     .difference = "Redis has no such command. It controls `shardkv-redis import`."},
    {"import|apply", run_apply, 8, .flags = INTERNAL | COMMAND_MAY_WRITE},
    {"import|begin", run_begin, 4, .flags = INTERNAL},
    {"import|claim", run_claim, 3, .flags = INTERNAL | COMMAND_MAY_WRITE},
    {"import|help", call_list_subcommands, .arity = 2},
    {"import|keys", run_keys, 4, .flags = INTERNAL},
    {"import|pending", run_pending, 8, COMMAND_WRITE, .keys = {2, 2, 1, 0}},
    {"import|release", run_release, 4, .flags = INTERNAL},
    {"import|reset", run_stop_or_reset, 2, .flags = INTERNAL},
    {"import|state", run_state, 2, .flags = INTERNAL},
    {"import|stop", run_stop_or_reset, 2, .flags = INTERNAL},
    {0},
};
