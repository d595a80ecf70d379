/* IMPORT, the command through which `shardkv-redis import` writes (docs/internals/redis-gateway.md).
 *
 * A *lane* is a hidden key that holds a *stamp* and a checkpoint.
 *
 *   STATE                     returns the checkpoint of lane 0
 *   CLAIM stamp               the same, and gives all lanes this stamp
 *   BEGIN stamp READONLY|WRITABLE
 *                             sets the marks of storage/import_mark.h
 *   APPLY lane old new checkpoint REPLAY|NORMAL batch
 *                             runs the batch and updates the lane, or has no effect. It succeeds without
 *                             an effect if the stamp is `new`, and needs `old` otherwise.
 *   KEYS db position          returns the next position or null, and a page that includes held keys
 *   PENDING key group consumer id time count
 *                             stores a pending entry, even if the stream lacks the entry
 *   RELEASE stamp NOW|FINAL|LATER
 *                             see release.h. The checkpoint becomes empty, or with FINAL IMPORT_FINISHED.
 *   RESET, STOP               fence the importer, and then work as NOW and FINAL
 *
 * A batch is a series of commands: u8 db or IMPORT_SKIPPED; varint argc; the sized arguments. */
#ifndef REDIS_IMPORT_TARGET_PROTOCOL_H
#define REDIS_IMPORT_TARGET_PROTOCOL_H

enum { IMPORT_LANES = 5, IMPORT_STAMP_BYTES_MAX = 48, IMPORT_SKIPPED = 0xff };

#define IMPORT_FINISHED "finished"

/* The errors of APPLY. The second continues with a command's offset in the batch, and its error. */
#define IMPORT_FENCED  "FENCED "
#define IMPORT_REFUSED "REFUSED "

#endif
