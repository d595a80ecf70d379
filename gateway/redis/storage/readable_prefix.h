/* Finds a user's permission by probing, because only administrators can list permissions. */
#ifndef REDIS_STORAGE_READABLE_PREFIX_H
#define REDIS_STORAGE_READABLE_PREFIX_H

#include "gateway/redis/storage/store.h"

/* Suspends. Shortens a prefix of Redis keys as far as the user may read. Returns a skv_code. */
int readable_prefix_widen(struct store *store, uint32_t db, struct bytes *prefix,
                          uint32_t timeout_ms);

#endif
