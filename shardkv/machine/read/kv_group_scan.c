/* See kv_group_scan.h.
 *
 * Invariant: the page holds every row of the shards read so far, up to its last key. Until it is
 * `cut`, they have no other rows. From then on, its last key only moves toward the start. */
#include "shardkv/machine/read/kv_group_scan.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/containers/heap.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/read/kv_scan.h"

#include <stdlib.h>
#include <string.h>

enum {
    STEP_SHARDS_MAX = 256,
    STEP_BYTES_MAX = 4 * 1024 * 1024,
    LOCKED_SHARDS_MAX = 1024, /* records that are read while holding the apply lock */
    HINT_KEY_BYTES_MAX = 128,
    SPARE_ROWS = 32, /* so that a few deleted or expired rows do not cut the page short */
};

struct hint {
    uint64_t number, version; /* of the shard; number 0: no hint */
    struct buf after, before; /* no row is between these; empty: unbounded */
    bool contributed;         /* to the last page */
};

struct kv_scan_hints {
    pthread_mutex_t mutex; /* guards the rest */
    ARRAY(struct hint) shards;
};

struct member { /* a shard, and its state when the scan began */
    uint32_t shard;
    bool has_locks;
    bool versioned; /* the version shows every change, and has not changed during the scan */
    uint64_t number, version;
};

struct page_row {
    uint32_t shard;
    uint64_t version, end_ms;
    struct bytes key, value; /* in `data` */
    uint8_t data[];
};

struct kv_group_scan {
    struct kv_machine *machine;
    struct kv_scan_hints *hints;
    const struct msg_scan_request *request;
    ARRAY(struct member) members;
    ARRAY(size_t) order; /* indexes of members; one that met a lock is appended once more */
    size_t next;         /* in `order` */
    struct heap page;    /* its last row comes first */
    size_t page_bytes;
    size_t step_bytes;
    bool cut;
    int error;
    struct buf versions;
    /* Of the shard that is being read: */
    uint32_t shard;
    struct buf bound, first_key, last_key;
};

/* ---- the page ---- */

static bool has_higher_key(const void *a, const void *b)
{
    return bytes_compare(((const struct page_row *)a)->key, ((const struct page_row *)b)->key) > 0;
}

static bool has_lower_key(const void *a, const void *b)
{
    return bytes_compare(((const struct page_row *)a)->key, ((const struct page_row *)b)->key) < 0;
}

static bool is_later(const struct kv_group_scan *scan, struct bytes a, struct bytes b)
{
    int order = bytes_compare(a, b);
    return scan->request->backward ? order < 0 : order > 0;
}

static struct bytes page_last_key(const struct kv_group_scan *scan)
{
    const struct page_row *row = heap_first(&scan->page);
    ASSERT(row != NULL);
    return row->key;
}

static struct page_row *page_pop(struct kv_group_scan *scan) /* gives */
{
    struct page_row *row = heap_first(&scan->page);
    heap_remove(&scan->page, HEAP_FIRST);
    scan->page_bytes -= row->key.size + row->value.size;
    return row;
}

static void set_key(struct buf *out, struct bytes key)
{
    buf_clear(out);
    buf_append_bytes(out, key);
}

/* kv_row_fn */
static bool page_add(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    struct kv_group_scan *scan = context;
    const struct msg_scan_request *request = scan->request;
    scan->step_bytes += key.size + value.size;
    if (scan->first_key.size == 0) {
        set_key(&scan->first_key, key);
    }
    set_key(&scan->last_key, key);
    if (scan->cut && is_later(scan, key, page_last_key(scan))) {
        return false;
    }
    size_t value_bytes = request->keys_only ? 0 : value.size;
    struct page_row *row = mem_alloc(sizeof(*row) + key.size + value_bytes);
    *row = (struct page_row){.shard = scan->shard,
                             .version = version,
                             .end_ms = end_ms,
                             .key = {.data = row->data, .size = key.size},
                             .value = {.data = row->data + key.size, .size = value_bytes}};
    memcpy(row->data, key.data, key.size);
    if (value_bytes > 0) {
        memcpy(row->data + key.size, value.data, value_bytes);
    }
    heap_push(&scan->page, row);
    scan->page_bytes += key.size + value_bytes;
    while (scan->page.nodes.count > request->rows_max ||
           (scan->page.nodes.count > 1 && scan->page_bytes > request->bytes_max)) {
        free(page_pop(scan));
        scan->cut = true;
    }
    return true;
}

/* ---- hints ---- */

struct kv_scan_hints *kv_scan_hints_create(void)
{
    struct kv_scan_hints *hints = mem_calloc(1, sizeof(*hints));
    pthread_mutex_init(&hints->mutex, NULL);
    return hints;
}

void kv_scan_hints_destroy(struct kv_scan_hints *hints)
{
    if (hints == NULL) {
        return;
    }
    for (size_t i = 0; i < hints->shards.count; i++) {
        buf_deinit(&hints->shards.items[i].after);
        buf_deinit(&hints->shards.items[i].before);
    }
    ARRAY_DEINIT(&hints->shards);
    pthread_mutex_destroy(&hints->mutex);
    free(hints);
}

/* With the mutex held. */
static struct hint *hint_of(const struct kv_group_scan *scan, uint32_t shard)
{
    while (scan->hints->shards.count <= shard) {
        ARRAY_PUSH(&scan->hints->shards, (struct hint){0});
    }
    return &scan->hints->shards.items[shard];
}

/* A prepared transaction may have committed elsewhere, and does not show in the version yet. */
static bool is_known_empty(const struct kv_group_scan *scan, const struct member *member,
                           const struct kv_range *range)
{
    pthread_mutex_lock(&scan->hints->mutex);
    const struct hint *hint = hint_of(scan, member->shard);
    bool empty = hint->number != 0 && hint->number == member->number &&
                 hint->version == member->version && !member->has_locks &&
                 bytes_compare(buf_view(&hint->after), range->after_key) <= 0 &&
                 (hint->before.size == 0 ||
                  (range->before_key.size > 0 &&
                   bytes_compare(range->before_key, buf_view(&hint->before)) <= 0));
    pthread_mutex_unlock(&scan->hints->mutex);
    return empty;
}

/* `range` has just been read. */
static void remember_empty(const struct kv_group_scan *scan, const struct member *member,
                           struct kv_range range)
{
    if (scan->first_key.size > 0) {
        *(range.backward ? &range.after_key : &range.before_key) = buf_view(&scan->first_key);
    }
    if (range.moment == 0 && range.prefix.size == 0 && range.start_key.size == 0 &&
        range.after_key.size <= HINT_KEY_BYTES_MAX && range.before_key.size <= HINT_KEY_BYTES_MAX) {
        pthread_mutex_lock(&scan->hints->mutex);
        struct hint *hint = hint_of(scan, member->shard);
        hint->number = member->number;
        hint->version = member->version;
        set_key(&hint->after, range.after_key);
        set_key(&hint->before, range.before_key);
        pthread_mutex_unlock(&scan->hints->mutex);
    }
}

/* ---- shards ---- */

/* Apply lock held. Records the shard's state, or compares with that record. False: it has moved. */
static bool observe(struct kv_machine *machine, struct member *member, bool first)
{
    const struct shard_record *record = kv__shard(machine, member->shard);
    if (record == NULL || kv__serves(machine, record) != 0) {
        return false;
    }
    if (first) {
        member->number = record->number;
        member->version = record->version;
        member->versioned = machine->deletes_numbered && record->first_end_ms == 0;
        member->has_locks = member->shard < machine->txns.shard_count &&
                            machine->txns.shards[member->shard].prepared != NULL;
    }
    member->versioned = member->versioned && member->version == record->version;
    return member->number == record->number;
}

static int observe_all(struct kv_group_scan *scan, bool first)
{
    bool served = true;
    size_t count = scan->request->moment == 0 ? scan->members.count : 0;
    for (size_t from = 0; from < count && served; from += LOCKED_SHARDS_MAX) {
        kv__apply_lock(scan->machine);
        for (size_t i = from; i < count && i < from + LOCKED_SHARDS_MAX && served; i++) {
            served = observe(scan->machine, &scan->members.items[i], first);
        }
        kv__apply_unlock(scan->machine);
    }
    return served ? 0 : ERR_SHARD_MOVING;
}

/* The keys that can still enter the page. */
static struct kv_range open_range(struct kv_group_scan *scan)
{
    struct kv_range range = kv_range_of_request(scan->request);
    range.rows += SPARE_ROWS;
    if (scan->cut) {
        set_key(&scan->bound, page_last_key(scan));
        range.stop_key = buf_view(&scan->bound);
    }
    return range;
}

static int read_shard(struct kv_group_scan *scan, const struct member *member,
                      const struct kv_range *range)
{
    bool end = false;
    uint64_t until_ms = 0;
    scan->shard = member->shard;
    buf_clear(&scan->first_key);
    int error =
        kv_machine_scan(scan->machine, member->shard, range, page_add, scan, &end, &until_ms);
    if (error != 0) {
        return error;
    }
    if (!end) { /* the shard's rows after `last_key` are unknown */
        if (scan->first_key.size == 0) {
            return ERR_BUSY;
        }
        scan->cut = true;
        while (is_later(scan, page_last_key(scan), buf_view(&scan->last_key))) {
            free(page_pop(scan));
        }
    }
    remember_empty(scan, member, kv_range_until_stop(range));
    return 0;
}

/* The shards of the last page go first: if the range is the same, they give the final bound. */
static void plan_order(struct kv_group_scan *scan)
{
    size_t front = 0;
    ARRAY_RESIZE(&scan->order, scan->members.count);
    pthread_mutex_lock(&scan->hints->mutex);
    for (size_t i = 0; i < scan->members.count; i++) {
        struct hint *hint = hint_of(scan, scan->members.items[i].shard);
        scan->order.items[i] = i;
        if (hint->contributed) {
            scan->order.items[i] = scan->order.items[front];
            scan->order.items[front++] = i;
            hint->contributed = false;
        }
    }
    pthread_mutex_unlock(&scan->hints->mutex);
}

struct kv_group_scan *kv_group_scan_create(struct kv_machine *machine, struct kv_scan_hints *hints,
                                           const struct msg_scan_request *request)
{
    ASSERT(request->rows_max > 0);
    struct kv_group_scan *scan = mem_calloc(1, sizeof(*scan));
    scan->machine = machine;
    scan->hints = hints;
    scan->request = request;
    heap_init(&scan->page, request->backward ? has_lower_key : has_higher_key, NULL);
    for (uint32_t shard = 0; shard < request->shards.size * 8; shard++) {
        if (msg_scan_has_shard(request->shards, shard)) {
            ARRAY_PUSH(&scan->members, (struct member){.shard = shard});
        }
    }
    scan->error = observe_all(scan, true);
    plan_order(scan);
    return scan;
}

bool kv_group_scan_step(struct kv_group_scan *scan)
{
    uint32_t read_count = 0;
    struct kv_range range = open_range(scan);
    scan->step_bytes = 0;
    for (; scan->error == 0 && scan->next < scan->order.count; scan->next++) {
        if (read_count == STEP_SHARDS_MAX || scan->step_bytes >= STEP_BYTES_MAX) {
            return false;
        }
        size_t index = scan->order.items[scan->next];
        const struct kv_range stopped = kv_range_until_stop(&range);
        if (is_known_empty(scan, &scan->members.items[index], &stopped)) {
            continue;
        }
        read_count++;
        scan->error = read_shard(scan, &scan->members.items[index], &range);
        if (scan->error == ERR_BUSY && scan->next < scan->members.count) {
            ARRAY_PUSH(&scan->order, index); /* the final page may end before the locked key */
            scan->error = 0;
        }
        range = open_range(scan);
    }
    return true;
}

int kv_group_scan_finish(struct kv_group_scan *scan, kv_row_fn take, void *context,
                         struct kv_group_page *out)
{
    *out = (struct kv_group_page){.until_ms = UINT64_MAX};
    int error = scan->error != 0 ? scan->error : observe_all(scan, false);
    if (error != 0) {
        return error;
    }
    ARRAY(void *) rows = {0};
    while (scan->page.nodes.count > 0) {
        struct page_row *row = page_pop(scan);
        ARRAY_PUSH(&rows, row);
    }
    for (size_t i = rows.count; i > 0; i--) {
        struct page_row *row = rows.items[i - 1];
        bool taken = take(context, row->key, row->version, row->value, row->end_ms);
        ASSERT(taken);
        out->until_ms = row->end_ms < out->until_ms ? row->end_ms : out->until_ms;
        pthread_mutex_lock(&scan->hints->mutex);
        hint_of(scan, row->shard)->contributed = true;
        pthread_mutex_unlock(&scan->hints->mutex);
        free(row);
    }
    ARRAY_DEINIT(&rows);
    for (size_t i = 0; i < scan->members.count; i++) {
        const struct member *member = &scan->members.items[i];
        put_varint(&scan->versions, member->versioned ? member->version + 1 : 0);
    }
    out->versions = buf_view(&scan->versions);
    out->end = !scan->cut;
    return 0;
}

void kv_group_scan_destroy(struct kv_group_scan *scan)
{
    if (scan == NULL) {
        return;
    }
    while (scan->page.nodes.count > 0) {
        free(page_pop(scan));
    }
    heap_deinit(&scan->page);
    ARRAY_DEINIT(&scan->members);
    ARRAY_DEINIT(&scan->order);
    buf_deinit(&scan->versions);
    buf_deinit(&scan->bound);
    buf_deinit(&scan->first_key);
    buf_deinit(&scan->last_key);
    free(scan);
}
