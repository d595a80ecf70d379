/* Applies a user's rate limit to scripts that do not reach the cluster. Each one is counted afterwards
 * by an operation in the background, so it neither waits for the cluster nor fails in an outage. */
#ifndef REDIS_SCRIPT_RATE_LIMIT_H
#define REDIS_SCRIPT_RATE_LIMIT_H

#include "gateway/redis/storage/tx.h"

/* While the user is being throttled, suspends until its earlier scripts are counted. It may abort. */
void script_rate_admit(struct tx *tx);
void script_rate_count(struct store *store);

#endif
