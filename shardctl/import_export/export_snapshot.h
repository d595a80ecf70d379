/* `export` from one cluster snapshot: shard by shard, each in key order. Thread: main.
 *
 * The output always equals one snapshot. If the snapshot is lost, the export takes a new one. A file
 * is then written again from its start. A pipe cannot be rewound. The export continues if the
 * shards that it has not completed are unchanged, or if the rows that it has printed are the same
 * in the new snapshot. Otherwise it fails. */
#ifndef CLIENT_CTL_EXPORT_SNAPSHOT_H
#define CLIENT_CTL_EXPORT_SNAPSHOT_H

#include "shardctl/import_export/export_shard.h"

/* Returns an exit code; a failure has been reported. */
int export_snapshot(struct exporter *exporter);

#endif
