/* Reads keys from a pinned view, for a large key snapshot (docs/internals/snapshots.md). It reads
 * the disk and takes no apply lock, so call it on a worker thread. */
#ifndef SHARDKV_MACHINE_KV_VIEW_H
#define SHARDKV_MACHINE_KV_VIEW_H

#include "proto/messages/messages.h"
#include "shardkv/machine/kv_machine.h"

enum { KV_VIEW_PAGE_BYTES = 1024 * 1024 }; /* a larger value is a page of its own */

/* Fills `versions` and `values`, which point into `values`, for one page of the request's keys. A
 * key that had expired when the view was opened is absent. ERR_NOT_FOUND: this replica does not
 * have the view, or a key was fenced or in another group. ERR_BUSY: the store is being replaced.
 * Any other error is the store's. */
int kv_view_read(struct kv_machine *machine, const struct msg_snapshot_request *request,
                 struct msg_snapshot_response *out, struct buf *values) MUST_USE;

#endif
