/* Commands that list or count the keys of a database. */
#include "base/codec.h"
#include "base/rng.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/keys/cursor.h"
#include "gateway/redis/commands/keys/type_name.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/storage/key_counts.h"
#include "gateway/redis/storage/layout.h"

#include <string.h>

/* Each page costs a request to every group, so SCAN raises a small COUNT. */
enum { FIRST_PAGE_ROWS = 100, LATER_PAGE_ROWS = 1000, RANDOM_PAGE_ROWS = 256 };

static void run_scan(struct call *call)
{
    uint64_t cursor = 0;
    struct scan_arguments arguments;
    if (!call_scan_cursor(call, 1, &cursor) || !call_scan_arguments(call, 2, true, &arguments)) {
        return;
    }
    struct key_listing listing = {
        .db = call->db, .pattern = arguments.pattern, .with_types = arguments.has_type};
    if (cursor != 0 && !key_cursor_load(call, cursor, &listing)) {
        reply_error(call->reply, "ERR invalid cursor: it is unknown or has expired; restart at 0");
        return;
    }
    size_t rows = cursor == 0 ? FIRST_PAGE_ROWS : LATER_PAGE_ROWS;
    (void)key_listing_next(call->tx, &listing, arguments.count > rows ? arguments.count : rows);
    size_t count = 0;
    for (size_t i = 0; i < listing.count; i++) {
        if (!arguments.has_type ||
            argument_is(arguments.type, object_type_name(listing.keys[i].type))) {
            listing.keys[count++] = listing.keys[i];
        }
    }
    cursor = listing.finished ? 0 : key_cursor_save(call, &listing);
    reply_array(call->reply, 2);
    reply_bulk(call->reply, text_of_integer(call->tx, (int64_t)cursor));
    reply_array(call->reply, count);
    for (size_t i = 0; i < count; i++) {
        reply_bulk(call->reply, listing.keys[i].key);
    }
}

/* Turns the `count` replies from the offset `start` into an array. */
static void insert_array_header(struct call *call, size_t start, size_t count)
{
    struct buf *buf = &call->reply->buf;
    size_t end = buf->size;
    reply_array(call->reply, count);
    struct bytes header = tx_copy(call->tx, bytes_of(buf->data + end, buf->size - end));
    memmove(buf->data + start + header.size, buf->data + start, end - start);
    memcpy(buf->data + start, header.data, header.size);
}

static void run_keys(struct call *call)
{
    struct key_listing listing = {.db = call->db, .pattern = call->argv[1]};
    size_t start = call->reply->buf.size;
    size_t count = 0;
    while (key_listing_next(call->tx, &listing, KEY_LISTING_ROWS_MAX)) {
        for (size_t i = 0; i < listing.count; i++) {
            reply_bulk(call->reply, listing.keys[i].key);
        }
        count += listing.count;
    }
    insert_array_header(call, start, count);
}

/* Appends the heads that the transaction has changed, which the cluster must not count. Returns how
 * many of those keys exist now. Stops once they exceed a request. */
static uint64_t exclude_changes(struct call *call, struct buf *excluded)
{
    uint64_t count = 0;
    struct buf head = {0};
    for (size_t i = 0;
         i < tx_changed_count(call->tx) && excluded->size <= KEY_COUNT_EXCLUDED_BYTES_MAX; i++) {
        const struct object *object = tx_changed_at(call->tx, i);
        if (object->db == call->db) {
            buf_clear(&head);
            layout_head(&head, object->db, object->key);
            put_sized(excluded, buf_view(&head));
            count += object->type != OBJECT_NONE;
        }
    }
    buf_deinit(&head);
    return count;
}

/* False: the caller must list the keys. That also reports a missing permission. */
static bool count_in_cluster(struct call *call, uint64_t *out)
{
    struct store *store = tx_store(call->tx);
    struct buf excluded = {0}; /* nothing may abort until it is freed */
    uint64_t own_count = exclude_changes(call, &excluded);
    const struct key_count_query query = {.databases = 1U << call->db,
                                          .excluded = buf_view(&excluded)};
    struct key_counts counts = {0};
    int code = excluded.size <= KEY_COUNT_EXCLUDED_BYTES_MAX
                   ? key_counts_fetch(store, query, store_timeout_ms(store), &counts)
                   : SKV_OK;
    buf_deinit(&excluded);
    if (code != SKV_OK) {
        tx_fail(call->tx, SKV_NOT_DONE, code);
    }
    const struct key_count *count = &counts.databases[call->db];
    *out = count->keys + own_count;
    /* A listing also deletes the overdue heads, so it is better while it takes only one page. */
    return counts.known != 0 && !count->is_approximate &&
           (count->overdue == 0 || count->keys + count->overdue > LATER_PAGE_ROWS);
}

static void run_dbsize(struct call *call)
{
    uint64_t count = 0;
    if (!count_in_cluster(call, &count)) {
        struct key_listing listing = {.db = call->db, .pattern = bytes_of_string("*")};
        count = 0;
        while (key_listing_next(call->tx, &listing, KEY_LISTING_ROWS_MAX)) {
            count += listing.count;
        }
    }
    reply_integer(call->reply, (int64_t)count);
}

/* Replies with a key from the first page after `position` that has any, and advances it. */
static bool reply_random_key(struct call *call, struct key_position *position)
{
    struct key_listing listing = {
        .db = call->db, .pattern = bytes_of_string("*"), .position = *position};
    while (key_listing_next(call->tx, &listing, RANDOM_PAGE_ROWS)) {
        if (listing.count > 0) {
            *position = listing.finished ? (struct key_position){0} : listing.position;
            reply_bulk(call->reply, listing.keys[rng_seed_from_system() % listing.count].key);
            return true;
        }
    }
    return false;
}

/* A uniform choice would read the whole database. Successive calls sample successive pages. */
static void run_randomkey(struct call *call)
{
    static struct key_position positions[LAYOUT_DATABASES];
    struct key_position *position = &positions[call->db];
    if (position->size > 0 && reply_random_key(call, position)) {
        return;
    }
    position->size = 0;
    if (!reply_random_key(call, position)) {
        reply_null(call->reply);
    }
}

const struct command scan_commands[] = {
    {"dbsize", run_dbsize, 1, COMMAND_READONLY | COMMAND_ALONE,
     .difference = "It omits expired keys. Like KEYS, it is not a snapshot."},
    {"keys", run_keys, 2, COMMAND_READONLY | COMMAND_ALONE,
     .difference = "It is not a snapshot, even in MULTI or a script: keys that other clients "
                   "create or delete meanwhile may or may not appear."},
    {"randomkey", run_randomkey, 1, COMMAND_READONLY | COMMAND_ALONE,
     .difference = "Successive calls choose from successive ranges of up to 256 keys."},
    {"scan", run_scan, -2, COMMAND_READONLY | COMMAND_ALONE,
     .difference = "COUNT is at least 100 in the first call, at least 1,000 in later calls, and at "
                   "most 10,000. A cursor works on every gateway for an hour; an unknown cursor is "
                   "an error. If the user may not write the prefix `redis:cursor:`, or at a full "
                   "disk or quota, a cursor works only on its own gateway, which keeps up to 8,192 "
                   "and drops used cursors first."},
    {0},
};
