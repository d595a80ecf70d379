/* The order of the changes within one run of a transaction. Each call that changes an object is an
 * edit, and edits are numbered from 1. These functions neither suspend nor abort. */
#ifndef REDIS_STORAGE_EDITS_H
#define REDIS_STORAGE_EDITS_H

#include "gateway/redis/storage/tx.h"

uint64_t tx_edit_count(const struct tx *tx);
uint64_t object_last_edit(const struct object *object); /* 0: none */
/* The version of the row that the run has read. 0: it is unknown, or there was no row. */
uint64_t object_read_version(const struct object *object);

#endif
