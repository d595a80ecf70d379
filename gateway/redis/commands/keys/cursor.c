#include "gateway/redis/commands/keys/cursor.h"

#include "base/rng.h"
#include "gateway/redis/runtime/fiber.h"
#include "gateway/redis/runtime/loop.h"
#include "gateway/redis/runtime/wait_queue.h"
#include "gateway/redis/storage/layout.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CURSOR_MAX ((UINT64_C(1) << 53) - 1)

enum {
    CURSOR_TTL_MS = 60 * 60 * 1000,
    WRITE_WAIT_MS = 500,
    WRITES_MAX = 256,
    LOCAL_CURSORS_MAX = 8192,
    ROW_KEY_BYTES = LAYOUT_PREFIX_BYTES_MAX + 48,
};

/* A ring, in which a new cursor replaces the oldest. */
static struct local_cursor {
    uint64_t cursor;
    uint32_t db;
    struct buf position;
} local_cursors[LOCAL_CURSORS_MAX];
static size_t local_count; /* including the replaced ones */
static size_t write_count;

static size_t format_row_key(char key[ROW_KEY_BYTES], uint32_t db, uint64_t cursor)
{
    return (size_t)snprintf(key, ROW_KEY_BYTES, "%scursor:%" PRIu32 ":%" PRIu64, layout_prefix(),
                            db, cursor);
}

struct cursor_write { /* shared by SCAN and the fiber that writes the row */
    unsigned references;
    bool is_stored;
    struct wait_queue waiters;
    struct store *store;
    char key[ROW_KEY_BYTES];
    struct key_position position;
};

static void release_write(struct cursor_write *write)
{
    if (--write->references == 0) {
        store_unref(write->store);
        free(write);
        write_count--;
    }
}

static void write_row(void *context)
{
    struct cursor_write *write = context;
    struct skv_command put = {.op = SKV_PUT_TTL,
                              .key = write->key,
                              .key_size = strlen(write->key),
                              .value = write->position.key,
                              .value_size = write->position.size,
                              .expected = CURSOR_TTL_MS};
    struct skv_result result;
    write->is_stored = store_run(write->store, &put, 1, &result) == SKV_OK;
    wait_queue_wake_all(&write->waiters);
    release_write(write);
}

/* False: the row is not stored, or not yet. */
static bool share_cursor(struct tx *tx, const struct key_listing *listing, uint64_t cursor)
{
    if (write_count == WRITES_MAX) {
        return false;
    }
    write_count++;
    struct cursor_write *write = mem_alloc(sizeof(*write));
    *write = (struct cursor_write){
        .references = 2, .store = store_ref(tx_store(tx)), .position = listing->position};
    (void)format_row_key(write->key, listing->db, cursor);
    fiber_start(write_row, write);
    uint64_t deadline_ms = loop_monotonic_ms() + WRITE_WAIT_MS;
    while (write->references > 1 && wait_queue_wait(&write->waiters, deadline_ms)) {
    }
    bool is_stored = write->is_stored;
    release_write(write);
    return is_stored;
}

uint64_t key_cursor_save(struct tx *tx, const struct key_listing *listing)
{
    uint64_t cursor = 1 + rng_seed_from_system() % CURSOR_MAX;
    if (!share_cursor(tx, listing, cursor)) {
        struct local_cursor *local = &local_cursors[local_count++ % LOCAL_CURSORS_MAX];
        buf_deinit(&local->position);
        *local = (struct local_cursor){.cursor = cursor, .db = listing->db};
        buf_append(&local->position, listing->position.key, listing->position.size);
    }
    return cursor;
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

bool key_cursor_load(struct tx *tx, uint64_t cursor, struct key_listing *listing)
{
    for (size_t i = 0; i < local_count && i < LOCAL_CURSORS_MAX; i++) {
        if (local_cursors[i].cursor == cursor && local_cursors[i].db == listing->db) {
            return set_position(&listing->position, buf_view(&local_cursors[i].position));
        }
    }
    char key[ROW_KEY_BYTES];
    struct skv_command get = {
        .op = SKV_GET, .key = key, .key_size = format_row_key(key, listing->db, cursor)};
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
