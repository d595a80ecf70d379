/* The log, with the ends of some commands in files of their own: attachments. A state machine that would write such bytes
 * to a file anyway gives that file a second name instead, so they get to the disk once (state_machine.h).
 *
 * That is this disk's business alone: the core, the peers and the state machine see whole entries. In the log's segment
 * stands, in place of the entry's payload (log_entry.h, whose first byte is 1 or 3),
 *
 *     u8 2, u32 crc32c of the attachment, varint its size, the payload up to the attachment
 *
 * and beside the segments lies <index>-<term>.attached, both as 16 hex digits.
 *
 * Invariants.
 *   1. The file is durable before its entry is written.
 *   2. It is never changed: another one takes its name.
 *   3. It is removed only once the log begins behind its index, also when its entry was cut off, or never written.
 *
 * All of it blocks on the disk. Threads: as the function of wal.h that each stands for. */
#ifndef RAFT_NODE_ATTACHMENT_H
#define RAFT_NODE_ATTACHMENT_H

#include "raft/replica/state_machine.h"
#include "raft/wal/wal.h"
#include <stdatomic.h>

struct attached_log { /* all borrowed */
    struct wal *wal;
    const struct vfs *vfs;
    const char *dir; /* the log's */
    const struct state_machine *sm;
    _Atomic uint64_t *file_bytes; /* about what all files have; known after the first sweep */
};

/* As wal_write. */
int attached_log_write(const struct attached_log *log, const struct wal_append *append) MUST_USE;
/* As wal_read. ERR_CORRUPT also for a file that is missing, or not the one that was written. */
int attached_log_read(const struct attached_log *log, uint64_t from, uint64_t to_max,
                      uint64_t bytes_max, struct raft_entry **entries, size_t *count) MUST_USE;
/* Of an entry as the wal itself gives it: the beginning of its payload, with its time. */
struct bytes attached_log_head(const struct raft_entry *entry);
/* For wal_options.entry_checksum: that of the whole entry, or 0 if the attachment begins too early. */
uint32_t attached_log_checksum(const struct raft_entry *entry);
/* After wal_open: leaves of the tail what is behind the last entry with an attachment. */
void attached_log_cut_tail(struct wal_recovery *recovery);
/* After wal_open, wal_compact and wal_reset: removes the files that no entry can need any more. */
int attached_log_sweep(const struct attached_log *log) MUST_USE;

/* The file of a whole entry that was written. gives; NULL: it has none. Touches no disk. */
char *attached_log_path(const struct attached_log *log, const struct raft_entry *entry);

#endif
