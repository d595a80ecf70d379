/* Sorts row keys without stalling the event loop. */
#ifndef REDIS_STORAGE_ROW_ORDER_H
#define REDIS_STORAGE_ROW_ORDER_H

#include "base/bytes.h"

/* Suspends. */
void row_keys_sort(struct bytes *keys, size_t count);

#endif
