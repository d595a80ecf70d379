/* The first rows of a range over several shards of one group, merged in key order.
 *
 * Each shard is read once, with kv_machine_scan, so its rows are of one point in time. Once the
 * page is full, its last key bounds the reads of the remaining shards. Memory is one page, one row
 * and a few words for each shard.
 *
 * Threads: any but the apply thread. Concurrent scans may share hints. */
#ifndef SHARDKV_MACHINE_READ_KV_GROUP_SCAN_H
#define SHARDKV_MACHINE_READ_KV_GROUP_SCAN_H

#include "proto/messages/messages.h"
#include "shardkv/machine/kv_machine.h"

/* For each shard of one machine, the range that the last scan found empty. Until the shard changes,
 * a page within that range does not read it. */
struct kv_scan_hints;
struct kv_scan_hints *kv_scan_hints_create(void);        /* gives */
void kv_scan_hints_destroy(struct kv_scan_hints *hints); /* NULL is fine */

struct kv_group_scan;

/* Scans `request->shards`. `rows_max` and `bytes_max` must not be 0. Borrows all arguments until
 * the scan is destroyed. gives */
struct kv_group_scan *kv_group_scan_create(struct kv_machine *machine, struct kv_scan_hints *hints,
                                           const struct msg_scan_request *request);
void kv_group_scan_destroy(struct kv_group_scan *scan); /* NULL is fine */

/* Reads a bounded number of shards. True: call kv_group_scan_finish, once. */
bool kv_group_scan_step(struct kv_group_scan *scan);

struct kv_group_page {
    bool end;              /* no shard has a row after these */
    uint64_t until_ms;     /* as in kv_machine_scan */
    struct bytes versions; /* ScanResponse.shard_versions; lives as long as the scan */
};
/* Passes the rows to `take`, which must accept them all. Returns the errors of kv_machine_scan, or
 * ERR_SHARD_MOVING if the group did not serve every shard throughout a scan of the current rows. */
int kv_group_scan_finish(struct kv_group_scan *scan, kv_row_fn take, void *context,
                         struct kv_group_page *out) MUST_USE;

#endif
