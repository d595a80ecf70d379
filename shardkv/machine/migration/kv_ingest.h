/* Chunks of a migration as SST files, which the destination's replicas ingest without handling each row.
 *
 *   kv_ingest_make    the leader validates a CHUNK and converts it to a CHUNK_SST
 *   (kv_install.c)    every replica ingests the file, and reaches the same state as with the CHUNK
 *   kv_ingest_verify  the leader reads the rows back, because all replicas rely on its file
 *
 * Only the data rows of a live copy qualify. Any thread. */
#ifndef SHARDKV_MACHINE_KV_INGEST_H
#define SHARDKV_MACHINE_KV_INGEST_H

#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/kv_machine.h"

/* The most bytes of rows that the free disk space allows in one chunk. */
uint64_t kv_ingest_bytes_max(struct kv_machine *machine);

/* Appends the encoded CHUNK_SST to `out`. After any error, `chunk` can still be proposed as it is.
 * ERR_PROTOCOL: it is empty or invalid, or has other rows than data. */
int kv_ingest_make(struct kv_machine *machine, const struct kv_command *chunk,
                   struct buf *out) MUST_USE;

/* Call after the CHUNK_SST `command` was applied, and before any CHANGES. Sets *intact to false if
 * the copy is still in progress and its stored rows differ from the command's totals. */
int kv_ingest_verify(struct kv_machine *machine, const struct kv_command *command,
                     bool *intact) MUST_USE;

#endif
