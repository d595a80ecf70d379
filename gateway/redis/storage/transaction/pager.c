/* Keeps the pages of an object's trees in auxiliary rows of its key. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"

/* Pages can be megabytes each, so the memory limit is checked after this many. */
enum { LOAD_WINDOW = 128 };

static struct bytes page_key(struct tx_entry *entry, struct page_id id)
{
    struct buf *key = tx__buffer();
    layout_auxiliary(key, entry->row_key, ROW_PAGE, id);
    return tx_copy(entry->tx, buf_view(key));
}

static void *pager_alloc(void *context, size_t size)
{
    return tx_alloc(((struct tx_entry *)context)->tx, size);
}

/* A page is deleted only after its head has changed. */
static _Noreturn void page_is_missing(struct tx_entry *entry)
{
    if (!tx__is_stale(entry)) {
        tx__corrupt(entry);
    }
    tx__conflict(entry->tx, entry);
}

static void pager_load(void *context, const struct page_id *ids, size_t count, struct bytes *pages)
{
    struct tx_entry *entry = context;
    for (size_t at = 0; at < count;) {
        struct skv_command gets[LOAD_WINDOW];
        struct bytes *targets[LOAD_WINDOW];
        size_t miss_count = 0;
        for (; at < count && miss_count < LOAD_WINDOW; at++) {
            struct bytes key = page_key(entry, ids[at]);
            pages[at] = tx_copy(entry->tx, page_cache_get(key));
            fiber_work(pages[at].size);
            if (pages[at].size == 0) {
                gets[miss_count] = tx__command(SKV_GET, key);
                targets[miss_count++] = &pages[at];
            }
        }
        const struct skv_result *results = tx__read(entry->tx, gets, miss_count, NULL);
        for (size_t i = 0; i < miss_count; i++) {
            if (results[i].value_size == 0) {
                page_is_missing(entry);
            }
            *targets[i] = bytes_of(results[i].value, results[i].value_size);
            fiber_work(targets[i]->size);
            if (entry->tx->frozen == NULL) { /* an export would evict the pages in use */
                page_cache_put(bytes_of(gets[i].key, gets[i].key_size), *targets[i]);
            }
        }
    }
}

static struct page_id pager_store(void *context, struct bytes page)
{
    struct tx_entry *entry = context;
    struct tx *tx = entry->tx;
    while (tx->commit_id == 0) {
        tx->commit_id = rng_seed_from_system();
    }
    struct page_id id = {tx->commit_id, (uint32_t)tx->pages.count + 1};
    tx__push(tx, &tx->pages, tx__step(tx, TXN_PUT, page_key(entry, id), page, 0));
    entry->has_new_pages = true;
    return id;
}

static void pager_release(void *context, struct page_id id, bool with_descendants)
{
    struct tx_entry *entry = context;
    struct tx *tx = entry->tx;
    tx__mark_changed(&entry->object); /* the old head must not outlive its page */
    entry->needs_sweep |= with_descendants;
    tx__push(tx, &tx->garbage, tx__step(tx, TXN_DELETE, page_key(entry, id), BYTES_EMPTY, 0));
}

static void pager_fail(void *context, enum tree_failure failure)
{
    struct tx_entry *entry = context;
    if (failure == TREE_CORRUPT) {
        tx__corrupt(entry);
    }
    tx_abort(entry->tx, "ERR the element is too large: the limit is about %d MB",
             TREE_ENTRY_BYTES_MAX / 1000000);
}

const struct tree_pager tx__pager = {pager_alloc, pager_load, pager_store, pager_release,
                                     pager_fail};
