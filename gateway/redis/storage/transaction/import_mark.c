/* --follow marks all databases as read-only, and waits for the settings' lease. A gateway reads
 * the row again before it refuses a write, so the cut-over takes effect at once.
 *
 * The transaction that sets those marks also puts a *guard* row into every shard, and the
 * cut-over deletes them. If a gateway cannot read the mark within 200 ms, its commit first reads
 * the guard in the shard of a key that it writes. The write thus depends on no other shard, and
 * fails with TRYAGAIN if its own does not answer. Every user with a permission under the
 * gateway's prefix may read the guards. */
#include "gateway/redis/storage/import_mark.h"

#include "base/codec.h"
#include "client/batching.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/event_setting.h"
#include "gateway/redis/storage/transaction/internal.h"
#include "proto/redis/row_keys.h"
#include "proto/shard_hash.h"

enum { PATIENCE_MS = 200 }; /* then the guard decides, so the row's shard cannot stop all writes */

struct marked_row {
    uint32_t db;
    struct bytes key;
    struct bytes value;
    uint64_t version;
};

static uint64_t written_versions[LAYOUT_DATABASES]; /* of the rows, at the last write */

/* ---- guards: a shard's guard has the lowest number that falls into it ---- */

/* The key is in tx__buffer. */
static struct bytes guard_key(uint32_t number)
{
    fiber_work(FIBER_ITEM_WORK);
    struct buf *key = tx__buffer();
    buf_append_bytes(key, bytes_of_string(layout_prefix()));
    buf_append(key, REDIS_GUARD_INFIX, sizeof(REDIS_GUARD_INFIX) - 1);
    put_u32(key, number);
    return buf_view(key);
}

/* Range shards change, so an ordered head uses the guard that its hash selects. */
static uint32_t guard_count(const struct tx *tx)
{
    const struct shard_map *map = client_shard_map(store_client(tx->store));
    uint32_t count = map != NULL ? map->hash_count : 1;
    shard_map_unref(map);
    return count;
}

/* The run must have read a row, so that its client knows the number of shards. */
static void write_guards(struct tx *tx, enum txn_step_kind kind)
{
    uint32_t shard_count = guard_count(tx);
    bool *has_guard = memset(tx_alloc(tx, shard_count), 0, shard_count);
    struct bytes value = kind == TXN_PUT ? bytes_of_string("!") : BYTES_EMPTY;
    for (uint32_t number = 0, left = shard_count; left > 0; number++) {
        struct bytes key = guard_key(number);
        uint32_t shard = shard_of_key(key, shard_count);
        if (!has_guard[shard]) {
            has_guard[shard] = true;
            left--;
            tx__push(tx, &tx->events.steps, tx__step(tx, kind, tx_copy(tx, key), value, 0));
        }
    }
}

static void read_guard(struct tx *tx, struct bytes head)
{
    uint32_t shard_count = guard_count(tx);
    uint32_t shard = shard_of_key(head, shard_count);
    uint32_t number = 0;
    while (shard_of_key(guard_key(number), shard_count) != shard) {
        number++;
    }
    struct skv_command get = tx__command(SKV_GET, tx_copy(tx, guard_key(number)));
    struct skv_result result;
    int code = tx__run_commands(tx, &get, 1, &result);
    bool exists = result.value_size > 0;
    skv_result_free(&result);
    if (code != SKV_OK && code != SKV_DENIED) { /* a denied user may not write the head either */
        tx_fail(tx, SKV_NOT_DONE, code);
    }
    if (exists) {
        tx_abort(tx, ERROR_IMPORTING);
    }
}

void tx_check_import_guard(struct tx *tx, struct bytes head)
{
    for (uint32_t db = 0; tx->guarded_databases >> db != 0; db++) {
        if ((tx->guarded_databases >> db & 1) != 0 &&
            (event_setting_of(db)->is_read_only ||
             !event_setting_is_valid(tx->store, db, tx->started_ms))) {
            read_guard(tx, head);
            return;
        }
    }
}

/* ---- marks ---- */

static bool allows_release(int mark)
{
    return mark == IMPORT_MARK_RELEASING || mark == IMPORT_MARK_RESUMABLE;
}

enum import_mark import_mark_of(struct bytes row)
{
    int last = row.size > 0 ? row.data[row.size - 1] : 0;
    return last == IMPORT_MARK_READ_ONLY || allows_release(last) ? (enum import_mark)last
                                                                 : IMPORT_MARK_NONE;
}

static void read_rows(struct tx *tx, struct marked_row *rows, size_t count)
{
    struct skv_command gets[LAYOUT_DATABASES];
    for (size_t i = 0; i < count; i++) {
        struct buf *key = tx__buffer();
        event_setting_key(key, rows[i].db);
        rows[i].key = tx_copy(tx, buf_view(key));
        gets[i] = tx__command(SKV_GET, rows[i].key);
    }
    uint64_t started_ms = loop_monotonic_ms();
    const struct skv_result *results = tx__read(tx, gets, count, NULL);
    for (size_t i = 0; i < count; i++) {
        rows[i].value = bytes_of(results[i].value, results[i].value_size);
        rows[i].version = results[i].version;
        event_setting_learn(rows[i].db, rows[i].value, rows[i].version, started_ms);
    }
}

static void read_row(struct tx *tx, void *row)
{
    read_rows(tx, row, 1);
}

/* Returns two steps. */
static struct txn_step *replace_mark(struct tx *tx, struct marked_row row, enum import_mark mark)
{
    struct txn_step *steps = tx_alloc(tx, 2 * sizeof(*steps));
    struct buf *value = tx__buffer();
    row.value.size -= import_mark_of(row.value) != IMPORT_MARK_NONE;
    buf_append_bytes(value, row.value);
    if (mark != IMPORT_MARK_NONE) {
        put_u8(value, (uint8_t)mark);
    }
    steps[0] = (struct txn_step){.kind = TXN_IF_VERSION, .key = row.key, .version = row.version};
    steps[1] = (struct txn_step){.kind = TXN_DELETE, .key = row.key};
    if (value->size > 0) {
        steps[1].kind = TXN_PUT;
        steps[1].value = tx_copy(tx, buf_view(value));
    }
    return steps;
}

enum import_mark tx_read_import_mark(struct tx *tx, uint32_t db)
{
    struct marked_row row = {.db = db};
    read_row(tx, &row);
    return import_mark_of(row.value);
}

uint64_t tx_read_release_mark(struct tx *tx, uint32_t db)
{
    struct marked_row row = {.db = db};
    read_row(tx, &row);
    return allows_release((int)import_mark_of(row.value)) ? row.version : 0;
}

static void replace_marks(struct tx *tx, enum import_mark mark, bool only_resumable)
{
    struct marked_row rows[LAYOUT_DATABASES];
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        rows[db].db = db;
    }
    read_rows(tx, rows, LAYOUT_DATABASES);
    bool had_guards = false;
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        enum import_mark old = import_mark_of(rows[db].value);
        if (old != mark && (!only_resumable || old == IMPORT_MARK_RESUMABLE)) {
            had_guards |= old == IMPORT_MARK_READ_ONLY;
            struct txn_step *steps = replace_mark(tx, rows[db], mark);
            tx__push(tx, &tx->events.steps, &steps[0]);
            tx__push(tx, &tx->events.steps, &steps[1]);
        }
    }
    if (had_guards || mark == IMPORT_MARK_READ_ONLY) {
        write_guards(tx, mark == IMPORT_MARK_READ_ONLY ? TXN_PUT : TXN_DELETE);
    }
}

void tx_set_import_marks(struct tx *tx, enum import_mark mark)
{
    replace_marks(tx, mark, false);
}

void tx_reclaim_holds(struct tx *tx)
{
    replace_marks(tx, IMPORT_MARK_NONE, true);
}

bool tx_may_release(struct tx *tx, uint32_t db)
{
    struct marked_row row = {.db = db};
    read_row(tx, &row);
    if (tx_changed_count(tx) > 0) {
        struct txn_step *check = tx_alloc(tx, sizeof(*check));
        *check = (struct txn_step){.kind = TXN_IF_VERSION, .key = row.key, .version = row.version};
        tx__push(tx, &tx->events.steps, check);
    }
    return allows_release((int)import_mark_of(row.value));
}

bool import_mark_has_seen_write(uint32_t db)
{
    return written_versions[db] == event_setting_of(db)->version;
}

void tx_finish_release(struct tx *tx, uint32_t db)
{
    struct marked_row row = {.db = db};
    read_row(tx, &row);
    if (allows_release((int)import_mark_of(row.value))) {
        struct skv_command command = tx__pack(tx, replace_mark(tx, row, IMPORT_MARK_NONE), 2);
        struct skv_result result;
        (void)store_run(tx->store, &command, 1, &result);
        skv_result_free(&result);
    }
}

/* A refusal does not rely on the lease, so that clients can write right after the cut-over. */
void tx_require_writable(struct tx *tx, uint32_t db)
{
    tx->guarded_databases |= 1U << db;
    if (event_setting_await(tx->store, db, tx->started_ms, PATIENCE_MS) != SKV_OK ||
        !event_setting_of(db)->is_read_only) {
        written_versions[db] = event_setting_of(db)->version;
        return;
    }
    struct marked_row row = {.db = db};
    if (!tx_try(tx, read_row, &row) && (tx->retry || tx->result->code != SKV_DENIED)) {
        tx_rethrow(tx);
    }
    if (import_mark_of(row.value) == IMPORT_MARK_READ_ONLY) {
        tx_abort(tx, ERROR_IMPORTING);
    }
}
