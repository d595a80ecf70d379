#include "gateway/redis/storage/sweeper/candidates.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/sweeper/internal.h"
#include "gateway/redis/storage/transaction/head.h"
#include "proto/transaction.h"

enum { DELETE_WINDOW = TXN_SHARDS_MAX - 1 }; /* without a tag, each page can be in another shard */

void candidates_reset(struct candidates *key, const struct row_name *name)
{
    key->db = name->db;
    key->pages.count = 0;
    buf_clear(&key->head);
    buf_clear(&key->key);
    buf_append_bytes(&key->head, name->head);
    layout_key_of_head(&key->key, name->head);
}

void candidates_deinit(struct candidates *key)
{
    buf_deinit(&key->head);
    buf_deinit(&key->key);
    ARRAY_DEINIT(&key->pages);
}

static int compare_ids(const void *left, const void *right)
{
    const struct page_id *a = left;
    const struct page_id *b = right;
    if (a->commit != b->commit) {
        return a->commit < b->commit ? -1 : 1;
    }
    return (a->number > b->number) - (a->number < b->number);
}

void candidates_add(struct candidates *key, struct page_id id)
{
    if (key->pages.count == 0 || compare_ids(&key->pages.items[key->pages.count - 1], &id) < 0) {
        ARRAY_PUSH(&key->pages, (struct candidate){.id = id});
    }
}

static void drop_kept(struct candidates *key)
{
    size_t count = 0;
    for (size_t i = 0; i < key->pages.count; i++) {
        if (!key->pages.items[i].keep) {
            key->pages.items[count++] = key->pages.items[i];
        }
    }
    key->pages.count = count;
}

static void keep_page(void *context, struct page_id id)
{
    struct candidates *key = context;
    struct candidate *page =
        bsearch(&id, key->pages.items, key->pages.count, sizeof(*page), compare_ids);
    if (page != NULL) {
        page->keep = true;
    }
    key->head_has_pages = true;
    fiber_work(FIBER_ITEM_WORK);
}

static void keep_reachable(struct tx *tx, void *context)
{
    struct candidates *key = context;
    tx_read_as_stored(tx);
    struct object *object = tx_get(tx, key->db, buf_view(&key->key));
    key->head_has_pages = false;
    if (key->pages.count > 0) {
        tree_visit_pages(object_tree(object), keep_page, key);
        tree_visit_pages(object_index(object), keep_page, key);
    }
    drop_kept(key);
    key->version = object_version(object);
    key->expire_at_ms = head_deadline_ms(
        &(struct head){.expire_at_ms = object->expire_at_ms, .fields = object->fields});
    key->first_field_ms = object->fields.first_ms;
}

int candidates_drop_reachable(struct candidates *key, struct store *store)
{
    struct tx_result result;
    tx_run(store, keep_reachable, key, &result);
    return sweeper__check(&result);
}

static int delete_last(struct candidates *key, struct store *store, size_t count)
{
    struct txn_step steps[DELETE_WINDOW + 1];
    struct buf rows = {0};
    struct buf packed = {0};
    for (size_t i = key->pages.count - count; i < key->pages.count; i++) {
        layout_auxiliary(&rows, buf_view(&key->head), ROW_PAGE, key->pages.items[i].id);
    }
    for (size_t i = 0; i < count; i++) {
        size_t size = rows.size / count; /* a key's auxiliary rows have equal sizes */
        steps[i] =
            (struct txn_step){.kind = TXN_DELETE, .key = bytes_of(rows.data + i * size, size)};
    }
    steps[count] = (struct txn_step){
        .kind = TXN_IF_VERSION, .key = buf_view(&key->head), .version = key->version};
    txn_put(&packed, steps, (uint32_t)count + 1);
    const struct skv_command command = {.op = SKV_TXN,
                                        .key = steps->key.data,
                                        .key_size = steps->key.size,
                                        .value = packed.data,
                                        .value_size = packed.size};
    struct skv_result result;
    int code = store_run(store, &command, 1, &result);
    skv_result_free(&result);
    buf_deinit(&packed);
    buf_deinit(&rows);
    return code;
}

struct deletion {
    struct candidates *key;
    uint64_t count;
};

/* A restore can bring back a head that refers to these pages, so each deletion depends on the head's
 * version. The pages' own versions would not do, because a restore does not write rows that are equal.
 * On a hot key, the conflicts lead to a claim, which holds off the writers. */
static void delete_unreachable(struct tx *tx, void *context)
{
    struct deletion *deletion = context;
    struct candidates *key = deletion->key;
    keep_reachable(tx, key);
    while (key->pages.count > 0) {
        size_t count = key->pages.count < DELETE_WINDOW ? key->pages.count : DELETE_WINDOW;
        int code = delete_last(key, tx_store(tx), count);
        if (code == SKV_VERSION_MISMATCH) {
            tx_conflict(tx_get(tx, key->db, buf_view(&key->key)));
        }
        if (code != SKV_OK) {
            tx_fail(tx, SKV_NOT_DONE, code);
        }
        key->pages.count -= count;
        deletion->count += count;
    }
}

int candidates_delete(struct candidates *key, struct store *store, uint64_t *deleted_count)
{
    struct tx_result result;
    struct deletion deletion;
    do { /* much garbage can take longer than one transaction may retry */
        deletion = (struct deletion){.key = key};
        tx_run(store, delete_unreachable, &deletion, &result);
        *deleted_count += deletion.count;
    } while (result.code == SKV_BUSY && deletion.count > 0);
    return sweeper__check(&result);
}
