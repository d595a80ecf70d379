/* See apply_cost.h. */
#include "shardkv/machine/limits/apply_cost.h"

#include "base/min_max.h"

#include <string.h>

enum { TRACKED_VALUE_BYTES_MIN = 256 };

void apply_cost_reset(struct apply_cost *cost)
{
    if (cost->has_appends) {
        memset(cost, 0, sizeof(*cost));
    }
    cost->entry_bytes = 0;
    cost->block_bytes = 0;
}

/* Records the new version. Returns whether an append of this entry created the one that was read. */
static bool track_append(struct apply_cost *cost, uint32_t shard, const struct op_result *result,
                         struct row_reads reads)
{
    const uint64_t odd_multiplier = 0x9e3779b97f4a7c15;
    uint64_t before = shard * odd_multiplier + reads.last_version;
    uint64_t after = shard * odd_multiplier + result->version;
    bool found = cost->appends[before % APPLY_COST_APPEND_SLOTS] == before;
    cost->appends[after % APPLY_COST_APPEND_SLOTS] = after;
    cost->has_appends = true;
    return found;
}

void apply_cost_add(struct apply_cost *cost, const struct op *op, const struct op_result *result,
                    struct row_reads reads, bool watched)
{
    uint64_t bytes = reads.value_bytes;
    if (op->kind == OP_APPEND && result->error == 0 && !watched &&
        bytes >= TRACKED_VALUE_BYTES_MIN) {
        /* Each byte of a tracked row counts once, so that these rows fit in the overlay together. */
        bytes = op->value.size + (track_append(cost, op->shard, result, reads) ? 0 : bytes);
    } else {
        bytes -= min_of(bytes, (uint64_t)op->value.size);
    }
    cost->entry_bytes += bytes;
    cost->block_bytes += bytes;
}

void apply_cost_encode(const struct apply_cost *cost, struct buf *out)
{
    put_varint(out, cost->entry_bytes);
    put_varint(out, cost->block_bytes);
    for (size_t i = 0; i < APPLY_COST_APPEND_SLOTS && cost->has_appends; i++) {
        if (cost->appends[i] != 0) {
            put_u64(out, cost->appends[i]);
        }
    }
}

void apply_cost_decode(struct reader *reader, struct apply_cost *out)
{
    apply_cost_reset(out);
    if (reader_left(reader) > 0) {
        out->entry_bytes = get_varint(reader);
        out->block_bytes = get_varint(reader);
    }
    while (!reader->failed && reader_left(reader) > 0) {
        uint64_t append = get_u64(reader);
        out->appends[append % APPLY_COST_APPEND_SLOTS] = append;
        out->has_appends = true;
    }
}
