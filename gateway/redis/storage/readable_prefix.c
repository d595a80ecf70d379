#include "gateway/redis/storage/readable_prefix.h"

#include "gateway/redis/storage/layout.h"

/* Suspends. A user who may read a key may read all that start with it. The probed key may be in a group
 * that is down, so this cannot wait as long as store_check_permission. */
static int probe(struct store *store, uint32_t db, struct bytes prefix, uint32_t timeout_ms)
{
    struct buf head = {0};
    layout_head(&head, db, prefix);
    const struct skv_command command = {
        .op = SKV_TTL, .key = head.data, .key_size = head.size, .timeout_ms = timeout_ms};
    struct skv_result result;
    int code = store_run(store, &command, 1, &result);
    skv_result_free(&result);
    buf_deinit(&head);
    return code;
}

int readable_prefix_widen(struct store *store, uint32_t db, struct bytes *prefix,
                          uint32_t timeout_ms)
{
    int code = probe(store, db, *prefix, timeout_ms);
    for (size_t size_min = 0; code == SKV_OK && size_min < prefix->size;) {
        size_t size = size_min == 0 ? 0 : (size_min + prefix->size) / 2;
        code = probe(store, db, bytes_of(prefix->data, size), timeout_ms);
        if (code == SKV_DENIED) {
            size_min = size + 1;
            code = SKV_OK;
        } else {
            prefix->size = size;
        }
    }
    return code;
}
