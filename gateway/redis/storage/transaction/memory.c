/* The memory of a run. It is freed all at once, so an abort leaks nothing. */
#include "gateway/redis/storage/transaction/internal.h"

enum {
    ALIGNMENT = _Alignof(max_align_t),
    BLOCK_BYTES = 32 * 1024,
    SMALL_RUN_BYTES = 1024 * 1024, /* exempt from the total limit */
    SHARED_BUFFER_BYTES_MAX = 1024 * 1024,
};

struct tx_block {
    struct tx_block *next;
    size_t size;
    max_align_t data[];
};

struct tx_cleanup {
    struct tx_cleanup *next;
    void (*run)(void *context, bool committed);
    void *context;
};

static size_t total_bytes;
static size_t total_bytes_max = SIZE_MAX;

void tx_limit_total_memory(size_t bytes_max)
{
    total_bytes_max = bytes_max;
}

static void check_total(struct tx *tx, size_t size)
{
    size_t own_bytes = tx->memory_bytes + tx->charged_bytes;
    if (own_bytes + size > SMALL_RUN_BYTES && total_bytes - own_bytes > total_bytes_max) {
        tx_abort(tx, "OOM other running commands have used up --total-client-memory; try again");
    }
}

void tx_charge(struct tx *tx, size_t size)
{
    check_total(tx, size);
    tx->charged_bytes += size;
    total_bytes += size;
}

static void check_limit(struct tx *tx, size_t size)
{
    if (size > TX_MEMORY_BYTES_MAX || tx->memory_bytes + size > TX_MEMORY_BYTES_MAX) {
        tx_abort(tx,
                 "OOM the command needs more than %d MiB in the gateway; process the data in parts",
                 TX_MEMORY_BYTES_MAX >> 20);
    }
    check_total(tx, size);
}

static void *push_block(struct tx *tx, struct tx_block **list, size_t size)
{
    struct tx_block *block = mem_alloc(sizeof(*block) + size);
    block->next = *list;
    block->size = sizeof(*block) + size;
    *list = block;
    tx->memory_bytes += block->size;
    total_bytes += block->size;
    return block->data;
}

static void pop_block(struct tx *tx, struct tx_block **list)
{
    struct tx_block *block = *list;
    *list = block->next;
    tx->memory_bytes -= block->size;
    total_bytes -= block->size;
    free(block);
}

static void *alloc_unchecked(struct tx *tx, size_t size)
{
    size = (size + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    if (size > tx->free_bytes) {
        if (size > BLOCK_BYTES / 4) {
            return push_block(tx, &tx->blocks, size);
        }
        tx->free_at = push_block(tx, &tx->blocks, BLOCK_BYTES);
        tx->free_bytes = BLOCK_BYTES;
    }
    tx->free_at += size;
    tx->free_bytes -= size;
    return tx->free_at - size;
}

void *tx_alloc(struct tx *tx, size_t size)
{
    check_limit(tx, size);
    return alloc_unchecked(tx, size);
}

struct bytes tx_copy(struct tx *tx, struct bytes bytes)
{
    void *copy = tx_alloc(tx, bytes.size);
    return bytes_of(bytes.size > 0 ? memcpy(copy, bytes.data, bytes.size) : copy, bytes.size);
}

void *tx_scratch(struct tx *tx, size_t count, size_t size)
{
    size_t total = 0;
    check_limit(tx, __builtin_mul_overflow(count, size, &total) ? SIZE_MAX : total);
    tx->scratch_count++;
    return push_block(tx, &tx->scratch, total);
}

size_t tx_scratch_mark(const struct tx *tx)
{
    return tx->scratch_count;
}

void tx_scratch_release(struct tx *tx, size_t mark)
{
    for (; tx->scratch_count > mark; tx->scratch_count--) {
        pop_block(tx, &tx->scratch);
    }
}

void tx_cleanup(struct tx *tx, void (*run)(void *context, bool committed), void *context)
{
    struct tx_cleanup *cleanup = alloc_unchecked(tx, sizeof(*cleanup));
    *cleanup = (struct tx_cleanup){tx->cleanups, run, context};
    tx->cleanups = cleanup;
}

void tx__push(struct tx *tx, struct tx_list *list, void *item)
{
    if (list->count == list->capacity) {
        size_t capacity = 4 * list->capacity + 4;
        void **items = tx_alloc(tx, capacity * sizeof(void *));
        if (list->count > 0) {
            memcpy(items, list->items, list->count * sizeof(void *));
        }
        list->items = items;
        list->capacity = capacity;
    }
    list->items[list->count++] = item;
}

struct buf *tx__buffer(void)
{
    static struct buf shared;
    if (shared.capacity > SHARED_BUFFER_BYTES_MAX) {
        buf_deinit(&shared);
    }
    shared.size = 0;
    return &shared;
}

void tx__adopt(struct tx *tx, struct skv_result *results, size_t count)
{
    for (struct skv_result *result = results; result < results + count; result++) {
        struct skv_result owned = *result;
        if (owned.value_size > 0) {
            result->value =
                memcpy(alloc_unchecked(tx, owned.value_size), owned.value, owned.value_size);
        }
        result->owner = NULL;
        skv_result_free(&owned);
    }
    check_limit(tx, 0);
}

void tx__release(struct tx *tx, bool committed)
{
    for (struct tx_cleanup *cleanup = tx->cleanups; cleanup != NULL; cleanup = cleanup->next) {
        cleanup->run(cleanup->context, committed);
    }
    total_bytes -= tx->charged_bytes;
    hash_table_deinit(&tx->index);
    tx_scratch_release(tx, 0);
    while (tx->blocks != NULL) {
        pop_block(tx, &tx->blocks);
    }
}
