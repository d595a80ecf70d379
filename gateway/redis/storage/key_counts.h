/* The number of keys in each database, as the cluster counts them (docs/internals/redis-gateway.md).
 * Nothing here aborts a transaction. */
#ifndef REDIS_STORAGE_KEY_COUNTS_H
#define REDIS_STORAGE_KEY_COUNTS_H

#include "gateway/redis/storage/store.h"
#include "proto/keys/key_counts.h"
#include "proto/redis/head_row.h"

/* Suspends. As client_count_redis_keys; it sets the query's prefix and time. */
int key_counts_fetch(struct store *store, struct key_count_query query, uint32_t timeout_ms,
                     struct key_counts *out);

enum count_need {
    COUNT_INCIDENTAL, /* the client may only be connecting, or checking the gateway's health */
    COUNT_REQUESTED,
};
/* Suspends for at most a second. Counts all databases, in a poll that the user's clients share. If they
 * ask very often, the result may be 100 ms old. Without a result in time, it returns the last one
 * of the past ten minutes as approximate, or else no database is known. */
void key_counts_poll(struct store *store, enum count_need need, struct key_counts *out);

/* Starts a poll if the user may read a database that has not been polled recently, so that its leaders
 * build and keep their indexes. Returns whether it has started one. */
bool key_counts_keep_warm(struct store *store);

#endif
