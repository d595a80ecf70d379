/* The rows of a run that are neither heads nor pages. */
#include "gateway/redis/storage/transaction/internal.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/row_order.h"

void tx_put_row(struct tx *tx, struct bytes row_key, struct bytes value, uint64_t ttl_ms)
{
    if (row_key.size > SKV_KEY_BYTES_MAX || value.size > SKV_VALUE_BYTES_MAX) {
        tx_fail(tx, SKV_NOT_DONE, SKV_TOO_LARGE);
    }
    tx__observe(tx, row_key);
    tx__push(tx, &tx->rows,
             tx__step(tx, ttl_ms != 0 ? TXN_PUT_TTL : TXN_PUT, tx_copy(tx, row_key),
                      tx_copy(tx, value), ttl_ms));
}

struct bytes tx_last_row_value(const struct tx *tx)
{
    const struct txn_step *last = tx->rows.count > 0 ? tx->rows.items[tx->rows.count - 1] : NULL;
    return last != NULL ? last->value : BYTES_EMPTY;
}

void tx_enclose_rows(struct tx *tx, tx_enclose_fn enclose)
{
    tx->enclose = enclose;
}

bool tx__enclose_rows(struct tx *tx)
{
    struct tx_list rows = tx->rows;
    struct bytes *keys = tx_alloc(tx, rows.count * sizeof(*keys));
    bool ascends = true;
    for (size_t i = 0; i < rows.count; i++) {
        keys[i] = ((const struct txn_step *)rows.items[i])->key;
        fiber_work(keys[i].size);
        ascends = ascends && (i == 0 || bytes_compare(keys[i - 1], keys[i]) <= 0);
    }
    if (ascends || tx->enclose == NULL) {
        return false;
    }
    row_keys_sort(keys, rows.count);
    size_t count = 1;
    for (size_t i = 1; i < rows.count; i++) {
        fiber_work(keys[i].size);
        if (!bytes_equal(keys[i], keys[count - 1])) {
            keys[count++] = keys[i];
        }
    }
    tx->rows = (struct tx_list){0};
    tx->enclose(tx, keys, count, true);
    for (size_t i = 0; i < rows.count; i++) {
        tx__push(tx, &tx->rows, rows.items[i]);
    }
    tx->enclose(tx, keys, count, false);
    return true;
}
