/* Gives a migrating shard a clock when the destination is below NODE_LEVEL_V0_3.
 *
 * A prepared transaction finishes as of the shard time at which it was prepared. A shard without
 * expiring keys arrives without its clock, and takes the destination's log time. If that is
 * earlier, the transaction treats a key that it has just written with a TTL as expired.
 * KV_COMMAND_INSTALL_CLOCK prevents this, but older replicas cannot apply it.
 *
 * All versions set the shard's clock from a time in its version row (keys.h). So if a prepared
 * transaction writes a TTL, the destination's leader adds the time of the PREPARE to that row, and
 * corrects the source's totals for the change. Both steps follow from replicated state, so a new
 * leader can take the second. A leader of version 0.2 sees wrong totals and copies the shard again.
 *
 * The source is not involved, and the migration never waits for a transaction. */
#include "shardkv/machine/keys.h"
#include "shardkv/machine/move_rows.h"
#include "shardkv/machine/txn_table.h"
#include "shardkv/move/mover_internal.h"

static const uint8_t version_key[] = {ROW_SPACE_VERSION};

static uint64_t max_of(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static bool is_version_without_time(struct bytes key, struct bytes value)
{
    struct reader reader = reader_of(value);
    (void)get_varint(&reader);
    return bytes_equal(key, bytes_of(version_key, sizeof(version_key))) && reader_done(&reader);
}

struct bytes mover__add_clock(const struct mover *mover, struct task *task, struct bytes rows,
                              struct buf *scratch)
{
    if (mover->level >= MOVER_LEVEL_V0_3) {
        return rows;
    }
    /* Earlier chunks are either applied, or were proposed by this task. */
    task->ttl_prepared_ms =
        max_of(task->ttl_prepared_ms, mover->table->ttl_prepared_ms[task->shard]);
    struct reader reader = reader_of(rows);
    struct bytes key;
    struct bytes value;
    while (move_row_next(&reader, &key, &value) == 0) {
        struct store_key store_key;
        if (key.data[0] == KEY_SPACE_TXN && key_of_row(task->shard, key, &store_key)) {
            task->ttl_prepared_ms = max_of(
                task->ttl_prepared_ms, txn_row_ttl_prepared_ms(store_key_view(&store_key), value));
        } else if (task->ttl_prepared_ms != 0 && reader_left(&reader) == 0 &&
                   is_version_without_time(key, value)) {
            struct buf timed = {0};
            buf_append_bytes(&timed, value);
            put_varint(&timed, task->ttl_prepared_ms);
            buf_append(scratch, rows.data, rows.size - move_row_bytes(key, value));
            move_row_put(scratch, key, buf_view(&timed));
            buf_deinit(&timed);
            return buf_view(scratch);
        }
    }
    return rows;
}

void mover__correct_totals(const struct mover *mover, uint32_t shard, struct totals_ahead *totals)
{
    const struct shard_record *record = &mover->table->shards[shard];
    uint64_t time_ms = mover->table->ttl_prepared_ms[shard];
    if (time_ms == 0) {
        return;
    }
    const struct bytes key = bytes_of(version_key, sizeof(version_key));
    struct buf value = {0};
    put_varint(&value, record->version);
    uint64_t bytes = totals->row_bytes - value.size;
    uint64_t checksum = totals->checksum - move_row_hash(key, buf_view(&value));
    put_varint(&value, time_ms);
    bytes += value.size;
    checksum += move_row_hash(key, buf_view(&value));
    buf_deinit(&value);
    /* A match shows that the time was added, and that all other rows are the source's. */
    if (bytes == record->bytes && checksum == record->checksum) {
        totals->row_bytes = bytes;
        totals->checksum = checksum;
    }
}
