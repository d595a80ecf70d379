/* Runs the follower inside a command that takes the backups itself. The follower runs until the
 * process exits, and exits the process on an error or a signal. */
#ifndef SHARDCTL_BACKUP_FOLLOW_H
#define SHARDCTL_BACKUP_FOLLOW_H

#include "backup/files/journal.h"
#include "shardctl/backup/commands.h"

struct follower;

struct follower_progress {
    uint64_t chain;      /* that is being written */
    uint64_t durable_ms; /* its last point that this process has made durable; 0: none */
    uint64_t item_count; /* grows with every change and point */
};

/* gives *out. A nonzero `epoch` takes the journal over from a follower with a lower one, whose
 * last writes may still be in flight (journal_takeover_number). A nonzero `bytes_max` is a
 * strict limit on the buffered changes, and must fit the largest one. */
int follower_start(struct ctl *ctl, const struct place_address *address, uint64_t epoch,
                   uint64_t bytes_max, struct follower **out);

/* These may be called on any thread. */
struct follower_progress follower_progress(struct follower *follower);
/* gives the head of the chain's first file. */
void follower_chain(struct follower *follower, struct journal_head *out);
/* Returns when a new chain has begun, which depends on no earlier journal file. */
void follower_restart_chain(struct follower *follower);

#endif
