/* What the controllers, the nodes and shardctl share about scheduled backups. The *runner* is the
 * one `shardctl backup schedule run` process of the cluster. Each runner has a new *epoch*.
 *
 *     controller leader  <-- heartbeats -->  node  <-- SOCK_SEQPACKET -->  runner
 *
 * All messages are JSON objects of proto/control.proto. The runner receives a BackupGrant, and
 * sends a BackupStatus.
 *
 * The *marker* is a file that the first runner of a schedule creates. A machine that does not find
 * it has another directory under the destination's name. */
#ifndef CONTROL_BACKUP_SCHEDULE_H
#define CONTROL_BACKUP_SCHEDULE_H

#include "base/clock.h"

/* A runner may write for this long after its node has sent a heartbeat that returned a grant. */
#define BACKUP_LEASE_NS (10 * NS_PER_S)

#define BACKUP_PERIOD_MS_MIN UINT64_C(1000)
#define BACKUP_PERIOD_MS_MAX (UINT64_C(36500) * 24 * 3600 * 1000)
enum { BACKUP_SCHEDULE_BYTES_MAX = 8 * 1024, BACKUP_MESSAGE_BYTES_MAX = 32 * 1024 };

#endif
