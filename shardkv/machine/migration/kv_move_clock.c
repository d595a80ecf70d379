/* See kv_move_clock.h.
 *
 * From version 0.3, the source reports the shard's clock, and Install sets it, never earlier
 * than a prepare time. Expiry times and prepare times stay unchanged, and a transaction's client
 * deadline restarts. A session's last use and the times in the change history are sent as ages. */
#include "shardkv/machine/migration/kv_move_clock.h"

#include "shardkv/machine/keys.h"
#include "shardkv/machine/migration/move_rows.h"
#include "shardkv/machine/transaction/txn_table.h"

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

struct bytes kv_move_clock_add(const struct kv_table *table, uint32_t shard, uint64_t *seen_ms,
                               struct bytes rows, struct buf *scratch)
{
    *seen_ms = max_of(*seen_ms, table->ttl_prepared_ms[shard]);
    struct reader reader = reader_of(rows);
    struct bytes key;
    struct bytes value;
    while (move_row_next(&reader, &key, &value) == 0) {
        struct store_key store_key;
        if (key.data[0] == KEY_SPACE_TXN && key_of_row(shard, key, &store_key)) {
            *seen_ms = max_of(*seen_ms, txn_row_ttl_prepared_ms(store_key_view(&store_key), value));
        } else if (*seen_ms != 0 && reader_left(&reader) == 0 &&
                   is_version_without_time(key, value)) {
            struct buf timed = {0};
            buf_append_bytes(&timed, value);
            put_varint(&timed, *seen_ms);
            buf_append(scratch, rows.data, rows.size - move_row_bytes(key, value));
            move_row_put(scratch, key, buf_view(&timed));
            buf_deinit(&timed);
            return buf_view(scratch);
        }
    }
    return rows;
}

struct kv_sums kv_move_clock_totals(const struct kv_table *table, uint32_t shard,
                                    struct kv_sums totals)
{
    const struct shard_record *record = &table->shards[shard];
    uint64_t time_ms = table->ttl_prepared_ms[shard];
    if (time_ms == 0) {
        return totals;
    }
    const struct bytes key = bytes_of(version_key, sizeof(version_key));
    struct buf value = {0};
    put_varint(&value, record->version);
    uint64_t bytes = totals.bytes - value.size;
    uint64_t checksum = totals.checksum - move_row_hash(key, buf_view(&value));
    put_varint(&value, time_ms);
    bytes += value.size;
    checksum += move_row_hash(key, buf_view(&value));
    buf_deinit(&value);
    /* A match shows that the time was added, and that all other rows are the source's. */
    if (bytes == record->bytes && checksum == record->checksum) {
        totals.bytes = bytes;
        totals.checksum = checksum;
    }
    return totals;
}
