/* Finds out why a cluster snapshot has timed out. A group whose log has stalled may still serve
 * reads, so that its rows can be exported without a snapshot. A failover or an outage is different:
 * it stops reads too. Thread: main. */
#ifndef CLIENT_CTL_EXPORT_PROBE_H
#define CLIENT_CTL_EXPORT_PROBE_H

#include "shardctl/import_export/export_shard.h"

/* Returns whether every group serves reads, and at least one fails to commit for 3 seconds while it
 * keeps serving them. Sets stalled[shard] for the shards of such groups. Blocks. */
bool export_find_stalled_groups(const struct exporter *exporter, bool *stalled);

#endif
