/* One partition of the row cache: a hash table over a log of rows, within a limit that can change.
 * The caller serializes all calls, except where noted. */
#ifndef SHARDKV_STORE_MEMORY_ROW_PARTITION_H
#define SHARDKV_STORE_MEMORY_ROW_PARTITION_H

#include "shardkv/store/store.h"

enum { ROW_PARTITION_BYTES_MIN = 8192 };

struct row_partition {
    uint8_t *log;
    /* The hash is in the upper half and the row's position in the lower half; 0: free. */
    uint64_t *_Atomic slots;
    _Atomic uint32_t slot_count;
    uint32_t row_count;
    size_t head, tail, end; /* see row_partition.c */
    size_t live_bytes;      /* of the rows that have a slot */
    size_t resident_bytes;  /* of the log */
    size_t limit_bytes;     /* of the log and the slots together */
    size_t reserved_bytes;
};

struct hashed_key {
    struct bytes bytes;
    uint64_t hash; /* a partition uses the lower half */
};
struct hashed_key row_partition_hash(struct bytes key);

/* Reserves address space for `bytes_max`, which is also the first limit. */
void row_partition_init(struct row_partition *part, size_t bytes_max);
/* Lets the limit rise to `bytes_max`. If that needs more address space, the rows are copied. */
void row_partition_reserve(struct row_partition *part, size_t bytes_max);
void row_partition_deinit(struct row_partition *part);

/* Marks the row as read. *value is valid until the partition changes. */
bool row_partition_get(struct row_partition *part, struct hashed_key key, struct bytes *value);

enum row_admission { ROW_MAY_EVICT, ROW_IF_SPACE };
enum row_outcome { ROW_ADDED, ROW_REPLACED, ROW_TOO_LARGE, ROW_NO_SPACE };
/* The key's old row is gone whatever the outcome. A replacement may always evict other rows. */
enum row_outcome row_partition_put(struct row_partition *part, struct hashed_key key,
                                   struct bytes value, enum row_admission admission);
void row_partition_delete(struct row_partition *part, struct hashed_key key);
void row_partition_clear(struct row_partition *part);

/* Drops the rows that exceed the limit, and returns unused pages to the system. */
void row_partition_set_limit(struct row_partition *part, size_t bytes);
size_t row_partition_bytes(const struct row_partition *part);

/* Load the CPU cache for a lookup, in this order. The first needs no serialization. */
void row_partition_prefetch_slot(const struct row_partition *part, uint64_t hash);
void row_partition_prefetch_row(const struct row_partition *part, uint64_t hash);

/* A huge page fault can take milliseconds. The first call returns the huge page that is needed
 * soon, or NULL. The second faults it in, and needs no serialization. */
void *row_partition_claim_page(struct row_partition *part);
void row_partition_populate(void *page);

#endif
