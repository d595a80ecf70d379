/* What the controllers, the nodes and shardctl share about scheduled backups. The *runner* is the
 * one `shardctl backup schedule run` process of the cluster. Each runner has a new *epoch*.
 *
 *     controller leader  <-- heartbeats -->  node  <-- SOCK_SEQPACKET -->  runner
 *
 * All messages are JSON objects:
 *
 *     schedule  destination, endpoint, every_ms, retention_ms, rate, and secret_key, which has
 *               `encryption` (hexadecimal) and `environment` (the AWS variables)
 *     progress  marker, last_backup_at_ms, restorable_at_ms, verified_at_ms, verify_error, error
 *     grant     epoch, cluster_uid, now_ms, schedule, progress, token, and ca_crc of the CAs that a
 *               backup would save. The node adds sent_ns and received_ns, the monotonic times of
 *               its heartbeat, and memory_bytes, the runner's budget
 *     status    progress; and `failure` if the runner is about to exit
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
