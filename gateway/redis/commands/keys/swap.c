/* SWAPDB. A row's key contains its database, so the command rewrites every key of both. It would
 * miss a key that is created meanwhile, so only an import, which is the only writer, may run it. */
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/keys/listing.h"
#include "gateway/redis/storage/hold.h"
#include "gateway/redis/storage/layout.h"

enum { BATCH_ROWS = 2048 };

/* One name in both databases. */
struct pair {
    struct pair *next;
    struct object *listed;
    struct object *other;
};

/* Prepends the keys of dbs[side] to `pairs`. Those in both databases belong to side 0. */
static struct pair *read_pairs(struct tx *tx, const uint32_t dbs[2], size_t side,
                               struct pair *pairs)
{
    struct key_listing listing = {
        .db = dbs[side], .pattern = bytes_of_string("*"), .with_overdue = true};
    while (key_listing_next(tx, &listing, BATCH_ROWS)) {
        for (size_t i = 0; i < listing.count; i++) {
            tx_prefetch(tx, dbs[0], listing.keys[i].key);
            tx_prefetch(tx, dbs[1], listing.keys[i].key);
        }
        for (size_t i = 0; i < listing.count; i++) {
            struct pair pair = {.next = pairs};
            pair.listed = tx_get(tx, dbs[side], listing.keys[i].key);
            pair.other = tx_get(tx, dbs[1 - side], listing.keys[i].key);
            if (pair.listed->type != OBJECT_NONE &&
                (side == 0 || pair.other->type == OBJECT_NONE)) {
                pairs = tx_alloc(tx, sizeof(*pairs));
                *pairs = pair;
            }
        }
    }
    return pairs;
}

static void swap_databases(struct tx *tx, const uint32_t dbs[2])
{
    struct pair *pairs = read_pairs(tx, dbs, 1, read_pairs(tx, dbs, 0, NULL));
    for (; pairs != NULL; pairs = pairs->next) {
        object_swap(pairs->listed, pairs->other);
    }
}

static void run_swapdb(struct call *call)
{
    if (!tx_is_replaying(call->tx)) {
        reply_error(call->reply, "ERR SWAPDB is not supported; use RENAME or MOVE in MULTI");
        return;
    }
    int64_t first = 0;
    int64_t second = 0;
    if (!call_integer_between(call, 1, INT32_MIN, INT32_MAX, "ERR invalid first DB index",
                              &first) ||
        !call_integer_between(call, 2, INT32_MIN, INT32_MAX, "ERR invalid second DB index",
                              &second)) {
        return;
    }
    if (first < 0 || first >= LAYOUT_DATABASES || second < 0 || second >= LAYOUT_DATABASES) {
        reply_error(call->reply, "ERR DB index is out of range");
        return;
    }
    if (first != second) {
        swap_databases(call->tx, (const uint32_t[]){(uint32_t)first, (uint32_t)second});
    }
    reply_ok(call->reply);
}

const struct command swap_commands[] = {
    {"swapdb", run_swapdb, 3, .flags = COMMAND_WRITE | COMMAND_ALONE},
    {0},
};
