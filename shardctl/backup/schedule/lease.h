/* The runner's connection to its node, on standard error: it receives grants, and sends its status
 * (cluster/control/backup_schedule.h). A process has one. All functions are thread-safe. */
#ifndef SHARDCTL_BACKUP_SCHEDULE_LEASE_H
#define SHARDCTL_BACKUP_SCHEDULE_LEASE_H

#include "shardctl/backup/follow.h"

/* gives the first grant; NULL: no node has started this process. */
json_t *lease_open(void);
/* Starts the thread that renews the lease. It exits the process if the journal stalls. */
void lease_keep(void);
/* Exits the process if the lease has expired, or if this machine's clock is wrong. */
void lease_check(void);
/* The checksum of the built-in CAs' certificates; 0: the cluster has none. */
uint64_t lease_ca_crc(void);
/* Reports the reason, and exits the process. */
_Noreturn void lease_fail(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Set a field of the progress. */
void lease_report_text(const char *name, const char *text);
void lease_report_time(const char *name, uint64_t time_ms);
/* From now on, the durable points of `chain` after `backup_ms` are reported as restorable. With a
 * `chain` of 0, the reported point stays. */
void lease_report_journal(struct follower *follower, uint64_t chain, uint64_t backup_ms);
/* Reports that no point is known to be restorable. */
void lease_withdraw_point(void);

#endif
