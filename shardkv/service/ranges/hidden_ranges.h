/* The status for callers that see only hash shards. Pure. */
#ifndef SHARDKV_SERVICE_RANGES_HIDDEN_RANGES_H
#define SHARDKV_SERVICE_RANGES_HIDDEN_RANGES_H

#include <stdint.h>

struct kv_table;

/* The last config before any unfinished migration of a range; else the applied one. The group thus
 * appears to lag, so such a caller cannot take a group for drained while its ranges still migrate. */
uint64_t hidden_ranges_config_number(const struct kv_table *table);

#endif
