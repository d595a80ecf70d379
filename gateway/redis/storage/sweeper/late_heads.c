/* See late_heads.h. A timer is *stuck* if its head has stayed unchanged after an attempt to remove it,
 * because the user may not write it or an import holds it.
 *
 * A timer removes as any logged-in user who may. If it cannot, it still invalidates the key for
 * BCAST clients. */
#include "gateway/redis/storage/sweeper/late_heads.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/hold.h"
#include "gateway/redis/storage/import_mark.h"
#include "gateway/redis/storage/sweeper/internal.h"
#include "gateway/redis/storage/transaction/head.h"

enum {
    BYTES_MAX = 16 * 1024 * 1024,
    INDEX_BYTES = 64, /* of a timer, in the table and the heap */
    WORKERS_MAX = 32,
    GRACE_MS = 1000, /* the gateway that wrote a hash normally purges it first */
    READ_TIMEOUT_MS = 1000,
    RETRY_MS = 1000,
    STUCK_SPACING_MS = 10,
    SEARCH_PAUSE_MS = 5000, /* the cluster logs each denial */
    CLOSE_POLL_MS = 50,
};

struct late_head {
    int64_t due_ms;
    uint64_t tried_version; /* 0: no removal was attempted */
    size_t heap_index;
    bool is_stuck;
    struct bytes row_key; /* stored after the struct */
};

/* ---- the table ---- */

static int64_t earlier_of(int64_t a_ms, int64_t b_ms)
{
    return a_ms < b_ms ? a_ms : b_ms;
}

static bool is_earlier(const void *a, const void *b)
{
    return ((const struct late_head *)a)->due_ms < ((const struct late_head *)b)->due_ms;
}

static int compare_times(const void *a, const void *b)
{
    const void *left = *(void *const *)a;
    const void *right = *(void *const *)b;
    return (int)is_earlier(right, left) - (int)is_earlier(left, right);
}

static void set_heap_index(void *timer, size_t index)
{
    ((struct late_head *)timer)->heap_index = index;
}

static bool has_key(const void *timer, const void *key)
{
    return bytes_equal(((const struct late_head *)timer)->row_key, *(const struct bytes *)key);
}

static size_t cost_of(const struct late_head *timer)
{
    return sizeof(*timer) + INDEX_BYTES + timer->row_key.size;
}

/* Gives the timer. */
static struct late_head *take(struct late_heads *heads, struct late_head *timer)
{
    heap_remove(&heads->by_time, timer->heap_index);
    hash_table_remove(&heads->by_key, layout_hash(0, timer->row_key), timer);
    charge_force(&heads->charge, heads->charge.amount - cost_of(timer));
    heads->stuck_count -= timer->is_stuck;
    return timer;
}

static void drop_later_half(struct late_heads *heads)
{
    size_t count = heads->by_time.nodes.count;
    void **timers = mem_dup(heads->by_time.nodes.items, count * sizeof(*timers));
    qsort(timers, count, sizeof(*timers), compare_times);
    for (size_t i = count / 2; i < count; i++) {
        struct late_head *timer = take(heads, timers[i]);
        heads->horizon_ms = earlier_of(heads->horizon_ms, timer->due_ms);
        free(timer);
    }
    free(timers);
}

/* Copies it. Of a head's two timers, the earlier one counts. */
static void put(struct late_heads *heads, const struct late_head *wanted)
{
    struct bytes key = wanted->row_key;
    struct late_head *timer = hash_table_find(&heads->by_key, layout_hash(0, key), has_key, &key);
    if (timer != NULL) {
        timer->due_ms = earlier_of(timer->due_ms, wanted->due_ms);
        heap_update(&heads->by_time, timer->heap_index);
        return;
    }
    if (wanted->due_ms >= heads->horizon_ms) {
        return;
    }
    timer = mem_alloc(sizeof(*timer) + key.size);
    *timer = *wanted;
    timer->row_key.data = memcpy(timer + 1, key.data, key.size);
    hash_table_add(&heads->by_key, layout_hash(0, key), timer);
    heap_push(&heads->by_time, timer);
    heads->stuck_count += timer->is_stuck;
    charge_force(&heads->charge, heads->charge.amount + cost_of(timer));
    if (heads->charge.amount > accounting_cache_bytes(BYTES_MAX) ||
        (heads->by_time.nodes.count > WORKERS_MAX && accounting_is_tight(heads->charge.account))) {
        drop_later_half(heads);
    }
}

void late_heads_add(struct late_heads *heads, struct bytes row_key, int64_t deadline_ms)
{
    if (deadline_ms < INT64_MAX - GRACE_MS) {
        put(heads, &(struct late_head){.due_ms = deadline_ms + GRACE_MS, .row_key = row_key});
    }
}

void late_heads_init(struct late_heads *heads, struct store *store)
{
    *heads = (struct late_heads){
        .store = store_ref(store), .horizon_ms = INT64_MAX, .charge = accounting_charge_of(store)};
    heap_init(&heads->by_time, is_earlier, set_heap_index);
}

void late_heads_deinit(struct late_heads *heads)
{
    heads->is_closing = true;
    while (heads->worker_count > 0) {
        fiber_sleep_ms(CLOSE_POLL_MS);
    }
    for (size_t i = 0; i < hash_table_count(&heads->by_key); i++) {
        free(hash_table_at(&heads->by_key, i));
        fiber_work(FIBER_ITEM_WORK);
    }
    hash_table_deinit(&heads->by_key);
    heap_deinit(&heads->by_time);
    charge_release(&heads->charge);
    store_unref(heads->store);
}

/* ---- the workers ---- */

struct redis_key {
    uint32_t db;
    struct buf name;
    uint64_t touched_mark; /* as in struct late_heads */
    uint64_t mark;
};

/* An import must not resume without a released key, but a user with only a prefix cannot make a commit
 * depend on the mark. So the first run under each mark only *touches* a head, and keeps its hold. That
 * changes the positions, which the next import compares after it has removed the mark. */
static void touch_or_release(struct tx *tx, void *context)
{
    struct redis_key *key = context;
    if (key->touched_mark == 0) {
        tx_replay(tx);
    }
    tx_read_as_stored(tx);
    tx_release_hold(tx, key->db, buf_view(&key->name));
    key->mark = tx_read_release_mark(tx, key->db);
    if (tx_changed_count(tx) == 0) {
        key->mark = key->touched_mark;
    } else if (key->mark == 0 || (key->touched_mark != 0 && key->touched_mark != key->mark)) {
        tx_abort(tx, "ERR an import may need the key");
    }
}

static bool release_hold(struct late_heads *heads, struct store *writer, struct redis_key *key)
{
    struct tx_result result;
    key->touched_mark = heads->touched_marks[key->db];
    tx_run(writer, touch_or_release, key, &result);
    if (result.code == SKV_OK || result.code == SKV_INVALID) {
        heads->touched_marks[key->db] = result.code == SKV_OK ? key->mark : 0;
    }
    return result.code == SKV_OK;
}

/* Gives a store, or NULL. */
static struct store *choose_writer(struct late_heads *heads, const struct late_head *timer,
                                   uint32_t db)
{
    if (!timer->is_stuck) {
        return store_ref(heads->store);
    }
    if (cluster_time_ms() < heads->search_again_ms[db]) {
        return NULL;
    }
    struct store *writer = sweeper__find_writer(timer->row_key);
    if (writer == NULL) {
        heads->search_again_ms[db] = cluster_time_ms() + SEARCH_PAUSE_MS;
    }
    return writer;
}

static void expire(struct late_heads *heads, struct late_head *timer, const struct head *head,
                   uint64_t version)
{
    struct row_name name;
    (void)layout_parse(timer->row_key, &name);
    struct redis_key key = {.db = name.db};
    layout_key_of_head(&key.name, timer->row_key);
    /* Further fields may have expired, but the head has only the first deadline. */
    bool is_news = !timer->is_stuck || head->fields.first_ms != 0;
    timer->is_stuck = timer->tried_version == version;
    timer->tried_version = version;
    if (timer->is_stuck && is_news && heads->on_stuck != NULL) {
        heads->on_stuck(heads->store, key.db, buf_view(&key.name));
    }
    struct store *writer = choose_writer(heads, timer, key.db);
    if (writer != NULL && (!head->is_held || release_hold(heads, writer, &key))) {
        (void)sweeper__purge(writer, timer->row_key);
    }
    store_unref(writer);
    buf_deinit(&key.name);
}

static void retry_later(struct late_heads *heads, struct late_head *timer)
{
    size_t spacing_ms = timer->is_stuck ? heads->stuck_count * STUCK_SPACING_MS : 0;
    timer->due_ms = cluster_time_ms() + RETRY_MS + (int64_t)spacing_ms;
    put(heads, timer);
}

static void visit(struct late_heads *heads, struct late_head *timer)
{
    const struct skv_command get = {.op = SKV_GET,
                                    .key = timer->row_key.data,
                                    .key_size = timer->row_key.size,
                                    .timeout_ms = READ_TIMEOUT_MS};
    struct skv_result result;
    (void)store_run(heads->store, &get, 1, &result);
    struct bytes value = bytes_of(result.value, result.value_size);
    int64_t deadline_ms = result.code == SKV_OK ? sweeper__next_deadline_ms(value) : 0;
    struct head head;
    if (deadline_ms > cluster_time_ms() - GRACE_MS) {
        late_heads_add(heads, timer->row_key, deadline_ms);
    } else if (deadline_ms != 0 && head_decode(value, &head)) {
        expire(heads, timer, &head, result.version);
        retry_later(heads, timer);
    } else if (result.outcome != SKV_DONE && result.code != SKV_DENIED) {
        retry_later(heads, timer);
        fiber_sleep_ms(RETRY_MS);
    }
    skv_result_free(&result);
}

static bool has_work(const struct late_heads *heads)
{
    const struct late_head *first = heap_first(&heads->by_time);
    return !heads->is_closing && first != NULL && first->due_ms <= cluster_time_ms();
}

static void run_worker(void *context)
{
    struct late_heads *heads = context;
    while (has_work(heads)) {
        struct late_head *timer = take(heads, heap_first(&heads->by_time));
        (void)late_heads_work(heads);
        visit(heads, timer);
        free(timer);
    }
    heads->worker_count--;
}

bool late_heads_work(struct late_heads *heads)
{
    if (heads->worker_count < WORKERS_MAX && has_work(heads)) {
        heads->worker_count++;
        fiber_start_for(store_account(heads->store), run_worker, heads);
    }
    return heads->worker_count < WORKERS_MAX;
}
