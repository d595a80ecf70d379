/* Pages of one Redis key that may be garbage. */
#ifndef REDIS_STORAGE_SWEEPER_CANDIDATES_H
#define REDIS_STORAGE_SWEEPER_CANDIDATES_H

#include "base/containers/array.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/store.h"

struct candidate {
    struct page_id id; /* first, so that a candidate can be compared with an ID */
    bool keep;
};

/* Zero it first. */
struct candidates {
    uint32_t db;
    struct buf head;
    struct buf key;
    ARRAY(struct candidate) pages; /* strictly ascending */

    /* From the latest read of the head: */
    uint64_t version;
    int64_t expire_at_ms;
    int64_t first_field_ms;
    bool head_has_pages;
};

void candidates_reset(struct candidates *key, const struct row_name *name);
void candidates_deinit(struct candidates *key);
/* Add pages in the order of their rows. It ignores any other, including a duplicate. */
void candidates_add(struct candidates *key, struct page_id id);

/* These suspend, log a failure, and return a skv_code. The first also resolves an intent. */
int candidates_drop_reachable(struct candidates *key, struct store *store);
/* Deletes the unreachable pages. After a failure, the rest remain in `pages`. Adds to
 * `deleted_count`. */
int candidates_delete(struct candidates *key, struct store *store, uint64_t *deleted_count);

#endif
