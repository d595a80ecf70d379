/* The placement settings as JSON, under the names of docs/reference/cluster-report.md. */
#ifndef CONTROL_SETTINGS_H
#define CONTROL_SETTINGS_H

#include "cluster/placement/topology.h"

#include <jansson.h>

#define SETTINGS_CLUSTER_DEFAULT "shardkv"
enum { SETTINGS_SHARDS_DEFAULT = 64 };

/* The number of hash shards for a new cluster whose nodes have this total weight. */
uint32_t settings_shard_count(uint64_t weight);

/* Applies the settings that `object` has. Returns NULL, or a static sentence about an invalid one,
 * in which case nothing has changed. */
const char *settings_apply(struct topology_settings *settings, const json_t *object);
json_t *settings_json(const struct topology_settings *settings); /* gives */

#endif
