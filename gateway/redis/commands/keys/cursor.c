/* See cursor.h. Only SCAN needs these rows: HSCAN, SSCAN and ZSCAN store nothing. */
#include "gateway/redis/commands/keys/cursor.h"

#include "base/rng.h"
#include "client/batching.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/layout.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>

#define CURSOR_MAX ((UINT64_C(1) << 53) - 1)

enum {
    CURSOR_TTL_MS = 60 * 60 * 1000,
    REUSE_MS = 60 * 1000,
    SPACE_CHECK_MS = 500,
    WRITE_BYTES = 32 * 1024, /* its fiber, and the copies in the library */
    LOCAL_CURSORS_MAX = 8192,
    ROW_KEY_BYTES = LAYOUT_PREFIX_BYTES_MAX + 72,
};

struct cursor {
    TAILQ_ENTRY(cursor) link;
    uint64_t id;
    uint64_t user;
    uint32_t db;
    bool is_used; /* a scan has continued from it */
    uint64_t created_ms;
    struct store *store; /* a reference, while the row is being written */
    bool has_row;
    struct charge share; /* in `local`, after the write */
    struct charge memory;
    struct bytes position; /* follows the struct */
};

static TAILQ_HEAD(cursor_list, cursor) cursors = TAILQ_HEAD_INITIALIZER(cursors); /* newest first */
static struct budget local = BUDGET_INITIALIZER(LOCAL_CURSORS_MAX);
static struct wait_queue write_waiters;

static size_t format_row_key(char key[ROW_KEY_BYTES], const struct cursor *cursor)
{
    char owner[sizeof("user::") + 16];
    (void)snprintf(owner, sizeof(owner), "user:%016" PRIx64 ":", cursor->user);
    return (size_t)snprintf(key, ROW_KEY_BYTES, "%scursor:%" PRIu32 ":%s%" PRIu64, layout_prefix(),
                            cursor->db, cursor->user != 0 ? owner : "", cursor->id);
}

static struct cursor *find_cursor(uint64_t id)
{
    struct cursor *cursor = TAILQ_FIRST(&cursors);
    while (cursor != NULL && cursor->id != id) {
        cursor = TAILQ_NEXT(cursor, link);
    }
    return cursor;
}

/* A used cursor is needed only for a retry. */
static uint64_t needed_until_ms(const struct cursor *cursor)
{
    return cursor->created_ms + (cursor->is_used ? 0 : CURSOR_TTL_MS);
}

/* The oldest cursor that has a row, or else the heaviest user's least needed one. */
static struct cursor *find_evictable(void)
{
    uint64_t account = budget_heaviest(&local);
    struct cursor *least = NULL;
    for (struct cursor *at = TAILQ_LAST(&cursors, cursor_list); at != NULL;
         at = TAILQ_PREV(at, cursor_list, link)) {
        if (at->has_row) {
            return at;
        }
        if (at->store == NULL && at->share.account == account &&
            (least == NULL || needed_until_ms(at) < needed_until_ms(least))) {
            least = at;
        }
    }
    return least;
}

/* It may free the cursor. In a small memory budget, a long position counts as several cursors. */
static void keep_locally(struct cursor *cursor)
{
    size_t bytes = sizeof(*cursor) + cursor->position.size;
    charge_force(&cursor->memory, bytes);
    charge_force(&cursor->share, 1 + bytes * LOCAL_CURSORS_MAX / accounting_cache_bytes(SIZE_MAX));
    while (budget_total(&local) > LOCAL_CURSORS_MAX) {
        struct cursor *excess = find_evictable();
        TAILQ_REMOVE(&cursors, excess, link);
        charge_release(&excess->share);
        charge_release(&excess->memory);
        free(excess);
    }
}

static int put_row(const struct cursor *cursor)
{
    char key[ROW_KEY_BYTES];
    const struct skv_command put = {.op = SKV_PUT_TTL,
                                    .key = key,
                                    .key_size = format_row_key(key, cursor),
                                    .value = cursor->position.data,
                                    .value_size = cursor->position.size,
                                    .expected = CURSOR_TTL_MS + REUSE_MS};
    struct skv_result result;
    return store_run(cursor->store, &put, 1, &result);
}

static void write_row(void *context)
{
    struct cursor *cursor = context;
    cursor->has_row = put_row(cursor) == SKV_OK;
    store_unref(cursor->store);
    cursor->store = NULL;
    keep_locally(cursor);
    wait_queue_wake_all(&write_waiters);
}

/* A repeated scan needs no new rows. */
static struct cursor *find_reusable(uint64_t account, uint32_t db, struct bytes position)
{
    uint64_t now_ms = loop_monotonic_ms();
    for (struct cursor *at = TAILQ_FIRST(&cursors);
         at != NULL && now_ms - at->created_ms < REUSE_MS; at = TAILQ_NEXT(at, link)) {
        if (at->has_row && at->share.account == account && at->db == db &&
            bytes_equal(at->position, position)) {
            return at;
        }
    }
    return NULL;
}

static bool is_being_written(uint64_t id)
{
    const struct cursor *cursor = find_cursor(id);
    return cursor != NULL && cursor->store != NULL;
}

/* The client's next call may reach another gateway, so the row must precede the reply, also during a
 * failover. But a read must not wait for disk space. */
static void await_row(struct skv_client *client, uint64_t id)
{
    uint64_t refusal_count = client_no_space_count(client);
    do {
        uint64_t deadline_ms = loop_monotonic_ms() + SPACE_CHECK_MS;
        while (is_being_written(id) && wait_queue_wait(&write_waiters, deadline_ms)) {
        }
    } while (is_being_written(id) && client_no_space_count(client) == refusal_count);
}

uint64_t key_cursor_save(const struct call *call, const struct key_listing *listing)
{
    struct tx *tx = call->tx;
    uint64_t account = store_account(tx_store(tx));
    struct bytes position = bytes_of(listing->position.key, listing->position.size);
    struct cursor *cursor = find_reusable(account, listing->db, position);
    if (cursor != NULL) {
        return cursor->id;
    }
    struct charge memory = accounting_charge_of(tx_store(tx));
    if (!accounting_set(&memory, sizeof(*cursor) + position.size + WRITE_BYTES)) {
        tx_fail(tx, SKV_NOT_DONE, STORE_NO_MEMORY);
    }
    uint64_t id = 1 + rng_seed_from_system() % CURSOR_MAX;
    cursor = mem_alloc(sizeof(*cursor) + position.size);
    *cursor = (struct cursor){.id = id,
                              .user = call->session->user,
                              .db = listing->db,
                              .store = store_ref(tx_store(tx)),
                              .created_ms = loop_monotonic_ms(),
                              .share = {.budget = &local, .account = account},
                              .memory = memory};
    cursor->position = bytes_of(memcpy(cursor + 1, position.data, position.size), position.size);
    TAILQ_INSERT_HEAD(&cursors, cursor, link);
    fiber_start_for(account, write_row, cursor);
    await_row(store_client(tx_store(tx)), id);
    return id;
}

static bool set_position(struct key_position *position, struct bytes key)
{
    if (key.size == 0 || key.size > sizeof(position->key)) {
        return false;
    }
    memcpy(position->key, key.data, key.size);
    position->size = key.size;
    return true;
}

static bool load_row(struct tx *tx, struct cursor name, struct key_listing *listing)
{
    char key[ROW_KEY_BYTES];
    struct skv_command get = {.op = SKV_GET, .key = key, .key_size = format_row_key(key, &name)};
    struct skv_result result;
    int code = store_run(tx_store(tx), &get, 1, &result);
    bool found = result.code == SKV_OK &&
                 set_position(&listing->position, bytes_of(result.value, result.value_size));
    skv_result_free(&result);
    if (code != SKV_OK && code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
    return found;
}

bool key_cursor_load(const struct call *call, uint64_t cursor, struct key_listing *listing)
{
    struct cursor name = {.id = cursor, .user = call->session->user, .db = listing->db};
    struct cursor *own = find_cursor(cursor);
    if (own != NULL && own->db == name.db && own->user == name.user) {
        own->is_used = true;
        return set_position(&listing->position, own->position);
    }
    struct cursor unowned = {.id = cursor, .db = listing->db};
    return load_row(call->tx, name, listing) ||
           (name.user != 0 && load_row(call->tx, unowned, listing));
}
