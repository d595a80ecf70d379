/* The keyspace events of a transaction. Commands use events/notify.h instead. */
#ifndef REDIS_STORAGE_TX_EVENTS_H
#define REDIS_STORAGE_TX_EVENTS_H

#include "gateway/redis/storage/tx.h"

/* `class` is a letter of the setting. Class 0 only records whether the key exists now. */
void object_add_event(struct object *object, int class, const char *name);
/* False: every key that the run has used exists. */
bool tx_may_lack_keys(const struct tx *tx);

#endif
