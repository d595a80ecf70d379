/* The file `<data>/damaged`: what was found wrong with this replica's data. Whoever finds that the disk lies (a block
 * that does not read back, rows that differ from the other replicas') notes it here and ends the process; the next
 * start reads the note before it opens anything, and never answers from that data again (server_data.c). */
#ifndef RAFT_NODE_DAMAGE_H
#define RAFT_NODE_DAMAGE_H

#include "base/vfs/vfs.h"

enum { DAMAGE_REASON_BYTES_MAX = 512 }; /* with NUL */

/* Durable when it returns 0. `reason` is for people: a sentence without its full stop. A note that is there already
 * stays: the first thing found is nearest to the cause. */
int damage_note(const struct vfs *vfs, const char *dir, const char *reason) MUST_USE;
/* ERR_NOT_FOUND: nothing is known to be wrong. */
int damage_read(const struct vfs *vfs, const char *dir,
                char reason[DAMAGE_REASON_BYTES_MAX]) MUST_USE;

#define DAMAGE_ASIDE_NAME "damaged-data"

/* Moves everything that a replica keeps, the note last, into the folder `damaged-data`, so that the next
 * start finds nothing. Cut short, it goes on where it was when called again. What lies there from before
 * stays, and what would take its place is deleted: it was put aside first, so it has more. */
int damage_set_aside(const struct vfs *vfs, const char *dir) MUST_USE;
bool damage_is_aside(const struct vfs *vfs, const char *dir);
int damage_forget_aside(const struct vfs *vfs, const char *dir) MUST_USE;

#endif
