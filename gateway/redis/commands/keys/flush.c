/* FLUSHDB and FLUSHALL. They delete only heads, and leave the pages to the sweeper: a range deletion
 * could remove the pages of a key that another client is writing. */
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/keys/listing.h"
#include "gateway/redis/storage/import_mark.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/sweeper.h"

#include <string.h>

enum { BATCH_ROWS = 2048 };

struct flush {
    uint32_t first_db;
    uint32_t end_db;
    bool nested;
    bool may_have_deleted; /* outside the transaction */
    int code;              /* of a failed deletion */
    struct buf head;
};

static void delete_in_transaction(struct tx *tx, const struct key_listing *listing)
{
    for (size_t i = 0; i < listing->count; i++) {
        if (listing->keys[i].has_auxiliary_rows) {
            tx_prefetch(tx, listing->db, listing->keys[i].key);
        }
    }
    for (size_t i = 0; i < listing->count; i++) {
        if (listing->keys[i].has_auxiliary_rows) {
            /* The commit sweeps a key only if it has seen that the key had pages. */
            (void)tx_get(tx, listing->db, listing->keys[i].key);
        }
        (void)tx_replace(tx, listing->db, listing->keys[i].key, OBJECT_NONE);
    }
}

static void delete_now(struct tx *tx, struct flush *flush, const struct key_listing *listing)
{
    struct skv_command *commands = tx_scratch(tx, listing->count, sizeof(*commands));
    struct skv_result *results = tx_scratch(tx, listing->count, sizeof(*results));
    for (size_t i = 0; i < listing->count; i++) {
        buf_clear(&flush->head);
        layout_head(&flush->head, listing->db, listing->keys[i].key);
        size_t size = flush->head.size;
        void *key = memcpy(tx_scratch(tx, size, 1), flush->head.data, size);
        commands[i] = (struct skv_command){.op = SKV_DELETE, .key = key, .key_size = size};
    }
    if (listing->count > 0) {
        tx_check_import_guard(tx, buf_view(&flush->head));
    }
    flush->code = store_run(tx_store(tx), commands, listing->count, results);
    for (size_t i = 0; i < listing->count; i++) {
        bool may_have_run = results[i].outcome != SKV_NOT_DONE;
        flush->may_have_deleted |= may_have_run;
        if (may_have_run && listing->keys[i].has_auxiliary_rows) {
            sweeper_sweep_key(tx_store(tx), bytes_of(commands[i].key, commands[i].key_size));
        }
        skv_result_free(&results[i]);
    }
    if (flush->code != SKV_OK) {
        tx_fail(tx, SKV_NOT_DONE, flush->code);
    }
}

static void delete_keys(struct tx *tx, void *context)
{
    struct flush *flush = context;
    /* A user who may not list a later database gets an error before anything is deleted. */
    bool is_empty[LAYOUT_DATABASES] = {false};
    for (uint32_t db = flush->first_db + 1; db < flush->end_db; db++) {
        struct key_listing probe = {
            .db = db, .pattern = bytes_of_string("*"), .with_overdue = true};
        (void)key_listing_next(tx, &probe, 1);
        is_empty[db] = probe.finished && probe.count == 0;
    }
    for (uint32_t db = flush->first_db; db < flush->end_db; db++) {
        struct key_listing listing = {
            .db = db, .pattern = bytes_of_string("*"), .with_overdue = true};
        while (!is_empty[db] && key_listing_next(tx, &listing, BATCH_ROWS)) {
            if (flush->nested) {
                delete_in_transaction(tx, &listing);
            } else {
                delete_now(tx, flush, &listing);
            }
        }
    }
}

static void flush_databases(struct call *call, uint32_t first_db, uint32_t end_db)
{
    if (call->argc > 2 || (call->argc == 2 && !argument_is(call->argv[1], "sync") &&
                           !argument_is(call->argv[1], "async"))) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    struct flush flush = {.first_db = first_db, .end_db = end_db, .nested = call->nested};
    bool done = tx_try(call->tx, delete_keys, &flush);
    buf_deinit(&flush.head);
    if (done) {
        reply_ok(call->reply);
    } else if (flush.may_have_deleted) {
        /* An error reply would mean that nothing has changed. */
        tx_fail(call->tx, SKV_UNKNOWN, flush.code != SKV_OK ? flush.code : SKV_UNAVAILABLE);
    } else {
        tx_rethrow(call->tx);
    }
}

static void run_flushdb(struct call *call)
{
    flush_databases(call, call->db, call->db + 1);
}

static void run_flushall(struct call *call)
{
    flush_databases(call, 0, LAYOUT_DATABASES);
}

const struct command flush_commands[] = {
    {"flushall", run_flushall, -1, COMMAND_WRITE | COMMAND_ALONE, .difference = "See FLUSHDB."},
    {"flushdb", run_flushdb, -1, COMMAND_WRITE | COMMAND_ALONE,
     .difference = "It takes linear time, even with ASYNC, and keys that other clients create "
                   "meanwhile may remain. Outside MULTI and scripts it is not atomic, and a "
                   "failure after the first deletion closes the connection."},
    {0},
};
