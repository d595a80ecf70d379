/* The memory of a run. It is freed all at once, so an abort leaks nothing. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/min_max.h"
#include "gateway/common/memory/byte_queue.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

enum {
    ALIGNMENT = _Alignof(max_align_t),
    BLOCK_BYTES = 32 * 1024,
    SMALL_RUN_BYTES = 1024 * 1024, /* exempt from the total limit */
    QUICK_FREE_BYTES = 16 * 1024 * 1024,
    SHARED_BUFFER_BYTES_MAX = 1024 * 1024,
    STACK_BYTES = 24 * 1024, /* what a fiber typically touches */
    INDEX_ENTRY_BYTES = 48,
    CHARGE_STEP_BYTES = 8 * 1024,
    UNREFUSED_BYTES = 2048,
    MEMORY_WAIT_MS = 5000,
    MEMORY_POLL_MS = 10,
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

/* A large value that the run has taken over. */
struct tx_value {
    struct tx_value *next;
    struct skv_result result;
};

static size_t total_bytes;
static size_t total_bytes_max = SIZE_MAX;

void tx_limit_total_memory(size_t bytes_max)
{
    total_bytes_max = bytes_max;
}

static size_t cost_of(const struct tx *tx)
{
    return STACK_BYTES + tx->memory_bytes + tx->charged_bytes +
           tx->entries.count * INDEX_ENTRY_BYTES;
}

/* Waiting helps if other runs will free memory, or if a heavier user has to. A waiting run holds
 * only its stack, so runs cannot deadlock. A run without objects may have had other effects. */
void tx__out_of_memory(struct tx *tx, size_t size)
{
    struct tx_retries *retries = tx->retries;
    struct budget *budget = tx->charge.budget;
    uint64_t now_ms = loop_monotonic_ms();
    size_t needed = cost_of(tx) + size;
    if (tx->is_committing) {
        store_note_limit(tx->store);
    }
    if (retries->memory_deadline_ms == 0) {
        retries->memory_deadline_ms = min_of(now_ms + MEMORY_WAIT_MS, retries->deadline_ms);
    }
    bool others_run = total_bytes - tx->memory_bytes - tx->charged_bytes >= size;
    if (tx->entries.count > 0 && now_ms < retries->memory_deadline_ms &&
        needed <= budget_limit(budget) / 2 &&
        (others_run || budget_heaviest(budget) != tx->charge.account)) {
        retries->awaited_bytes = needed;
        tx_retry(tx);
    }
    tx_fail(tx, SKV_NOT_DONE, STORE_NO_MEMORY);
}

void tx__await_memory(struct store *store, struct tx_retries *retries)
{
    struct charge charge = accounting_charge_of(store);
    buf_deinit(&retries->reads);
    charge_force(&charge, STACK_BYTES);
    do {
        fiber_sleep_ms(MEMORY_POLL_MS);
    } while (!accounting_set(&charge, retries->awaited_bytes) &&
             loop_monotonic_ms() < retries->memory_deadline_ms);
    charge_release(&charge);
    retries->awaited_bytes = 0;
}

void tx_overdraw(struct tx *tx)
{
    tx->overdraws = true;
}

static void reserve(struct tx *tx, size_t size)
{
    if (cost_of(tx) + size <= tx->charge.amount) {
        return;
    }
    size_t amount = cost_of(tx) + size + CHARGE_STEP_BYTES;
    size_t own_bytes = tx->memory_bytes + tx->charged_bytes;
    if (tx->overdraws) {
        charge_force(&tx->charge, amount);
    } else if (own_bytes + size > SMALL_RUN_BYTES && total_bytes - own_bytes > total_bytes_max &&
               budget_heaviest(tx->charge.budget) == tx->charge.account) {
        tx_abort(tx, "OOM other running commands have used up --total-client-memory; try again");
    } else if (!accounting_set(&tx->charge, amount)) {
        tx__out_of_memory(tx, size);
    }
}

static void release_surplus(struct tx *tx)
{
    if (tx->charge.amount > cost_of(tx) + BLOCK_BYTES) {
        charge_force(&tx->charge, cost_of(tx) + CHARGE_STEP_BYTES);
    }
}

void tx_charge(struct tx *tx, size_t size)
{
    if (tx->charged_bytes + size > UNREFUSED_BYTES) {
        reserve(tx, size);
    }
    tx->charged_bytes += size;
    total_bytes += size;
}

void tx_refund(struct tx *tx, size_t size)
{
    tx->charged_bytes -= size;
    total_bytes -= size;
    release_surplus(tx);
}

static void check_limit(struct tx *tx, size_t size)
{
    if (size > TX_MEMORY_BYTES_MAX || tx->memory_bytes + size > TX_MEMORY_BYTES_MAX) {
        tx_abort(tx,
                 "OOM the command needs more than %d MiB in the gateway; process the data in parts",
                 TX_MEMORY_BYTES_MAX >> 20);
    }
    reserve(tx, size);
}

static void *push_block(struct tx *tx, struct tx_block **list, size_t size)
{
    /* Callers that must not abort need only small blocks. */
    struct tx_block *block =
        size > BLOCK_BYTES ? malloc(sizeof(*block) + size) : mem_alloc(sizeof(*block) + size);
    if (block == NULL) {
        tx_fail(tx, SKV_NOT_DONE, STORE_NO_MEMORY);
    }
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
    buffer_free(block, block->size);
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
    void *memory = push_block(tx, &tx->scratch, total);
    tx->scratch_count++;
    return memory;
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
    release_surplus(tx);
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
        if (owned.value_size > BLOCK_BYTES / 4) {
            struct tx_value *value = alloc_unchecked(tx, sizeof(*value));
            *value = (struct tx_value){tx->values, owned};
            tx->values = value;
            tx->memory_bytes += owned.value_size;
            total_bytes += owned.value_size;
            owned = (struct skv_result){0};
        } else if (owned.value_size > 0) {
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
    /* SUBSCRIBE uses no key, and no message may overtake its reply. */
    bool yields = tx->memory_bytes > QUICK_FREE_BYTES && tx->entries.count > 0;
    for (struct tx_value *value = tx->values; value != NULL; value = value->next) {
        if (yields) {
            fiber_yield_if_due();
        }
        total_bytes -= value->result.value_size;
        skv_result_free(&value->result);
    }
    hash_table_deinit(&tx->index);
    tx_scratch_release(tx, 0);
    while (tx->blocks != NULL) {
        if (yields) {
            fiber_yield_if_due();
        }
        pop_block(tx, &tx->blocks);
    }
    charge_release(&tx->charge);
}
