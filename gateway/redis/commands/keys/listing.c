#include "gateway/redis/commands/keys/listing.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/legacy/intents.h"
#include "gateway/redis/storage/placeholder.h"

#include <stdlib.h>
#include <string.h>

enum {
    TYPICAL_KEY_BYTES = 256, /* longer keys end a page early */
    READ_AHEAD_BYTES = 8 * 1024 * 1024,
    READ_AHEAD_BYTES_MIN = 256 * 1024,
    TYPE_BATCH_KEYS = 1024,
};

/* The part of a page's work that runs on a pool thread. */
struct page_scan {
    struct key_listing *listing;
    struct skv_client *client;
    uint32_t timeout_ms;
    size_t rows_left;
    size_t read_ahead_bytes;
    uint8_t *memory; /* for the keys */
    size_t memory_left;
    int code;
};

static struct bytes position_view(const struct key_position *position)
{
    return bytes_of(position->key, position->size);
}

static int open_scan(const struct page_scan *page, struct skv_scan **scan)
{
    struct buf prefix = {0};
    struct buf from = {0};
    layout_head(&prefix, page->listing->db, pattern_literal_prefix(page->listing->pattern));
    layout_head(&from, page->listing->db, position_view(&page->listing->position));
    struct skv_scan_options options = {.size = sizeof(options),
                                       .prefix = prefix.data,
                                       .prefix_size = prefix.size,
                                       .from = from.data,
                                       .from_size = from.size,
                                       .limit = page->rows_left + 1,
                                       .bytes_max = page->read_ahead_bytes,
                                       .keys_only = 1};
    char why[SKV_ERROR_TEXT_BYTES];
    int code = skv_scan_open(page->client, &options, scan, why, sizeof(why));
    buf_deinit(&from);
    buf_deinit(&prefix);
    return code;
}

/* False: the page is full, and the position is at this row. `key` is a buffer to work in. */
static bool take_row(struct page_scan *page, const struct skv_row *row, struct buf *key)
{
    struct key_listing *listing = page->listing;
    struct row_name name;
    bool is_head = layout_parse(bytes_of(row->key, row->key_size), &name) && name.kind == ROW_HEAD;
    buf_clear(key);
    layout_key_of_head(key, name.head);
    if (!is_head && listing->count > 0) {
        struct listed_key *last = &listing->keys[listing->count - 1];
        last->has_auxiliary_rows |= bytes_equal(last->key, buf_view(key));
    }
    if (page->rows_left == 0 || key->size > page->memory_left) {
        if (!is_head) {
            buf_append(key, "",
                       1); /* the next possible key, which skips the other auxiliary rows */
        }
        memcpy(listing->position.key, key->data, key->size);
        listing->position.size = key->size;
        return false;
    }
    page->rows_left--;
    if (is_head && layout_key_fits(buf_view(key))) {
        listing->keys[listing->count++] = (struct listed_key){
            .key = bytes_of(memcpy(page->memory, key->data, key->size), key->size),
            .has_ttl = row->ttl_ms != 0,
            .must_read = listing->with_types || intent_has_ttl(row->ttl_ms) ||
                         (row->ttl_ms != 0 &&
                          (!listing->with_overdue || row->ttl_ms <= PLACEHOLDER_TTL_MS))};
        page->memory += key->size;
        page->memory_left -= key->size;
    }
    return true;
}

static void scan_page(void *context)
{
    struct page_scan *page = context;
    struct skv_scan *scan = NULL;
    struct buf key = {0};
    (void)buf_reserve(&key, SKV_KEY_BYTES_MAX);
    page->code = open_scan(page, &scan);
    while (page->code == SKV_OK) {
        const struct skv_row *row = skv_scan_next(scan, page->timeout_ms);
        page->code = row->code;
        if (row->code == SKV_OK && !take_row(page, row, &key)) {
            break;
        }
    }
    skv_scan_close(scan);
    buf_deinit(&key);
}

static void drop_mismatches(struct key_listing *listing)
{
    size_t kept = 0;
    for (size_t i = 0; i < listing->count; i++) {
        if (pattern_matches(listing->pattern, listing->keys[i].key)) {
            listing->keys[kept++] = listing->keys[i];
        }
    }
    listing->count = kept;
}

static int compare_with_listed(const void *key, const void *listed)
{
    return bytes_compare(*(const struct bytes *)key, ((const struct listed_key *)listed)->key);
}

/* Applies the transaction's changes between `from` and the new position to the page. */
static void overlay_changes(struct tx *tx, struct key_listing *listing, struct bytes from)
{
    size_t stored_count = listing->count;
    for (size_t i = 0; i < tx_changed_count(tx); i++) {
        const struct object *object = tx_changed_at(tx, i);
        if (object->db != listing->db || bytes_compare(object->key, from) < 0 ||
            (!listing->finished &&
             bytes_compare(object->key, position_view(&listing->position)) >= 0) ||
            !pattern_matches(listing->pattern, object->key)) {
            continue;
        }
        struct listed_key *listed = bsearch(&object->key, listing->keys, stored_count,
                                            sizeof(*listed), compare_with_listed);
        if (listed == NULL) {
            listed = &listing->keys[listing->count++];
            *listed = (struct listed_key){.key = object->key};
        }
        listed->type = object->type;
        listed->absent = object->type == OBJECT_NONE;
        listed->must_read = false;
    }
}

struct type_batch {
    uint32_t db;
    bool with_types;
    bool with_overdue;
    struct listed_key *keys[TYPE_BATCH_KEYS];
    size_t count;
    bool complete;
};

static void read_batch(struct tx *tx, void *context)
{
    struct type_batch *batch = context;
    for (size_t i = 0; i < batch->count; i++) {
        tx_prefetch(tx, batch->db, batch->keys[i]->key);
    }
    for (size_t i = 0; i < batch->count; i++) {
        struct listed_key *listed = batch->keys[i];
        listed->absent = !tx_is_stored(tx, batch->db, listed->key) &&
                         !(batch->with_overdue && tx_has_overdue_head(tx, batch->db, listed->key));
        if (batch->with_types) {
            listed->type = tx_get(tx, batch->db, listed->key)->type;
        }
    }
    /* The keys need not be read at one instant. A commit would check that, and retry after writes. */
    batch->complete = true;
    tx_fail(tx, SKV_NOT_DONE, SKV_CANCELED);
}

/* Uses separate transactions, so that the caller's does not conflict with writers of these keys. */
static void read_types(struct tx *tx, struct key_listing *listing)
{
    for (size_t at = 0; at < listing->count;) {
        struct type_batch batch = {.db = listing->db,
                                   .with_types = listing->with_types,
                                   .with_overdue = listing->with_overdue};
        for (; at < listing->count && batch.count < TYPE_BATCH_KEYS; at++) {
            if (listing->keys[at].must_read) {
                batch.keys[batch.count++] = &listing->keys[at];
            }
        }
        if (batch.count == 0) {
            return;
        }
        struct tx_result result;
        tx_run(tx_store(tx), read_batch, &batch, &result);
        if (!batch.complete) {
            tx_abort(tx, "%s", result.error);
        }
    }
}

static void drop_absent(struct key_listing *listing)
{
    size_t kept = 0;
    for (size_t i = 0; i < listing->count; i++) {
        if (!listing->keys[i].absent) {
            listing->keys[kept++] = listing->keys[i];
        }
    }
    listing->count = kept;
}

bool key_listing_next(struct tx *tx, struct key_listing *listing, size_t row_count)
{
    ASSERT(row_count > 0);
    if (listing->keys != NULL) {
        tx_scratch_release(tx, listing->scratch_mark);
    }
    listing->keys = NULL;
    listing->count = 0;
    listing->finished |= !layout_key_fits(pattern_literal_prefix(listing->pattern));
    if (listing->finished) {
        return false;
    }
    row_count = row_count < KEY_LISTING_ROWS_MAX ? row_count : KEY_LISTING_ROWS_MAX;
    struct key_position from = listing->position;
    struct page_scan page = {.listing = listing,
                             .client = store_client(tx_store(tx)),
                             .timeout_ms = store_timeout_ms(tx_store(tx)),
                             .rows_left = row_count,
                             .memory_left = SKV_KEY_BYTES_MAX + row_count * TYPICAL_KEY_BYTES};
    listing->scratch_mark = tx_scratch_mark(tx);
    listing->keys = tx_scratch(tx, row_count + tx_changed_count(tx), sizeof(*listing->keys));
    page.memory = tx_scratch(tx, page.memory_left, 1);
    uint64_t share = budget_available(budget_client_memory(), store_account(tx_store(tx))) / 128;
    page.read_ahead_bytes = min_of(READ_AHEAD_BYTES, max_of(share, READ_AHEAD_BYTES_MIN));
    size_t charged_bytes = min_of(page.read_ahead_bytes, (row_count + 1) * SKV_KEY_BYTES_MAX);
    tx_charge(tx, charged_bytes);
    fiber_offload(scan_page, &page);
    tx_refund(tx, charged_bytes);
    listing->finished = page.code == SKV_NOT_FOUND;
    if (page.code != SKV_OK && !listing->finished) {
        tx_fail(tx, SKV_NOT_DONE, page.code);
    }
    drop_mismatches(listing);
    overlay_changes(tx, listing, position_view(&from));
    read_types(tx, listing);
    drop_absent(listing);
    return true;
}
