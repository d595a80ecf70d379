/* One config of the history, encoded in full or as its difference from the previous one. Pure. */
#ifndef SHARDCTRLER_HISTORY_RECORD_H
#define SHARDCTRLER_HISTORY_RECORD_H

#include "proto/config.h"

#define RECORD_BYTES_MAX (16u * 1024 * 1024)

/* `out` must be empty. Without `before`, the record is full. With `verifies`, it is also full if a
 * difference would not reproduce `config`. */
void history_record_encode(const struct config *before, const struct config *config, bool verifies,
                           struct buf *out);
/* gives *out. Without `before`, the record must be full. ERR_CORRUPT. */
int history_record_decode(struct bytes record, const struct config *before,
                          struct config **out) MUST_USE;
/* Appends the record of a transition_repeat. */
void history_record_encode_repeat(struct buf *out);

#endif
