/* The earliest time at which each restored row can expire. With it, the read-back distinguishes a
 * row that has expired from one that was deleted.
 *
 * It takes 8 bytes for each row that expires within 48 days. Times are rounded down to 250 ms, and
 * keys are stored as hashes of 40 bits. Both can only make the result earlier. Not thread-safe. */
#ifndef BACKUP_RESTORE_EXPIRIES_H
#define BACKUP_RESTORE_EXPIRIES_H

#include "base/bytes.h"
#include "base/containers/array.h"

/* A zeroed one is empty. All times are in milliseconds since the start of the restore. */
struct expiries {
    ARRAY(uint64_t) entries;
    bool is_sorted;
};

void expiries_add(struct expiries *expiries, struct bytes key, uint64_t at_ms);
/* The lowest time that was added for the key, but at most 48 days. Sorts after an addition. */
uint64_t expiries_earliest_ms(struct expiries *expiries, struct bytes key);
void expiries_deinit(struct expiries *expiries);

#endif
