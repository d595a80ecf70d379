/* Estimates the disk space of key intervals, including rows that are not flushed yet. It reads SST
 * indexes and a sample of the rows in memory, but no stored rows. One thread per estimate. */
#ifndef SHARDKV_STORE_SPACE_SIZE_ESTIMATE_H
#define SHARDKV_STORE_SPACE_SIZE_ESTIMATE_H

#include "shardkv/store/store.h"

struct size_estimate;

/* gives. Use it briefly: rows that are flushed afterwards count twice. */
struct size_estimate *size_estimate_create(const struct store *store);
void size_estimate_destroy(struct size_estimate *estimate);

/* Of the keys in [from, to). Neither bound is empty. */
uint64_t size_estimate_bytes(const struct size_estimate *estimate, struct bytes from,
                             struct bytes to);
/* The size of the keys and values that are only in memory, before compression. */
uint64_t size_estimate_unflushed(const struct size_estimate *estimate, struct bytes from,
                                 struct bytes to);
/* Sets `out` to a short key that about halves the interval. Empty: no key divides it usefully. */
void size_estimate_median(const struct size_estimate *estimate, struct bytes from, struct bytes to,
                          struct buf *out);

#endif
