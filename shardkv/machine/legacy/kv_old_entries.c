/* Log entries of levels below 0.4. Every replica must apply them exactly as their release did. They cannot be
 * converted at startup, because a replica does not know whether the end of its log is committed. Apply thread.
 *
 * The rules that differ by a single condition are next to the current ones:
 *
 *   CONFIG         freezes a lost shard at once, ignores jobs, and waits for all shards    kv_lifecycle.c
 *   STEP           has no byte limit                                                       kv_lifecycle.c
 *   INSTALL        sets no clock                                                           kv_install.c
 *   RECOVERED      raises the versions, but makes no copy suspect                          kv_floor.c
 *   FILL           may have a row_count far above its rows, to raise a shard's version     kv_fill.c
 *   deletes        have no change number before NUMBER_DELETES                             kv_rows.c
 *   blocks         lack precise times, and rules that test `block_level`                   kv_block.c */
#include "shardkv/machine/kv_machine_internal.h"

bool kv__old_hand_over_is_refused(const struct kv_machine *machine,
                                  const struct kv_command *command)
{
    const struct shard_record *record = &machine->shards[command->shard];
    bool reads_requests = command->kind == KV_COMMAND_HAND_OVER_REQUESTS;
    bool reads_parts = reads_requests || command->kind == KV_COMMAND_HAND_OVER_PARTS;
    bool reads_ttls = reads_parts || command->kind == KV_COMMAND_HAND_OVER_ENDS;
    return txn_table_has_large(&machine->txns, command->shard) ||
           (shard_record_has_requests(record) && !reads_requests) ||
           (txn_table_has(&machine->txns, command->shard) && !reads_parts) ||
           (record->first_end_ms != 0 && !reads_ttls);
}
