/* Caches that cannot make a result stale: pages never change, and a run that used a cached head
 * always checks its version, or the value of a guessed one. */
#include "gateway/redis/storage/transaction/internal.h"

#include <sys/queue.h>

enum {
    PAGE_CACHE_BYTES_MAX = 64 * 1024 * 1024,
    PAGE_OVERHEAD_BYTES = 96,
    HEAD_SLOTS = 256,
    /* After this time a head is read again, so that the cluster checks the read permission. */
    HEAD_LIFETIME_MS = 200,
};

struct cached_page {
    TAILQ_ENTRY(cached_page) link;
    struct bytes key;
    struct bytes page;
    uint8_t data[];
};

struct cached_head {
    const struct store *store; /* only compared; NULL: the slot is empty */
    uint64_t hash;
    uint64_t version;
    uint64_t read_ms;
    struct buf key;
    struct buf value;
};

static struct hash_table pages;
static TAILQ_HEAD(, cached_page) least_recent = TAILQ_HEAD_INITIALIZER(least_recent);
static size_t page_bytes;
static struct cached_head heads[HEAD_SLOTS];

static bool has_key(const void *item, const void *key)
{
    return bytes_equal(((const struct cached_page *)item)->key, *(const struct bytes *)key);
}

struct bytes page_cache_get(struct bytes row_key)
{
    struct cached_page *cached =
        hash_table_find(&pages, layout_hash(0, row_key), has_key, &row_key);
    if (cached == NULL) {
        return BYTES_EMPTY;
    }
    TAILQ_REMOVE(&least_recent, cached, link);
    TAILQ_INSERT_TAIL(&least_recent, cached, link);
    return cached->page;
}

void page_cache_put(struct bytes row_key, struct bytes page)
{
    if (page.size > accounting_cache_bytes(PAGE_CACHE_BYTES_MAX) / 8 ||
        page_cache_get(row_key).size > 0) {
        return;
    }
    struct cached_page *cached = mem_alloc(sizeof(*cached) + row_key.size + page.size);
    cached->key = bytes_of(memcpy(cached->data, row_key.data, row_key.size), row_key.size);
    cached->page = bytes_of(memcpy(cached->data + row_key.size, page.data, page.size), page.size);
    hash_table_add(&pages, layout_hash(0, row_key), cached);
    TAILQ_INSERT_TAIL(&least_recent, cached, link);
    page_bytes += PAGE_OVERHEAD_BYTES + row_key.size + page.size;
    for (struct cached_page *next = TAILQ_FIRST(&least_recent);
         next != NULL && page_bytes > accounting_cache_bytes(PAGE_CACHE_BYTES_MAX);) {
        struct cached_page *oldest = next;
        next = TAILQ_NEXT(oldest, link);
        TAILQ_REMOVE(&least_recent, oldest, link);
        hash_table_remove(&pages, layout_hash(0, oldest->key), oldest);
        page_bytes -= PAGE_OVERHEAD_BYTES + oldest->key.size + oldest->page.size;
        free(oldest);
    }
}

void head_cache_put(const struct tx_entry *entry, uint64_t version)
{
    struct cached_head *slot = &heads[entry->hash % HEAD_SLOTS];
    if (version == 0 || entry->encoded.size > accounting_cache_bytes(SIZE_MAX) / HEAD_SLOTS / 2) {
        slot->store = slot->hash == entry->hash ? NULL : slot->store;
        return;
    }
    slot->store = entry->tx->store;
    slot->hash = entry->hash;
    slot->version = version;
    slot->read_ms = entry->read_ms;
    buf_clear(&slot->key);
    buf_append_bytes(&slot->key, entry->row_key);
    buf_clear(&slot->value);
    buf_append_bytes(&slot->value, entry->encoded);
}

bool head_cache_load(struct tx_entry *entry)
{
    const struct cached_head *slot = &heads[entry->hash % HEAD_SLOTS];
    /* An outdated function could run for long, or fail the run before the check. */
    if (slot->store != entry->tx->store || entry->object.db == LAYOUT_FUNCTIONS ||
        entry->tx->started_ms > slot->read_ms + HEAD_LIFETIME_MS ||
        !bytes_equal(buf_view(&slot->key), entry->row_key)) {
        return false;
    }
    entry->loaded = true;
    entry->stored = tx_copy(entry->tx, buf_view(&slot->value));
    entry->version = slot->version;
    entry->read_ms = slot->read_ms;
    return true;
}

void tx_guess_heads(struct tx *tx, tx_guess_fn guess, const void *context)
{
    tx->guess = tx->retries->runs == 0 ? guess : NULL;
    tx->guess_context = context;
}

/* A guess costs log space, so it pays only if it saves the whole round trip. */
bool tx__load_guesses(struct tx *tx, const struct tx_list *entries)
{
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        struct bytes value;
        struct head head;
        if (tx->guess == NULL || !tx->guess(tx->guess_context, entry->hash, &value) ||
            !head_decode(value, &head)) {
            return false;
        }
        entry->stored = tx_copy(tx, value);
        entry->version = value.size > 0 ? UINT64_MAX : 0;
        if (tx__is_overdue(entry)) {
            return false;
        }
    }
    for (size_t i = 0; i < entries->count; i++) {
        struct tx_entry *entry = entries->items[i];
        entry->loaded = true;
        entry->is_guess = true;
    }
    return true;
}
